/**
 * Measures write downtime on leader failure. One client writes continuously to three node processes while the
 * leader is repeatedly killed with SIGKILL.
 *
 *   failover gap        the client's longest pause after the kill, which has three phases:
 *   failover noticed    until a follower detects the loss of the leader
 *   failover elected    until another node is leader
 *   failover answered   until the client, which was connected to the dead node, gets its response
 *
 * The phases come from the nodes' log timestamps, which use the machine's clock. A killed node is restarted
 * and rejoins before the next kill.
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { connect } from 'kvorum';
import { type AdminClient, connectAdmin } from '../../src/client/cluster/admin.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { NodeStatus } from '../../src/wire/messages/messages.ts';
import type { ProcessCluster } from '../../test/support/process_cluster.ts';
import { eventually } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { type BenchNode, benchCluster } from '../peers/kvorum_cluster.ts';

const NODES = 3;
const TIMEOUT_MS = 30_000;
/** The failover counts as complete after this many acknowledged puts. */
const ACKS_AFTER_FAILOVER = 20;
const COMMAND = fileURLToPath(new URL('../../src/cli/main.js', import.meta.url));
const NODE_OPTIONS = { main: COMMAND, args: ['--log-level', 'info', '--etcd-listen', 'none'] };

/** Durations of one failover and its phases, in milliseconds. */
interface Failover {
  readonly gap: number;
  readonly noticed: number;
  readonly elected: number;
  readonly answered: number;
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const cluster = await FailoverCluster.start(options);
  const failovers: Failover[] = [];
  try {
    for (let i = 0; i < options.kills; i++) failovers.push(await cluster.killLeader());
  } finally {
    await cluster.stop();
  }
  for (const part of ['gap', 'noticed', 'elected', 'answered'] as const) {
    const sorted = failovers.map((failover) => failover[part]).sort((a, b) => a - b);
    const percentile = (share: number): number => sorted[Math.ceil(share * sorted.length) - 1]!;
    emit({
      peer: 'kvorum',
      case: `failover ${part}`,
      p50Us: percentile(0.5) * 1_000,
      p95Us: percentile(0.95) * 1_000,
      p99Us: percentile(0.99) * 1_000,
      note: `${failovers.length} kills; median ${percentile(0.5).toFixed(0)} ms, longest ${percentile(1).toFixed(0)} ms`,
    });
  }
}

interface RoleLogLine {
  readonly time: string;
  readonly msg: string;
  readonly role: string;
  readonly leader: number;
}

class FailoverCluster {
  readonly #processes: ProcessCluster<BenchNode>;
  readonly #admin: AdminClient;
  #store!: Store;
  #ackTimesMs: number[] = [];
  #writeLoop: Promise<void> | undefined;
  #stopped = false;

  private constructor(processes: ProcessCluster<BenchNode>) {
    this.#processes = processes;
    this.#admin = connectAdmin({ endpoints: processes.endpoints, ports: realPorts() });
  }

  static async start(options: BenchOptions): Promise<FailoverCluster> {
    const directory = join(options.directory, 'failover');
    mkdirSync(directory, { recursive: true });
    const cluster = new FailoverCluster(await benchCluster(NODES, directory));
    try {
      await cluster.#processes.startAll(() => NODE_OPTIONS);
      await cluster.#waitForLeader();
      cluster.#store = await connect({ endpoints: cluster.#processes.endpoints, timeoutMs: TIMEOUT_MS });
      cluster.#writeLoop = cluster.#write();
      return cluster;
    } catch (error) {
      await cluster.stop();
      throw error;
    }
  }

  async killLeader(): Promise<Failover> {
    const leader = await this.#waitForLeader();
    // Kill at a random point between two heartbeats.
    await sleep(Math.random() * 200);
    this.#ackTimesMs = [];
    const killedMs = Date.now();
    this.#processes.member(leader).node!.child.kill('SIGKILL');
    await this.#waitUntil(() => this.#ackTimesMs.length > ACKS_AFTER_FAILOVER);
    const { gap, endMs } = longestPause(killedMs, this.#ackTimesMs);
    const lines = this.#processes.members
      .filter(({ id }) => id !== leader)
      .flatMap(({ id }) => this.#readRoleChanges(id, killedMs));
    const first = (test: (line: RoleLogLine) => boolean): number =>
      Math.min(endMs, ...lines.filter(test).map(({ time }) => Date.parse(time)));
    const noticedMs = first((line) => line.leader !== leader);
    const electedMs = first((line) => line.role === 'leader');
    await this.#processes.start(leader, NODE_OPTIONS);
    return {
      gap,
      noticed: noticedMs - killedMs,
      elected: electedMs - noticedMs,
      answered: endMs - electedMs,
    };
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#writeLoop;
    await this.#store?.close();
    await this.#admin.close();
    await this.#processes.stopAll();
  }

  /** Issues sequential puts until stopped, and records when each is acknowledged. */
  async #write(): Promise<void> {
    for (let i = 0; !this.#stopped; i++) {
      await this.#store.put('key', String(i));
      this.#ackTimesMs.push(Date.now());
    }
  }

  /** Waits until all nodes are up and agree on a leader. Resolves to the leader's id. */
  #waitForLeader(): Promise<number> {
    return eventually(TIMEOUT_MS, async () => {
      const nodes: NodeStatus[] = await this.#admin.clusterStatus({ timeoutMs: 2_000 });
      const leader = nodes.find(({ role }) => role === 'leader')?.id;
      if (leader === undefined || nodes.length < NODES || nodes.some((node) => node.leader !== leader))
        throw new Error(`${nodes.length} of ${NODES} nodes answer, led by ${leader ?? 'nobody'}`);
      return leader;
    });
  }

  async #waitUntil(test: () => boolean): Promise<void> {
    await eventually(TIMEOUT_MS, async () => {
      if (!test()) throw new Error('the client got no answers after the leader was killed');
    });
  }

  /** Returns the role changes that a node has logged since `sinceMs`. */
  #readRoleChanges(id: number, sinceMs: number): RoleLogLine[] {
    const lines = this.#processes.member(id).node!.log().split('\n');
    return lines
      .filter((line) => line.includes('"msg":"role"'))
      .map((line): RoleLogLine => JSON.parse(line))
      .filter(({ time }) => Date.parse(time) >= sinceMs);
  }
}

/** Returns the length and end time of the longest interval without an acknowledgement. */
function longestPause(fromMs: number, ackTimesMs: readonly number[]): { gap: number; endMs: number } {
  let longest = { gap: 0, endMs: fromMs };
  let lastMs = fromMs;
  for (const ms of ackTimesMs) {
    if (ms - lastMs > longest.gap) longest = { gap: ms - lastMs, endMs: ms };
    lastMs = ms;
  }
  return longest;
}
