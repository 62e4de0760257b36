/**
 * A cluster of `kvorum serve` processes on loopback. A member keeps its directory and ports across restarts.
 *
 * Tests get one from `servedCluster` in processes.ts. Benchmarks bring their own `Launch`, so this module
 * must not import processes.ts, which installs signal handlers.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePorts } from './free_ports.ts';

export interface NodeProcess {
  stop(signal?: NodeJS.Signals): Promise<unknown>;
}

export interface NodeOptions {
  /** The contents of the --config file. */
  readonly config?: Record<string, unknown> | undefined;
  readonly args?: readonly string[];
  /** Path to the CLI entry point, if it is not the usual one. */
  readonly main?: string | undefined;
}

export interface MemberOptions extends NodeOptions {
  /** Replaces `--id` and `--cluster`: with `--join HOST:PORT`, or with nothing. */
  readonly bootstrap?: readonly string[] | undefined;
}

/** Runs `kvorum` with `args`, and kills it if this process exits first. */
export type Launch<Node> = (
  args: string[],
  member: Member<unknown>,
  main: string | undefined,
) => Promise<Node>;

export interface Member<Node> {
  /** Counts from 1. A member that joins may get another id from the cluster. */
  readonly id: number;
  readonly data: string;
  readonly endpoint: string;
  peerListen: string;
  /** The address in `--cluster`. Change it before the first start if peers use a proxy or NATS. */
  peerAddress: string;
  /** Undefined until the member starts, and after `stop`. */
  node: Node | undefined;
}

/** Returns the arguments that start a node, and writes its --config file. */
export function serveArgs(
  { data, endpoint, peerListen }: { data: string; endpoint: string; peerListen: string },
  { config, args = [] }: NodeOptions,
): string[] {
  const words = ['serve', '--data', data, '--listen', endpoint, '--peer-listen', peerListen];
  if (config !== undefined) {
    mkdirSync(data, { recursive: true });
    const file = join(data, '..', `config-${endpoint.split(':').at(-1)}.json`);
    writeFileSync(file, JSON.stringify(config));
    words.push('--config', file);
  }
  return [...words, ...args];
}

/** Returns the value of `--cluster`. */
export function memberList(
  members: readonly { id: number; peerAddress: string; endpoint: string }[],
): string {
  return members.map(({ id, peerAddress, endpoint }) => `${id}=${peerAddress}/${endpoint}`).join();
}

export class ProcessCluster<Node extends NodeProcess> {
  readonly members: Member<Node>[] = [];
  readonly directory: string;
  readonly #initialCount: number;
  readonly #launch: Launch<Node>;

  private constructor(count: number, directory: string, launch: Launch<Node>) {
    this.#initialCount = count;
    this.directory = directory;
    this.#launch = launch;
  }

  /** Allocates the initial members, and starts none. */
  static async create<Node extends NodeProcess>(
    count: number,
    directory: string,
    launch: Launch<Node>,
  ): Promise<ProcessCluster<Node>> {
    const cluster = new ProcessCluster(count, directory, launch);
    while (cluster.members.length < count) await cluster.allocate();
    return cluster;
  }

  get endpoints(): string[] {
    return this.members.map(({ endpoint }) => endpoint);
  }

  member(id: number): Member<Node> {
    return this.members[id - 1]!;
  }

  /** Chooses the directory and ports of one more member. */
  async allocate(): Promise<Member<Node>> {
    const [endpoint, peerListen] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [
      string,
      string,
    ];
    const id = this.members.length + 1;
    const data = join(this.directory, `node-${id}`);
    this.members.push({ id, data, endpoint, peerListen, peerAddress: peerListen, node: undefined });
    return this.member(id);
  }

  async start(id: number, { bootstrap, config, args = [], main }: MemberOptions = {}): Promise<Node> {
    const member = this.member(id);
    bootstrap ??= ['--id', String(id), '--cluster', memberList(this.members.slice(0, this.#initialCount))];
    const words = serveArgs(member, { config, args: [...bootstrap, ...args] });
    member.node = await this.#launch(words, member, main);
    return member.node;
  }

  startAll(optionsOf?: (member: Member<Node>) => MemberOptions): Promise<Node[]> {
    return Promise.all(this.members.map((member) => this.start(member.id, optionsOf?.(member))));
  }

  /** Waits until the process has exited. Without a signal, it stops gracefully. */
  async stop(id: number, signal?: NodeJS.Signals): Promise<void> {
    const member = this.member(id);
    await member.node?.stop(signal);
    member.node = undefined;
  }

  async stopAll(): Promise<void> {
    await Promise.all(this.members.map(({ id }) => this.stop(id)));
  }
}
