/** A real node with a heap of 256 MiB, and the cost of the work that it does. */
import { existsSync, readFileSync } from 'node:fs';
import { Command, MAIN } from '../../../support/processes.ts';
import type { Work } from './meter.ts';
import type { Addresses } from './protocols.ts';

const HEAP_FLAG = '--max-old-space-size=256';
const METER_FLAGS = ['--import', new URL('./meter.js', import.meta.url).href];
/** Work that takes this much processor time has stalled the node, which is then killed. */
const STALL_MS = 30_000;

export interface NodeOptions {
  readonly data: string;
  readonly nats?: string;
  readonly memtableSize: string;
  /** For clients, peers and optionally the meter. A restart on other ports would take a revision. */
  readonly ports: readonly number[];
}

export class MeteredNode {
  readonly addresses: Addresses;
  readonly #command: Command;
  readonly #meter: string;

  constructor({ data, nats = '', memtableSize, ports }: NodeOptions) {
    const [clients, peers, meter] = ports.map((port) => `127.0.0.1:${port}`) as [string, string, string];
    this.addresses = { clients, nats };
    this.#meter = meter;
    const args = ['serve', '--data', data, '--listen', clients, '--peer-listen', peers];
    if (nats !== '') args.push('--nats', nats);
    const env = {
      LIMITS_METER_PORT: String(ports[2]),
      // Collecting coverage would slow the node down severalfold.
      NODE_V8_COVERAGE: undefined,
      KVORUM_STORAGE_MEMTABLE_SIZE_BYTES: memtableSize,
      KVORUM_STORAGE_DURABILITY: 'os',
      KVORUM_NODE_REQUEST_TIMEOUT_MS: '10m',
      // Only the test compacts, so the model knows which revisions exist.
      KVORUM_NODE_HISTORY_REVISIONS: '0',
      KVORUM_NODE_HISTORY_BYTES: '100GiB',
    };
    const nodeFlags = [HEAP_FLAG, ...(ports.length > 2 ? METER_FLAGS : [])];
    this.#command = new Command(args, { env, nodeFlags, main: MAIN });
  }

  async listening(): Promise<void> {
    await this.watchOver(this.#command.line(/"event":"listening"/, 600_000));
  }

  /** The main thread's processor time, which other processes do not change. Elapsed time without /proc. */
  get busyMs(): number {
    const { pid } = this.#command;
    const file = `/proc/${pid}/task/${pid}/schedstat`;
    return existsSync(file) ? Number.parseInt(readFileSync(file, 'latin1'), 10) / 1e6 : performance.now();
  }

  /** Returns the work since the last call. */
  async takeWork(): Promise<Work> {
    const response = await this.watchOver(
      fetch(`http://${this.#meter}`, { headers: { connection: 'close' } }),
    );
    return (await response.json()) as Work;
  }

  async hasDroppedSlowClient(): Promise<boolean> {
    // The round trip lets the node's log arrive.
    await (await fetch(`http://${this.addresses.clients}/livez`)).text();
    return `${this.#command.stdout}${this.#command.stderr}`.includes('disconnected a slow client');
  }

  /** Waits for `work`, but rejects if the node ends or stalls first. */
  async watchOver<T>(work: Promise<T>): Promise<T> {
    const { child } = this.#command;
    const fromMs = this.busyMs;
    let timer: NodeJS.Timeout | undefined;
    const failure = new Promise<never>((_, reject) => {
      timer = setInterval(() => {
        if ((child.exitCode ?? child.signalCode) !== null) reject(new Error('the node ended'));
        else if (this.busyMs - fromMs > STALL_MS) reject(new Error(`the node stalled for ${STALL_MS} ms`));
      }, 200);
    });
    return await Promise.race([work, failure]).finally(() => clearInterval(timer));
  }

  /** Kills the node, and returns the lines in which it reported a failure of its own. */
  async kill(): Promise<string[]> {
    const { stdout, stderr } = await this.#command.stop('SIGKILL');
    return `${stdout}\n${stderr}`.split('\n').filter((line) => /FATAL|"level":"(error|fatal)"/.test(line));
  }
}
