/** A real NATS server for tests, on a free port of this machine. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { killOnExit } from './processes.ts';
import { until } from './waiting.ts';

export class NatsServer {
  readonly #binary: string;
  readonly #folder = mkdtempSync(join(tmpdir(), 'kvorum-nats-'));
  readonly #config: string;
  readonly #onStarted: (pid: number) => void;
  #child: ChildProcess | undefined;
  #port = -1;

  /** @param config extra settings in NATS configuration syntax, excluding the port */
  constructor(binary: string, config = '', started: (pid: number) => void = () => undefined) {
    this.#binary = binary;
    this.#config = config;
    this.#onStarted = started;
  }

  static async start(binary: string, config = ''): Promise<NatsServer> {
    const server = new NatsServer(binary, config);
    await server.start();
    return server;
  }

  /** HOST:PORT, the same after a restart. */
  get address(): string {
    return `127.0.0.1:${this.#port}`;
  }

  get running(): boolean {
    return this.#child !== undefined;
  }

  get folder(): string {
    return this.#folder;
  }

  async start(config = this.#config): Promise<void> {
    const file = join(this.#folder, 'server.conf');
    writeFileSync(file, `listen: "127.0.0.1:${this.#port}"\n${config}\n`);
    const args = ['-c', file, '--ports_file_dir', this.#folder];
    const child = spawn(this.#binary, args, { stdio: ['ignore', 'ignore', 'pipe'] });
    this.#child = child;
    if (child.pid !== undefined) {
      killOnExit(child.pid);
      this.#onStarted(child.pid);
    }
    let log = '';
    child.stderr.on('data', (chunk) => {
      log += chunk;
    });
    let ports = '';
    await until(() => {
      if (child.exitCode !== null) throw new Error(`nats-server ended: ${log}`);
      const name = readdirSync(this.#folder).find((one) => one.endsWith(`_${child.pid}.ports`));
      // The file may exist before its content is complete.
      if (name !== undefined) ports = readFileSync(join(this.#folder, name), 'utf8').trim();
      return ports.endsWith('}') && /Server is ready/.test(log);
    }, 'the NATS server to listen');
    const { nats } = JSON.parse(ports);
    this.#port = Number(new URL(nats[0]).port);
  }

  /** The server refuses new connections and, after a grace period, closes the others. */
  enterLameDuckMode(): void {
    this.#child?.kill('SIGUSR2');
  }

  /** Kills the server with SIGKILL and waits for it to exit. */
  async kill(): Promise<void> {
    const child = this.#child;
    this.#child = undefined;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const ended = once(child, 'exit');
    child.kill('SIGKILL');
    await ended;
  }

  async stop(): Promise<void> {
    await this.kill();
    rmSync(this.#folder, { recursive: true, force: true });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}
