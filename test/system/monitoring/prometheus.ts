/** Runs a dedicated Prometheus process for the duration of a test and queries it over HTTP. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { freePorts } from '../../support/free_ports.ts';
import { temporaryDirectory, whenTestEnds } from '../../support/processes.ts';
import { eventually } from '../../support/waiting.ts';

type Labels = Readonly<Record<string, string>>;

interface Sample {
  readonly labels: Labels;
  readonly value: number;
}

type ApiResponse<Data> =
  { readonly status: 'success'; readonly data: Data } | { readonly status: 'error'; readonly error: string };

export interface RuleState {
  readonly name: string;
  readonly type: 'alerting' | 'recording';
  readonly health: string;
  readonly lastError?: string;
  readonly state?: 'inactive' | 'pending' | 'firing';
  readonly alerts?: readonly { readonly labels: Labels }[];
}

export class Prometheus {
  readonly #address: string;
  readonly #child: ChildProcess;

  private constructor(address: string, child: ChildProcess) {
    this.#address = address;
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
    const { result } = await this.#get<{ result: { metric: Labels; value: [number, string] }[] }>('query', {
      query: expr,
    });
    return result
      .map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }))
      .filter(({ value }) => Number.isFinite(value));
  }

  async rules(): Promise<RuleState[]> {
    const { groups } = await this.#get<{ groups: { rules: RuleState[] }[] }>('rules');
    return groups.flatMap(({ rules }) => rules);
  }

  async #get<Data>(path: string, parameters: Labels = {}): Promise<Data> {
    const url = `${this.#address}/api/v1/${path}?${new URLSearchParams(parameters)}`;
    const response = (await (await fetch(url)).json()) as ApiResponse<Data>;
    if (response.status === 'success') return response.data;
    throw new Error(`Prometheus does not answer ${parameters['query'] ?? path}: ${response.error}`);
  }

  async stop(): Promise<void> {
    if (this.#child.exitCode !== null) return;
    const ended = once(this.#child, 'exit');
    this.#child.kill('SIGTERM');
    await ended;
  }
}
