/**
 * Starts, kills, pauses, adds, removes and monitors the server processes of a chaos round.
 *
 * Invariants:
 * - An unexpected exit fails the round and is reported with the last lines of stderr.
 * - Output that is not a log line, an error-level log line, or memory use above `MAX_RSS_BYTES` also fails
 *   the round.
 * - Every process is recorded (resources.ts) before it can be leaked.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type AdminClient, connectAdmin } from '../../../src/client/cluster/admin.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import type { MembersResponse, NodeStatus } from '../../../src/wire/messages/messages.ts';
import { memberList, serveArgs } from '../../support/process_cluster.ts';
import { Command, signal } from '../../support/processes.ts';
import { eventually } from '../../support/waiting.ts';
import { DirectNode } from './direct_node.ts';
import { nodeEndpointName } from './hello_names.ts';
import type { Addresses, Network } from './network.ts';
import type { PeerCertificates } from './peer_certificates.ts';
import { recordResource } from './resources.ts';
import { freeDiskSpace, mountSmallDisk } from './small_disk.ts';

const SHIFTED_CLOCK = fileURLToPath(new URL('./shifted_clock.js', import.meta.url));
export const MAX_RSS_BYTES = 700 * 1024 * 1024;
const RSS_POLL_MS = 400;
const PAGE_BYTES = 4096;
/** Error messages that the injected faults legitimately cause. */
const EXPECTED_ERRORS = [
  'kvorum: this node was removed from its cluster',
  'the disk is full: writes are rejected until space is freed',
];
const START_TIMEOUT_MS = 90_000;
const STOP_TIMEOUT_MS = 30_000;
const JOIN_ATTEMPTS = 6;

export type MemberState = 'new' | 'joining' | 'up' | 'paused' | 'down' | 'removed';

/** A cluster node, tracked across process restarts. */
export class Member {
  readonly slot: number;
  readonly dataDirectory: string;
  readonly clockFile: string;
  readonly addresses: Addresses;
  readonly smallDisk: boolean;
  /** The node ID, or 0 until it is known. */
  id = 0;
  state: MemberState = 'new';
  /** True once removal was requested. The removal may or may not take effect. */
  removalRequested = false;
  command: Command | undefined;
  startCount = 0;
  maxRssBytes = 0;
  readonly logs: string[] = [];

  constructor(slot: number, directory: string, addresses: Addresses, smallDisk: boolean) {
    this.slot = slot;
    this.addresses = addresses;
    this.smallDisk = smallDisk;
    this.dataDirectory = join(directory, `node-${slot}`);
    this.clockFile = join(directory, `clock-${slot}`);
  }

  get endpointName(): string {
    return nodeEndpointName(this.id);
  }

  get running(): boolean {
    return this.state === 'up' || this.state === 'paused';
  }

  /** The node's stderr output across all restarts. */
  get log(): string {
    return [...this.logs, this.command?.stderr ?? ''].join('');
  }
}

export interface ClusterOptions {
  readonly directory: string;
  readonly network: Network;
  readonly config: ConfigInput;
  readonly nodes: number;
  /** Slots whose data directory is on a small file system. */
  readonly smallDisks: ReadonlySet<number>;
  /** Certificates for peer TLS, or undefined for plaintext connections. */
  readonly certificates: PeerCertificates | undefined;
  readonly note: (text: string) => void;
  /** The clock that timestamps the round's records. */
  readonly now: () => number;
}

export class Cluster {
  readonly members: Member[] = [];
  readonly failures: string[] = [];
  /** The time and offset of each wall-clock shift. */
  readonly shifts: { readonly atMs: number; readonly offsetMs: number }[] = [];
  readonly admin: AdminClient;
  #founders = '';
  readonly #options: ClusterOptions;
  readonly #configFile: string;
  readonly #rssTimer: NodeJS.Timeout;

  private constructor(options: ClusterOptions, members: Member[]) {
    this.#options = options;
    this.members = members;
    this.#configFile = join(options.directory, 'config.json');
    writeFileSync(this.#configFile, JSON.stringify(options.config));
    const endpoints = members.map(({ addresses }) => addresses.clientAdvertise);
    this.admin = connectAdmin({ endpoints, ports: realPorts() });
    this.#rssTimer = setInterval(() => this.#checkMemory(), RSS_POLL_MS);
  }

  /** Starts the initial members and waits for a leader. */
  static async start(options: ClusterOptions): Promise<Cluster> {
    const members: Member[] = [];
    for (let slot = 1; slot <= options.nodes; slot++) {
      const member: Member = await createMember(options, slot, () => member.endpointName);
      member.id = slot;
      members.push(member);
    }
    const cluster = new Cluster(options, members);
    cluster.#founders = memberList(
      members.map(({ id, addresses }) => ({
        id,
        peerAddress: addresses.peerAdvertise,
        endpoint: addresses.clientAdvertise,
      })),
    );
    try {
      await Promise.all(members.map((member) => cluster.startMember(member)));
      await cluster.leader(START_TIMEOUT_MS);
      return cluster;
    } catch (error) {
      await cluster.close();
      // Include startup failures, which explain why there is no leader.
      throw new Error([...cluster.failures, String(error)].join('\n'), { cause: error });
    }
  }

  /** Members whose process is running. */
  get running(): Member[] {
    return this.members.filter((member) => member.running);
  }

  member(slot: number): Member | undefined {
    return this.members.find((member) => member.slot === slot);
  }

  get endpoints(): string[] {
    return this.members
      .filter(({ state }) => state !== 'removed')
      .map(({ addresses }) => addresses.clientAdvertise);
  }

  async startMember(member: Member, join?: string): Promise<void> {
    const tls = await this.#options.certificates?.environment(member.slot, member.addresses);
    const { clientListen, peerListen, clientAdvertise, peerAdvertise, nats } = member.addresses;
    const place = { data: member.dataDirectory, endpoint: clientListen, peerListen };
    const words = serveArgs(place, { args: ['--config', this.#configFile] });
    const places = nats === undefined ? peerAdvertise : `${peerAdvertise},nats://${nats.name}`;
    words.push('--advertise', clientAdvertise, '--peer-advertise', places);
    if (nats !== undefined) words.push('--nats', nats.servers);
    if (join !== undefined) words.push('--join', join);
    else if (member.slot <= this.#options.nodes)
      words.push('--cluster', this.#founders, '--id', String(member.slot));
    if (member.command !== undefined) member.logs.push(member.command.stderr);
    const command = new Command(words, {
      env: {
        KVORUM_CHAOS_CLOCK: member.clockFile,
        // In network namespaces, clients and peers are not on loopback.
        KVORUM_SERVER_INSECURE: 'yes',
        ...tls,
      },
      launcher: this.#options.network.commandPrefix(member.slot),
      nodeFlags: ['--import', SHIFTED_CLOCK],
    });
    recordResource(this.#options.directory, { kind: 'process', pid: command.pid });
    member.command = command;
    member.startCount++;
    member.state = join === undefined ? 'up' : 'joining';
    command.ended.then(
      ({ status }) => this.#onExit(member, command, status),
      (error) => this.failures.push(`node ${member.id}: ${error}`),
    );
    const listening = command.line(/"event":"listening"/, START_TIMEOUT_MS);
    const first = await Promise.race([listening, command.ended]);
    if (typeof first === 'string') {
      const { node }: { node: number } = JSON.parse(first);
      member.id = node;
      if (member.state === 'joining') member.state = 'up';
      return;
    }
    listening.catch(() => undefined);
    // Not a failure: another fault killed the node, or it was removed while down and exited on learning that.
    if (member.command !== command || !this.#isInState(member, 'up', 'joining')) return;
    throw new Error(
      `node ${member.id} ended with status ${first.status} instead of starting: ${lastLines(first.stderr)}`,
    );
  }

  /** Sends SIGKILL. The OS keeps running, so unsynced writes survive. */
  async kill(member: Member): Promise<void> {
    if (!member.running || member.command === undefined) return;
    member.state = 'down';
    member.command.child.kill('SIGKILL');
    await member.command.ended;
  }

  /** Stops a process gracefully with SIGTERM. */
  async stop(member: Member): Promise<void> {
    const { command } = member;
    if (!member.running || command === undefined) return;
    if (member.state === 'paused') this.resume(member);
    member.state = 'down';
    command.child.kill('SIGTERM');
    const timer = setTimeout(() => {
      this.failures.push(`node ${member.id} did not stop within ${STOP_TIMEOUT_MS} ms of SIGTERM`);
      command.child.kill('SIGKILL');
    }, STOP_TIMEOUT_MS);
    const { status } = await command.ended;
    clearTimeout(timer);
    if (status !== 0 && status !== null)
      this.failures.push(
        `node ${member.id} ended with status ${status} after SIGTERM: ${lastLines(command.stderr)}`,
      );
  }

  pause(member: Member): void {
    if (member.state !== 'up' || member.command === undefined) return;
    member.state = 'paused';
    signal(member.command.pid, 'SIGSTOP');
  }

  resume(member: Member): void {
    if (member.state !== 'paused' || member.command === undefined) return;
    member.state = 'up';
    signal(member.command.pid, 'SIGCONT');
  }

  setClock(member: Member, offsetMs: number): void {
    if (offsetMs !== 0) this.shifts.push({ atMs: this.#options.now(), offsetMs });
    writeFileSync(member.clockFile, String(offsetMs));
  }

  /**
   * Starts a new node and joins it to the cluster. Gives up without recording a failure if the cluster cannot
   * accept it now.
   */
  async add(stopping: () => boolean): Promise<void> {
    const slot = Math.max(...this.members.map((member) => member.slot)) + 1;
    const member: Member = await createMember(this.#options, slot, () => member.endpointName);
    this.members.push(member);
    for (let attempt = 1; attempt <= JOIN_ATTEMPTS && !stopping(); attempt++) {
      const through = this.members[attempt % (this.members.length - 1)]!;
      try {
        await this.startMember(member, through.addresses.clientAdvertise);
        this.#options.note(`node ${member.id} joined in slot ${slot}`);
        return;
      } catch (error) {
        this.#options.note(`slot ${slot} did not join through ${through.id}: ${lastLines(String(error))}`);
        member.command?.child.kill('SIGKILL');
        await member.command?.ended;
        // Discard the output of the failed join. It is a CLI message and would fail the log check.
        member.command = undefined;
        member.state = 'new';
      }
    }
    this.members.splice(this.members.indexOf(member), 1);
  }

  async remove(member: Member): Promise<void> {
    member.removalRequested = true;
    await this.admin.memberRemove(member.id, { timeoutMs: 5_000 });
  }

  /** Waits until the cluster reports a leader and returns that member. */
  async leader(limitMs: number): Promise<Member> {
    return eventually(
      'a leader',
      async () => {
        const { leader } = await this.admin.members({ timeoutMs: Math.min(limitMs, 2_000) });
        return this.members.find((member) => member.id === leader && leader !== 0);
      },
      limitMs,
    );
  }

  membership(): Promise<MembersResponse> {
    return this.admin.members({ timeoutMs: 3_000 });
  }

  /** Runs a callback with a direct connection to one node. */
  async withDirectNode<T>(member: Member, ask: (node: DirectNode) => Promise<T>): Promise<T> {
    const node = await DirectNode.connect(member.addresses.clientListen);
    try {
      return await ask(node);
    } finally {
      node.close();
    }
  }

  status(member: Member): Promise<NodeStatus> {
    return this.withDirectNode(member, (node) => node.status());
  }

  /** Clears all node faults: frees disk space, resets clocks, and resumes or restarts processes. */
  async heal(): Promise<void> {
    for (const member of this.members) {
      if (member.smallDisk) freeDiskSpace(member.dataDirectory);
      this.setClock(member, 0);
      this.resume(member);
    }
    const down = this.members.filter(({ state }) => state === 'down');
    await Promise.all(down.map((member) => this.startMember(member)));
  }

  /** Records a failure for each unexpected line in the server logs. */
  checkLogs(): void {
    for (const member of this.members) {
      for (const line of member.log.split('\n')) {
        const problem = logLineProblem(line);
        if (problem !== undefined) this.failures.push(`node ${member.id}: ${problem}`);
      }
    }
  }

  async close(): Promise<void> {
    clearInterval(this.#rssTimer);
    await this.admin.close();
    for (const member of this.members) await this.kill(member);
  }

  #isInState({ state }: Member, ...states: readonly MemberState[]): boolean {
    return states.includes(state);
  }

  #onExit(member: Member, command: Command, status: number | null): void {
    if (member.command !== command || !member.running) return;
    const removed = member.removalRequested && status === 0;
    member.state = removed ? 'removed' : 'down';
    if (removed) this.#options.note(`node ${member.id} was removed and has stopped`);
    else
      this.failures.push(
        `node ${member.id} ended by itself with status ${status}: ${lastLines(command.stderr)}`,
      );
  }

  #checkMemory(): void {
    for (const member of this.members) {
      if (!member.running || member.command === undefined) continue;
      let rssBytes: number;
      try {
        rssBytes =
          Number(readFileSync(`/proc/${member.command.pid}/statm`, 'utf8').split(' ')[1]) * PAGE_BYTES;
      } catch {
        // The process is exiting, or this system has no /proc.
        continue;
      }
      if (rssBytes <= member.maxRssBytes) continue;
      if (rssBytes > MAX_RSS_BYTES && member.maxRssBytes <= MAX_RSS_BYTES)
        this.failures.push(`node ${member.id} takes ${rssBytes} bytes of memory, allowed: ${MAX_RSS_BYTES}`);
      member.maxRssBytes = rssBytes;
    }
  }
}

async function createMember(options: ClusterOptions, slot: number, name: () => string): Promise<Member> {
  const addresses = await options.network.setUpNode(slot, name);
  const smallDisk = options.smallDisks.has(slot);
  const member = new Member(slot, options.directory, addresses, smallDisk);
  writeFileSync(member.clockFile, '0');
  mkdirSync(member.dataDirectory, { recursive: true });
  if (smallDisk) mountSmallDisk(options.directory, member.dataDirectory);
  return member;
}

/** Describes the problem with a line of server stderr, or returns undefined if the line is acceptable. */
export function logLineProblem(line: string): string | undefined {
  if (line === '' || EXPECTED_ERRORS.some((text) => line.includes(text))) return undefined;
  let entry: { level?: unknown; msg?: unknown };
  try {
    entry = JSON.parse(line);
  } catch {
    return `printed ${line.slice(0, 300)}`;
  }
  return entry.level === 'error' || entry.level === 'fatal' ? `logged ${line.slice(0, 600)}` : undefined;
}

function lastLines(text: string): string {
  return text.trim().split('\n').slice(-6).join('\n').slice(-1_500);
}

/** Returns true for a `KvError` that injected faults can cause. */
export function isTransient(error: unknown): boolean {
  return (
    error instanceof KvError &&
    (error.retryable || error.code === 'MEMBER_NOT_FOUND' || error.code === 'CLOSED')
  );
}
