/**
 * A cluster of real nodes in one process, with in-memory disks and an in-memory network that can be
 * partitioned. Time comes from `testPorts`.
 *
 * A crash halts a node between two event loop turns and discards its unsynced data. The node restarts from
 * the remaining data.
 */

import { createStore } from '../../src/client/store.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { EmbeddedChannel } from '../../src/embedded/embedded_channel.ts';
import type { KvError } from '../../src/foundation/errors.ts';
import { type Logger, silentLogger } from '../../src/foundation/observability/logger.ts';
import { type Config, type ConfigInput, parseConfig } from '../../src/foundation/settings/config.ts';
import { initialMemberIdentity } from '../../src/node/directory/bootstrap.ts';
import type { Identity } from '../../src/node/directory/identity.ts';
import { LogVisit } from '../../src/node/logs/log_visit.ts';
import { KvorumNode } from '../../src/node/node.ts';
import type { Member } from '../../src/raft/types.ts';
import { ScryptPasswords } from '../../src/security/passwords.ts';
import { type LossRule, MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import type { MemberAddResponse } from '../../src/wire/messages/messages.ts';
import { MemoryNetwork } from '../../transports/memory.ts';
import { testPorts } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { diskUntilCrash } from './disk_of_this_life.ts';
import { PausablePorts } from './sleepy_ports.ts';

const MIB = 1024 * 1024;
/** Long enough for a cluster in real time on a busy machine. */
export const WAIT_MS = 20_000;

/** Small sizes and fast ticks: elections take a few hundred milliseconds. */
export const LAB_CONFIG = {
  raft: { tickMs: 10, electionTicks: 25, heartbeatTicks: 2 },
  storage: { memtableSizeBytes: MIB, segmentSizeBytes: MIB, preallocateBytes: 64 * 1024 },
} satisfies ConfigInput;

export interface LabNode {
  readonly id: number;
  readonly node: KvorumNode;
  readonly store: Store;
  readonly ports: PausablePorts;
  /** Set when the node shuts itself down. */
  readonly ended: { reason: KvError | undefined; is: boolean };
}

export class ClusterLab {
  readonly network = new MemoryNetwork({ ports: testPorts });
  readonly disks = new Map<number, MemoryDisk>();
  readonly nodes = new Map<number, LabNode>();
  readonly config: Config;
  /** Factor by which housekeeping runs more often. A change affects only nodes started afterwards. */
  speedup: number;
  /** The logger of the nodes started afterwards. */
  logger: Logger = silentLogger;
  readonly #initialMembers: Member[];
  readonly #joined = new Map<number, Identity>();

  private constructor(count: number, config: ConfigInput, speedup: number) {
    this.speedup = speedup;
    this.config = parseConfig({
      ...LAB_CONFIG,
      ...config,
      raft: { ...LAB_CONFIG.raft, ...config.raft },
      storage: { ...LAB_CONFIG.storage, ...config.storage },
    });
    this.#initialMembers = Array.from({ length: count }, (_, i) => memberOf(i + 1));
  }

  /** Creates a lab without starting any node. */
  static create(count: number, config: ConfigInput, speedup: number): ClusterLab {
    return new ClusterLab(count, config, speedup);
  }

  /** @param disks custom disks by node ID */
  static async start(
    count: number,
    config: ConfigInput = {},
    disks: ReadonlyMap<number, MemoryDisk> = new Map(),
    speedup = 1,
  ): Promise<ClusterLab> {
    const lab = new ClusterLab(count, config, speedup);
    for (const [id, disk] of disks) lab.disks.set(id, disk);
    await Promise.all(lab.#initialMembers.map((member) => lab.startNode(member.id)));
    await lab.leader();
    return lab;
  }

  /** Starts a stopped node on its existing disk, or on a new disk if it has none. */
  async startNode(id: number, wallOffsetMs = 0): Promise<LabNode> {
    const disk = this.disks.get(id) ?? new MemoryDisk();
    this.disks.set(id, disk);
    const ports = new PausablePorts(this.speedup);
    ports.wallOffsetMs = wallOffsetMs;
    const ended: LabNode['ended'] = { reason: undefined, is: false };
    const node = await KvorumNode.start({
      path: `node-${id}`,
      config: this.config,
      ports,
      disk: diskUntilCrash(disk),
      logger: this.logger,
      version: 'test',
      pid: id,
      rssBytes: () => 0,
      passwords: new ScryptPasswords({ logN: 2, onThisThread: true }),
      create: async () =>
        this.#joined.get(id) ??
        initialMemberIdentity(ports.random, id, this.#initialMembers, this.config.storage.tree),
      transport: (identity) => this.network.transport(identity.nodeId),
      endpoints: [memberOf(id).clientAddress],
      batching: 'io',
      LogVisit,
      onEnd: (reason) => {
        ended.reason = reason;
        ended.is = true;
      },
    });
    const store = createStore({
      channel: new EmbeddedChannel(node.service, async () => undefined),
      limits: this.config.limits,
      ports,
      maxSessionResults: this.config.limits.maxSessionResults,
    });
    if (this.speedup > 1) hurrySilence(node, ports, this.speedup);
    const labNode = { id, node, store, ports, ended };
    this.nodes.set(id, labNode);
    return labNode;
  }

  /** Adds a node with an empty disk as a learner, through any running node. */
  async join(through: LabNode): Promise<LabNode> {
    const next = Math.max(...this.disks.keys()) + 1;
    const { peerAddress, clientAddress } = memberOf(next);
    const added = await through.node.service.memberAdd({ peerAddress, clientAddress });
    if (added.id !== next) throw new Error(`the lab expected id ${next}, the cluster gave ${added.id}`);
    return this.startAddedNode(next, added);
  }

  /** Starts a node that the cluster has added. */
  startAddedNode(next: number, added: MemberAddResponse, promote = false): Promise<LabNode> {
    const ids = (role: string): number[] => added.members.filter((m) => m.role === role).map((m) => m.id);
    this.#joined.set(next, {
      clusterId: added.clusterId,
      nodeId: next,
      tree: this.config.storage.tree,
      promote,
      configuration: {
        voters: ids('voter'),
        votersOutgoing: [],
        learners: ids('learner'),
        members: added.members.map(({ id, ...m }) => ({
          id,
          peerAddress: m.peerAddress,
          clientAddress: m.clientAddress,
        })),
        lastId: next,
      },
    });
    return this.startNode(next);
  }

  node(id: number): LabNode {
    const found = this.nodes.get(id);
    if (found === undefined) throw new Error(`node ${id} is not running`);
    return found;
  }

  /** Waits for a leader and returns the one with the highest term. */
  async leader(): Promise<LabNode> {
    const find = (): LabNode | undefined => {
      const leaders = [...this.nodes.values()].filter(({ node }) => node.service.status().role === 'leader');
      // Right after a partition, the old leader may not have stepped down yet.
      return leaders.sort((a, b) => b.node.service.status().term - a.node.service.status().term)[0];
    };
    await until(() => find() !== undefined, 'a leader');
    return find()!;
  }

  follower(leader: LabNode): LabNode {
    return [...this.nodes.values()].find(({ id }) => id !== leader.id)!;
  }

  /**
   * Simulates power loss: the node halts immediately, and its disk loses unsynced data according to `rule`.
   */
  crash(id: number, rule: LossRule = 'all', random: () => number = () => 0): void {
    const { node } = this.node(id);
    this.nodes.delete(id);
    this.disks.get(id)!.crash(rule, random);
    node.halt();
  }

  /** Pauses a node like SIGSTOP: its timers do not fire and it receives no frames. */
  sleep(id: number): void {
    for (const other of this.disks.keys())
      if (other !== id) this.network.setLink(other, id, { ...this.network.fault(other, id), held: true });
    this.node(id).ports.sleep();
  }

  /** Resumes a paused node. `first` selects whether overdue timers or queued frames are handled first. */
  wake(id: number, first: 'timers' | 'frames'): void {
    const receive = (): void => {
      for (const other of this.disks.keys())
        if (other !== id) this.network.setLink(other, id, { ...this.network.fault(other, id), held: false });
    };
    if (first === 'frames') receive();
    this.nodes.get(id)?.ports.wake();
    if (first === 'timers') receive();
  }

  async stopNode(id: number): Promise<void> {
    const { node } = this.node(id);
    this.nodes.delete(id);
    await node.stop();
  }

  /** Halts all nodes without a clean shutdown, since the disks are discarded with the lab. */
  async stop(): Promise<void> {
    const running = [...this.nodes.values()];
    this.nodes.clear();
    for (const { node } of running) node.halt();
    // Crash the disks to abort pending I/O. Otherwise an engine on a full disk would wait for free space
    // forever.
    for (const disk of this.disks.values()) disk.crash('none', () => 0);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

export const health = ({ node }: LabNode): string => node.service.status().health;

/** A follower's silence is timed by the clock, which a speedup leaves alone. This adds the difference. */
function hurrySilence({ parts }: KvorumNode, ports: PausablePorts, speedup: number): void {
  const { health } = parts.replication;
  const timer = ports.timers.every(1_000, () => {
    if (health.facts.isStopping) return timer.cancel();
    const moreMs = 1_000 - 1_000 / speedup;
    health.note({
      peers: health.facts.peers.map((peer) =>
        peer.isActive ? peer : { ...peer, silentMs: peer.silentMs + moreMs },
      ),
    });
  });
}

function memberOf(id: number): Member {
  return { id, peerAddress: `memory:${id}`, clientAddress: `client:${id}` };
}

/** Puts a key through a random node and retries on retryable errors, as a client does. */
export async function putWithRetry(
  lab: ClusterLab,
  key: string,
  value: string,
  through?: readonly LabNode[],
): Promise<void> {
  const deadline = testPorts.clock.wallMs() + WAIT_MS;
  for (;;) {
    const nodes = through ?? [...lab.nodes.values()];
    if (nodes.length === 0) throw new Error('the lab has no running node');
    const { store } = nodes[Math.floor(Math.random() * nodes.length)]!;
    try {
      await store.put(key, value, { timeoutMs: 500 });
      return;
    } catch (error) {
      if (!(error as KvError).retryable || testPorts.clock.wallMs() > deadline) throw error;
      await sleep(10);
    }
  }
}

export async function withLab(count: number, work: (lab: ClusterLab) => Promise<void>): Promise<void> {
  await using lab = await ClusterLab.start(count);
  await work(lab);
}
