/** Runs a dedicated Prometheus process for the duration of a test and queries it over HTTP. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { PrometheusClient, type Sample } from '../../deploy/grafana/picture/prometheus_client.ts';
import { temporaryDirectory, whenTestEnds } from '../end_to_end/processes.ts';
import { freePorts } from '../free_ports.ts';
import { eventually } from '../waiting.ts';

export interface RuleState {
  readonly name: string;
  readonly type: 'alerting' | 'recording';
  readonly health: string;
  readonly lastError?: string;
  readonly state?: 'inactive' | 'pending' | 'firing';
  readonly alerts?: readonly { readonly labels: Readonly<Record<string, string>> }[];
}

export class Prometheus {
  readonly client: PrometheusClient;
  readonly #child: ChildProcess;

  private constructor(address: string, child: ChildProcess) {
    this.client = new PrometheusClient(address);
    this.#child = child;
  }

  static async start(program: string, configFile: string): Promise<Prometheus> {
    const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
    const args = [
      `--config.file=${configFile}`,
      `--storage.tsdb.path=${temporaryDirectory()}`,
      `--web.listen-address=${listen}`,
    ];
    const child = spawn(program, args, { stdio: ['ignore', 'ignore', 'pipe'] });
    whenTestEnds(() => child.kill('SIGKILL'));
    let log = '';
    child.stderr.on('data', (chunk: Buffer) => {
      log = `${log}${chunk}`.slice(-4_000);
    });
    const address = `http://${listen}`;
    await eventually('Prometheus to be ready', async () => {
      if (child.exitCode !== null) throw new Error(`Prometheus has ended: ${log}`);
      return (await fetch(`${address}/-/ready`)).ok ? true : undefined;
    });
    return new Prometheus(address, child);
  }

  /** Runs an instant query and drops non-finite samples. */
  async query(expr: string): Promise<Sample[]> {
    return (await this.client.query(expr)).filter(({ value }) => Number.isFinite(value));
  }

  async rules(): Promise<RuleState[]> {
    const { groups } = await this.client.get<{ groups: { rules: RuleState[] }[] }>('rules');
    return groups.flatMap(({ rules }) => rules);
  }

  async stop(): Promise<void> {
    if (this.#child.exitCode !== null) return;
    const ended = once(this.#child, 'exit');
    this.#child.kill('SIGTERM');
    await ended;
  }
}
