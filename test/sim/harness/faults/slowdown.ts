/**
 * A part of the liveness phase: a minority of the voters becomes slow or full, and stays so while it is
 * judged. After `GRACE_MS`, each kind of call must be about as fast as before (invariants/latency_bound.ts),
 * and a node that is clearly at fault must say so. Once the fault is lifted, all must be well again.
 *
 * Factors are drawn log-uniformly. One below 100, or 200 for a link, is tolerated: each step of a call may
 * then take that many milliseconds more. Calls that ask every member, such as `hash`, have no bound. With
 * `allDisks`, the only check is that the leader stays. With `snapshot`, the snapshot must arrive in about the
 * time that its link needs, and be sent about once.
 *
 * Invariants:
 * - The slowdown begins after the history has been checked, and draws from a random stream of its own.
 * - Another client writes all the time, because a node cannot know that an unused disk is slow.
 */
import type { NodeId } from '../../../../src/raft/types.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { World } from '../../../../src/sim/world.ts';
import { FRAME_RAFT } from '../../../../src/wire/peer_codec.ts';
import { decodeMessage } from '../../../../src/wire/raft_codec.ts';
import { LatencyBound } from '../invariants/latency_bound.ts';
import type { Call } from '../load/every_call.ts';
import type { Login } from '../load/permissions_load.ts';
import { LARGE_VALUE_BYTES, TIMED_CALLS, throughOpenWatch, writeRows } from '../load/timed_calls.ts';
import { Account, Caller } from './caller.ts';
import { logUniform } from './draw_fault_plan.ts';
import type { SlowdownKind } from './fault_plan.ts';
import { type Hazards, partsOf, waitUntil } from './hazards.ts';

const GRACE_MS = 15_000;
/** The share of runs with a slowdown. */
const CHANCE = 0.5;
const KIND_DRAWS: readonly SlowdownKind[] = [
  'disk',
  'disk',
  'node',
  'node',
  'link',
  'full',
  'full',
  'snapshot',
  'snapshot',
  'allDisks',
];
/**
 * From these factors on, the cluster must do without the slow part. A sync, a wait for the link, or a write's
 * two waits for its process then take 100 ms on average: twice the delay at which a node stands aside.
 */
const CLEAR_FACTORS = { disk: 100, link: 200, node: 100, full: 0 };
type MinorityKind = keyof typeof CLEAR_FACTORS;
/** With slower disks, writes time out. */
const ALL_DISKS_FACTORS = [25, 500] as const;
/** A sync then takes up to 4 s. */
const MAX_FACTOR = 2_000;
const WRITE_EVERY_MS = 200;
const WRITE_BYTES = 256;
/** Links that are slower by this factor carry only half of the steady writes, so their node falls behind. */
const SATURATED_LINK_FACTOR = 2 * WRITE_EVERY_MS;
const MISSED_VALUE_BYTES = 32 * 1024;
const MIN_MISSED_VALUES = 16;
/** More than any run retains of its log. */
const MAX_MISSED_VALUES = 96;
/** The time in which the slow link can carry a snapshot. */
const TRANSFER_MS = [4_000, 64_000] as const;
/** The chunks may add up to this many snapshots, and take this many times as long as they must. */
const MAX_SNAPSHOT_COPIES = 1.5;

export function drawSlowdown(random: SeededRandom): SlowdownKind {
  return random.chance(CHANCE) ? random.pick(KIND_DRAWS) : 'none';
}

export class Slowdown {
  readonly #hazards: Hazards;
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #account: Account;
  readonly #caller: Caller;
  readonly #writer: Caller;
  readonly #bound = new LatencyBound();
  readonly #counts: Record<string, number>;
  #calls: [string, Call][] = [];
  #writeBytes = WRITE_BYTES;

  /** @param counts Receives the checked work, by kind. */
  constructor(hazards: Hazards, login: Login | undefined, counts: Record<string, number>) {
    this.#hazards = hazards;
    this.#world = hazards.world;
    this.#counts = counts;
    this.#random = hazards.world.random.fork('slowdown');
    this.#account = new Account(hazards, 'slowdown');
    const reads = this.#random.pick(['leader', 'spread', 'nearest'] as const);
    this.#caller = new Caller(this.#account, 'timed', reads, login);
    this.#writer = new Caller(this.#account, 'steady', 'leader', login);
    this.#account.note(`a client reads from '${reads}'`);
  }

  /** REQUIRES: there are at least three voters, and all of them run. */
  async run(kind: Exclude<SlowdownKind, 'none'>): Promise<void> {
    await this.#expectAllWell();
    await this.#measureHealthy();
    void this.#writeSteadily();
    if (kind === 'snapshot') await this.#sendSnapshot();
    else if (kind === 'allDisks') await this.#slowAllDisks();
    else await this.#slowMinority(kind);
    this.#count(kind);
    for (const { client } of [this.#caller, this.#writer]) client.crash();
    this.#account.note('the fault is lifted');
    await this.#expectAllWell();
  }

  /** The first round also pays for connections, logins and the first use of features. */
  async #measureHealthy(): Promise<void> {
    const caller = this.#caller;
    await caller.expect('writing rows', ({ store }) => writeRows(store));
    this.#calls = Object.entries({ ...TIMED_CALLS, 'open watch': throughOpenWatch() });
    for (const [kind, call] of [...this.#calls, ...this.#calls])
      this.#bound.healthy(kind, await caller.expect(kind, call));
  }

  /** Ends with the writer's process. */
  async #writeSteadily(): Promise<void> {
    for (;;) {
      const value = this.#random.bytes(this.#writeBytes);
      await this.#writer.expect('a steady put', ({ store }) => store.put('steady', value));
      await this.#writer.client.process.sleep(WRITE_EVERY_MS);
    }
  }

  async #slowMinority(kind: MinorityKind): Promise<void> {
    const random = this.#random;
    const [leader, ...followers] = await this.#voters();
    const size = random.int(1, Math.floor(followers.length / 2));
    // A leader does not judge its own links, and stays however slow they are.
    const minority = (random.chance(0.5) && kind !== 'link' ? [leader, ...followers] : followers).slice(
      0,
      size,
    );
    const factor = logUniform(2, MAX_FACTOR, random);
    const isClear = factor >= CLEAR_FACTORS[kind];
    const lifts = minority.map((node) => this.#impair(node, kind, factor));
    // Small values would neither use up the reserve of a full disk, nor show that a link is slow.
    if (kind === 'full' || kind === 'link') this.#writeBytes = LARGE_VALUE_BYTES;
    await this.#waitOutGrace();
    const atFault = (kind === 'link' ? factor >= SATURATED_LINK_FACTOR : isClear) ? minority : [];
    const complains = kind === 'link' ? isUnready : isUnhealthy;
    const afterGrace = atFault.map(complains);
    // Each factor is also about the milliseconds that it adds to a step.
    await this.#expectFastCalls(isClear ? 0 : factor);
    for (const [at, node] of atFault.entries())
      this.#expectComplaint(node, afterGrace[at]! && complains(node));
    for (const lift of lifts) lift();
  }

  /** Returns a function that lifts the fault. */
  #impair(node: SimNode, kind: MinorityKind, factor: number): () => void {
    const { disk } = node;
    const who = `${node === this.#world.leader() ? 'leader' : 'node'} ${node.id}`;
    switch (kind) {
      case 'disk':
        this.#account.note(`the disk of ${who} is ${factor} times slower`);
        disk.slowness = factor;
        return () => {
          disk.slowness = 1;
        };
      case 'node':
        this.#account.note(`${who} is ${factor} times slower`);
        return node.process!.throttle(factor);
      case 'link':
        // The largest value then takes `factor` milliseconds.
        return this.#limitLinks(node.id, who, Math.round((1_000 * LARGE_VALUE_BYTES) / factor));
      case 'full': {
        this.#account.note(`another program fills the disk of ${who}`);
        disk.memory.takeSpace();
        const filling = this.#world.ports.timers.every(WRITE_EVERY_MS, () => disk.memory.takeSpace());
        return () => {
          filling.cancel();
          disk.memory.makeSpace();
        };
      }
    }
  }

  #limitLinks(id: NodeId, who: string, bytesPerSecond: number): () => void {
    const world = this.#world;
    this.#account.note(`the links of ${who} carry ${bytesPerSecond} bytes a second`);
    for (const other of world.nodes.keys()) {
      if (other === id) continue;
      world.setLink(id, other, { bytesPerSecond });
      world.setLink(other, id, { bytesPerSecond });
    }
    return () => world.heal();
  }

  /** A client that is idle meanwhile has learned nothing from its own calls. */
  async #waitOutGrace(): Promise<void> {
    const world = this.#world;
    const endMs = world.nowMs + GRACE_MS;
    const isBusy = this.#random.chance(0.5);
    this.#account.note(`the client is ${isBusy ? 'busy' : 'idle'} for ${GRACE_MS} ms`);
    const callOn = async (): Promise<void> => {
      while (isBusy && world.nowMs < endMs) {
        await this.#caller.expect('a read', ({ store }) => store.get('steady'));
        await world.sleep(WRITE_EVERY_MS);
      }
    };
    void callOn();
    await world.sleep(GRACE_MS);
  }

  async #expectFastCalls(toleratedDelayMs: number): Promise<void> {
    for (const [kind, call] of this.#random.shuffled(this.#calls)) {
      const problem = this.#bound.judge(kind, await this.#caller.expect(kind, call), toleratedDelayMs);
      if (problem !== undefined) this.#account.report('latency', problem, { call: kind });
      this.#count(toleratedDelayMs > 0 ? 'calls beside a mild fault' : 'calls beside a clear fault');
    }
  }

  #expectComplaint({ id }: SimNode, hasComplained: boolean): void {
    if (!hasComplained) this.#account.report('health', `node ${id} calls itself healthy`);
    this.#count('nodes that said so');
  }

  /** No node would lead better than the present leader. */
  async #slowAllDisks(): Promise<void> {
    const voters = await this.#voters();
    const { raft } = partsOf(voters[0]).replication;
    const { term } = raft;
    const factor = logUniform(...ALL_DISKS_FACTORS, this.#random);
    const lifts = voters.map((node) => this.#impair(node, 'disk', factor));
    await this.#waitOutGrace();
    if (raft.role !== 'leader' || raft.term !== term)
      this.#account.report('steady leader', `node ${voters[0].id} has lost the leadership of term ${term}`);
    for (const lift of lifts) lift();
  }

  /** A follower that needs a snapshot returns behind slow links. */
  async #sendSnapshot(): Promise<void> {
    const world = this.#world;
    const node = (await this.#voters())[1]!;
    const neededIndex = await this.#leaveBehind(node);
    let dataBytes = 0;
    await this.#caller.expect('snapshot', async ({ store }) => {
      dataBytes = 0;
      for await (const chunk of (await store.snapshot()).chunks) dataBytes += chunk.length;
    });
    const transferMs = logUniform(...TRANSFER_MS, this.#random);
    this.#account.note(`node ${node.id} needs a snapshot of ${dataBytes} bytes`);
    const lift = this.#limitLinks(node.id, `node ${node.id}`, Math.round((1_000 * dataBytes) / transferMs));
    const maxBytes = MAX_SNAPSHOT_COPIES * dataBytes + world.config.raft.snapshotChunkBytes;
    let sentBytes = 0;
    this.#hazards.checks.onFrame = (payload) => {
      const message = payload[0] === FRAME_RAFT ? decodeMessage(payload.subarray(1)) : undefined;
      if (message?.type !== 'snapshotChunkRequest' || message.to !== node.id) return;
      sentBytes += message.data.length;
      if (sentBytes > maxBytes) this.#account.report('snapshot', `chunks of ${sentBytes} bytes are sent`);
    };
    await world.startNode(node.id);
    const withinMs = GRACE_MS + MAX_SNAPSHOT_COPIES * transferMs;
    const hasArrived = (): boolean => partsOf(node).replication.applier.appliedIndex >= neededIndex;
    const arrival = waitUntil(world, hasArrived, withinMs);
    await Promise.race([arrival, world.sleep(GRACE_MS)]);
    if (!hasArrived()) {
      this.#expectComplaint(node, isUnready(node));
      await this.#expectFastCalls(0);
    }
    if (!(await arrival)) this.#account.report('snapshot', `no snapshot has arrived in ${withinMs} ms`);
    if (sentBytes === 0) throw new Error(`node ${node.id} has caught up without a snapshot`);
    this.#hazards.checks.onFrame = undefined;
    lift();
  }

  /** Stops a node, and writes until no log has its next entry. Returns the index of that entry. */
  async #leaveBehind(node: SimNode): Promise<number> {
    const world = this.#world;
    const neededIndex = partsOf(node).storage.log.lastIndex() + 1;
    world.crash(node.id, 'process');
    const isTruncated = (): boolean =>
      world.running().every((other) => partsOf(other).storage.log.firstIndex() > neededIndex + 1);
    for (let i = 0; i < MIN_MISSED_VALUES || (i < MAX_MISSED_VALUES && !isTruncated()); i++) {
      const value = this.#random.bytes(MISSED_VALUE_BYTES);
      await this.#caller.expect('put', ({ store }) => store.put(`missed/${i}`, value));
      await world.sleep(WRITE_EVERY_MS / 2);
    }
    await world.until(isTruncated, 'the truncation of the logs');
    return neededIndex;
  }

  /** Returns the leader, and then the other voters in a random order. */
  async #voters(): Promise<[SimNode, ...SimNode[]]> {
    const leader = await this.#world.untilLeader();
    const followers = leader.configuration!.voters.filter((id) => id !== leader.id);
    return [leader, ...this.#random.shuffled(followers).map((id) => this.#world.node(id))];
  }

  async #expectAllWell(): Promise<void> {
    const voters = await this.#voters();
    const index = Math.max(...voters.map((node) => partsOf(node).replication.raft.commitIndex));
    const isWell = (node: SimNode): boolean =>
      node.isUp && partsOf(node).replication.applier.appliedIndex >= index && !isUnhealthy(node);
    if (!(await waitUntil(this.#world, () => voters.every(isWell))))
      this.#account.report('liveness', 'not every voter becomes healthy and catches up');
  }

  #count(what: string): void {
    this.#counts[what] = (this.#counts[what] ?? 0) + 1;
  }
}

function isUnhealthy(node: SimNode): boolean {
  return node.node?.service.status().health !== 'ok';
}

/** A node behind slow links may hear no leader, and then says that instead, as one does that is cut off. */
function isUnready(node: SimNode): boolean {
  return isUnhealthy(node) || node.node?.service.status().leader === 0;
}
