/**
 * Runs Debian's etcdctl in the foreground or background, and provides a three-node cluster whose nodes stop
 * and start individually.
 *
 * Invariants:
 * - A foreground run has a timeout, and reports its error output if it fails unexpectedly.
 * - Background processes are killed when the test ends.
 */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import * as assert from 'uvu/assert';
import { freePort } from '../../support/free_ports.ts';
import { killOnExit, type ServedCluster, servedCluster, statusOf } from '../../support/processes.ts';
import { eventually } from '../../support/waiting.ts';
import { nodeEndpointName, peerName } from '../../system/chaos/hello_names.ts';
import type { Links } from '../../system/chaos/links.ts';

/** Only ends a command that hangs. `check datascale` can take a minute on a busy machine. */
const RUN_TIMEOUT_MS = 180_000;
const env = { ...process.env, ETCDCTL_API: '3' };

export interface RunResult {
  readonly out: string;
  readonly errors: string;
  readonly status: number;
}

/** A background etcdctl process. It runs until it exits or receives a signal. */
export interface EtcdctlProcess {
  readonly child: ChildProcess;
  out(): string;
  errors(): string;
  /** Resolves to the exit code, or -1 if a signal killed the process. */
  readonly ended: Promise<number>;
}

export class Etcdctl {
  readonly #binary: string;
  readonly #flags: readonly string[];

  constructor(binary: string, endpoints: readonly string[], flags: readonly string[] = []) {
    this.#binary = binary;
    this.#flags = ['--endpoints', endpoints.join(','), ...flags];
  }

  run(args: readonly string[], input = ''): Promise<RunResult> {
    return new Promise((resolve) => {
      const words = [...this.#flags, ...args];
      const options = { env, timeout: RUN_TIMEOUT_MS };
      const child = execFile(this.#binary, words, options, (error, out, errors) => {
        const status = typeof error?.code === 'number' ? error.code : error === null ? 0 : -1;
        resolve({ out, errors, status });
      });
      // A command that reads no input may exit before stdin is written.
      child.stdin?.on('error', () => undefined);
      child.stdin?.end(input);
    });
  }

  /** Runs a command, asserts that it succeeds and returns its stdout lines. */
  async lines(args: readonly string[], input = ''): Promise<string[]> {
    const { out, errors, status } = await this.run(args, input);
    assert.is(status, 0, `etcdctl ${args.join(' ')}: ${errors}`);
    return out.trimEnd().split('\n');
  }

  /** Runs a command, asserts that it fails and returns its stderr. */
  async failure(args: readonly string[], input = ''): Promise<string> {
    const { errors, status } = await this.run(args, input);
    assert.is.not(status, 0, `etcdctl ${args.join(' ')} did not fail`);
    return errors;
  }

  runInBackground(args: readonly string[]): EtcdctlProcess {
    const child = spawn(this.#binary, [...this.#flags, ...args], { env, stdio: ['ignore', 'pipe', 'pipe'] });
    killOnExit(child.pid!);
    let [out, errors] = ['', ''];
    child.stdout.on('data', (part: Buffer) => {
      out += part.toString();
    });
    child.stderr.on('data', (part: Buffer) => {
      errors += part.toString();
    });
    const ended = new Promise<number>((resolve) => child.on('close', (code) => resolve(code ?? -1)));
    return { child, out: () => out, errors: () => errors, ended };
  }
}

/** Waits until the stdout of the process matches `pattern`. */
export function waitForOutput(what: string, { out, errors }: EtcdctlProcess, pattern: RegExp): Promise<true> {
  return eventually(what, () => {
    if (pattern.test(out())) return true;
    throw new Error(`${out()}${errors()}`);
  });
}

/** Sends SIGINT and waits for the process to exit. */
export async function interrupt({ child, ended }: EtcdctlProcess): Promise<void> {
  child.kill('SIGINT');
  await ended;
}

export interface ThreeNodeOptions {
  /** Settings of every node. */
  readonly config?: Record<string, unknown>;
  /** Proxies between the nodes, so that one can be cut off. */
  readonly links?: Links;
}

/** Three `kvorum serve` processes that bootstrap a cluster together. */
export class ThreeNodeCluster {
  readonly endpoints: readonly string[];
  readonly #processes: ServedCluster;
  readonly #options: ThreeNodeOptions;

  private constructor(processes: ServedCluster, options: ThreeNodeOptions) {
    this.#processes = processes;
    this.#options = options;
    this.endpoints = processes.endpoints;
  }

  static async start(options: ThreeNodeOptions = {}): Promise<ThreeNodeCluster> {
    const trio = new ThreeNodeCluster(await servedCluster(3), options);
    if (options.links !== undefined)
      for (const member of trio.#processes.members) {
        const [target, port] = [member.peerListen, await freePort()];
        await options.links.open({ name: () => nodeEndpointName(member.id), target, port, nameOf: peerName });
        member.peerAddress = `127.0.0.1:${port}`;
      }
    await Promise.all([1, 2, 3].map((id) => trio.startNode(id)));
    await trio.leader();
    return trio;
  }

  async startNode(id: number): Promise<void> {
    const { links, config } = this.#options;
    const args = ['--etcd-listen', 'none'];
    if (links !== undefined) args.push('--peer-advertise', this.#processes.member(id).peerAddress);
    await this.#processes.start(id, { args, config });
  }

  /** Sets the peer port of a node. Takes effect when the node next starts. */
  setPeerPort(id: number, peerPort: number): void {
    this.#processes.member(id).peerListen = `127.0.0.1:${peerPort}`;
  }

  endpoint(id: number): string {
    return this.endpoints[id - 1]!;
  }

  /** Returns the endpoints of the other two nodes. */
  otherEndpoints(id: number): string[] {
    return this.endpoints.filter((one) => one !== this.endpoint(id));
  }

  async stopNode(id: number, name: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    await this.#processes.stop(id, name);
  }

  async stop(): Promise<void> {
    await this.#processes.stopAll();
  }

  /** Waits until all running nodes follow one leader and returns its ID. */
  leader(): Promise<number> {
    const endpoints = this.#processes.members.flatMap(({ node }) => node?.endpoint ?? []);
    return eventually('a leader that all follow', async () => {
      const nodes = await statusOf(endpoints);
      const terms = new Set(nodes.map(({ term }) => term));
      return nodes.length === endpoints.length && terms.size === 1
        ? nodes.find(({ role }) => role === 'leader')?.id
        : undefined;
    });
  }
}
