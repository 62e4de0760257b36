/**
 * The last part of the liveness phase: a minority of the voters fails for good, and the others must serve
 * every kind of call (load/every_call.ts) within a bound.
 *
 * The minority usually includes the leader. The majority may lose power, and its disks may hold only twice
 * the data while one of its members needs a snapshot.
 *
 * Only `upgrade finish` may instead name an absent member, while the newest feature level is not active. A
 * run with `--kinds` or with settings of its own has no outage.
 *
 * Invariants:
 * - The outage begins after the history has been checked, so it changes nothing earlier in a run.
 * - The invariant checks stay on. No operator restarts or repairs a node.
 */

import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { World } from '../../../../src/sim/world.ts';
import { EVERY_CALL } from '../load/every_call.ts';
import { OrderedWrites } from '../load/ordered_writes.ts';
import type { Login } from '../load/permissions_load.ts';
import { runBurst } from './burst.ts';
import { Account, Caller } from './caller.ts';
import type { IrritationKind, SlowdownKind } from './fault_plan.ts';
import { type Hazards, partsOf, waitUntil } from './hazards.ts';
import { Irritations } from './irritations.ts';
import { Slowdown } from './slowdown.ts';

/** Tight disks get 4 MiB of data first, so that the data outweighs a node's fixed working space. */
const FILLER_VALUES = 64;
const FILLER_VALUE_BYTES = 64 * 1024;
/** A shorter run would spend most of its time on that data. */
const MIN_OPS_FOR_FILLER = 400;
/** The filler values that a lagging member misses: more than any run retains of its log. */
const MISSED_VALUES = 24;
const LOG_TRUNCATION_MS = 10_000;
/** What a node needs besides two copies: its reserve, its log, and the margin of an install. */
const WORKING_BYTES = 1280 * 1024;
const OPERATOR_POLL_MS = 5_000;
const ORDERED_GAP_MS = 500;

const FAILURES = {
  hung: (_world, { disk }) => disk.setStuck(true),
  full: (_world, { disk }) => {
    disk.memory.capacityBytes = 0;
  },
  down: (world, { id }) => world.crash(id),
  paused: (world, { id }) => world.pause(id),
  'cut off': (world, { id }) => world.partition([id], [...world.nodes.keys()]),
} satisfies Record<string, (world: World, node: SimNode) => void>;
/** A node that still answers is harder to do without, so it is drawn more often. */
const FAILURE_DRAWS = ['hung', 'hung', 'hung', 'full', 'full', 'down', 'down', 'paused', 'cut off'] as const;

export class Outage {
  /** The checked work of the slowdown, by kind. */
  readonly slowdowns: Record<string, number> = {};
  /** The number of irritations, by kind. */
  readonly irritations: Record<string, number> = {};
  readonly #orderCounts: Record<string, number>;
  readonly #hazards: Hazards;
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #login: Login | undefined;
  readonly #account: Account;
  readonly #caller: Caller;

  /**
   * Ends the workload's clients. REQUIRES: `hazards.end` has resolved.
   * @param orderCounts Receives the number of puts whose order was checked, by channel.
   */
  constructor(hazards: Hazards, login: Login | undefined, orderCounts: Record<string, number>) {
    this.#orderCounts = orderCounts;
    const { world } = hazards;
    this.#hazards = hazards;
    this.#world = world;
    this.#random = world.random.fork('outage');
    for (const client of world.clients) if (client.process.alive) client.crash();
    const reads = this.#random.pick(['leader', 'spread', 'nearest'] as const);
    this.#login = login;
    this.#account = new Account(hazards, 'outage');
    this.#caller = new Caller(this.#account, 'survivor', reads, login);
  }

  /**
   * Reports a 'liveness' violation that names the first call that does not succeed.
   * @param ops The number of calls in the run's workload.
   * @param slowdown What is slow before the outage, if the cluster can spare a voter (slowdown.ts).
   * @param irritations What happens to the cluster before that (irritations.ts).
   * @param hasBurst Whether a bulk load first fills small disks (burst.ts).
   */
  async run(
    ops: number,
    slowdown: SlowdownKind,
    irritations: readonly IrritationKind[],
    hasBurst: boolean,
  ): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    const { budget } = this.#hazards;
    // Undetected damage is a failed disk too, and may prevent a restart.
    const damaged = world.running().filter(({ id }) => budget.isDamaged(id));
    for (const node of damaged) this.#fail(node, 'down');
    await this.#restoreSettings();
    await this.#caller.expect('clearing alarms', async ({ store }) => {
      for (const type of ['nospace', 'corrupt'] as const)
        await store.maintenance.changeAlarm('clear', { type, member: 0 });
    });

    const ids = (await world.untilLeader()).configuration!.voters;
    const areAllUp = ids.every((id) => world.nodes.get(id)?.isUp);
    const canSpareVoter = ids.length >= 3 && areAllUp;
    if (hasBurst && areAllUp && ops >= MIN_OPS_FOR_FILLER) {
      await runBurst(this.#hazards, this.#login);
      await this.#restoreSettings();
    }
    if (irritations.length > 0 && canSpareVoter) {
      await new Irritations(this.#hazards, this.#login).run(irritations, this.irritations, this.#orderCounts);
      await this.#restoreSettings();
    }
    const { report } = this.#hazards.checks;
    void new OrderedWrites(world, 'ordered-late', this.#login, report, this.#orderCounts).run(ORDERED_GAP_MS);
    if (slowdown !== 'none' && canSpareVoter)
      await new Slowdown(this.#hazards, this.#login, this.slowdowns).run(slowdown);

    const leader = await world.untilLeader();
    const { voters } = leader.configuration!;
    const followers = random.shuffled(world.running().filter((n) => n !== leader && voters.includes(n.id)));
    const order = random.chance(0.7) ? [...followers, leader] : [leader, ...followers];
    const majority = order.slice(0, Math.floor(voters.length / 2) + 1);
    const minority = order.slice(majority.length);
    if (random.chance(0.2) && ops >= MIN_OPS_FOR_FILLER) {
      await this.#tightenDisks(minority.length > 0 ? followers[0] : undefined);
      world.ports.timers.every(OPERATOR_POLL_MS, () => this.#makeRoomForTwoCopies(majority));
    }
    for (const node of minority) this.#fail(node, random.pick(FAILURE_DRAWS));
    await this.#restart(random.chance(0.5) ? majority : majority.filter(({ isUp }) => !isUp));

    for (const [kind, call] of random.shuffled(Object.entries(EVERY_CALL)))
      await this.#caller.expect(kind, call);
    if (minority.length > 0 && random.chance(0.2)) await this.#replace(minority[0]!);
  }

  /** Lowered limits refuse some calls by design, and a long election timeout delays all. */
  #restoreSettings(): Promise<void> {
    const world = this.#world;
    const reconfigured = world.running().filter(({ config }) => config !== world.config);
    for (const node of reconfigured) node.config = world.config;
    return this.#restart(reconfigured);
  }

  #fail(node: SimNode, failure: keyof typeof FAILURES): void {
    this.#account.note(`${node === this.#world.leader() ? 'leader' : 'node'} ${node.id} is ${failure}`);
    FAILURES[failure](this.#world, node);
  }

  async #restart(nodes: readonly SimNode[]): Promise<void> {
    if (nodes.length === 0) return;
    this.#account.note(`node ${nodes.map(({ id }) => id).join(' and ')} restarted`);
    for (const { id } of nodes) this.#world.crash(id);
    await Promise.all(nodes.map(({ id }) => this.#world.startNode(id)));
  }

  /** Limits every disk to twice the data. `lagging` is down for the last writes, and stays down. */
  async #tightenDisks(lagging: SimNode | undefined): Promise<void> {
    const world = this.#world;
    const value = this.#random.bytes(FILLER_VALUE_BYTES);
    let neededIndex = 0;
    for (let left = FILLER_VALUES; left > 0; left--) {
      if (left === MISSED_VALUES && lagging !== undefined) {
        neededIndex = partsOf(lagging).storage.log.lastIndex() + 1;
        world.crash(lagging.id);
      }
      await this.#caller.expect('put', ({ store }) => store.put(`filler/${left}`, value));
    }
    const storages = world.running().map((node) => partsOf(node).storage);
    const isTruncated = (): boolean => storages.every(({ log }) => log.firstIndex() > neededIndex);
    if ((await waitUntil(world, isTruncated, LOG_TRUNCATION_MS)) && lagging !== undefined)
      this.#account.note(`node ${lagging.id} needs a snapshot`);
    const treeBytes = storages.map(({ engine }) => engine.stats().tree.sizeBytes);
    const diskBytes = 2 * Math.max(FILLER_VALUES * FILLER_VALUE_BYTES, ...treeBytes);
    for (const { disk } of world.nodes.values()) disk.memory.capacityBytes = diskBytes;
    this.#account.note(`disks hold ${diskBytes} bytes`);
  }

  /**
   * A member that needs a snapshot keeps its own copy while too few others are intact. If its disk cannot
   * hold both, it asks an operator for space, which is a stated limit (docs/internals/testing.md).
   */
  #makeRoomForTwoCopies(majority: readonly SimNode[]): void {
    const running = majority.filter(({ isUp }) => isUp);
    const treeBytesOf = (node: SimNode): number => partsOf(node).storage.engine.stats().tree.sizeBytes;
    const dataBytes = Math.max(...running.map(treeBytesOf));
    for (const node of running) {
      const { memory } = node.disk;
      const fitsBoth = treeBytesOf(node) + dataBytes + WORKING_BYTES <= memory.capacityBytes;
      if (fitsBoth || !partsOf(node).replication.snapshots.installer.space.lacksCopies) continue;
      this.#account.note(`node ${node.id} gets space for a second copy`);
      memory.makeSpace();
    }
  }

  async #replace({ id }: SimNode): Promise<void> {
    await this.#caller.expect('removing the failed member', async ({ admin }) => {
      if ((await admin.members()).members.some((member) => member.id === id)) await admin.memberRemove(id);
    });
    let added: number | undefined;
    await this.#caller.expect('promoting a new member', async ({ admin }) => {
      added ??= await this.#world.addMember('spare');
      if (!this.#world.leader()?.configuration?.voters.includes(added)) await admin.memberPromote(added);
    });
  }
}
