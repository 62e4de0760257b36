/**
 * Executes a fault plan in a simulated world.
 *
 * Invariants:
 * - Every step ends after its duration or on `endAll`. Only its effects on data remain.
 * - Overlapping steps combine, and disk damage stays within the budget.
 * - A step that does not apply when it is due is skipped, with the reason in the trace.
 */

import { asError, KvError, messageOf } from '../../../../src/foundation/errors.ts';
import type { NodeId } from '../../../../src/raft/types.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { World } from '../../../../src/sim/world.ts';
import { BusNetwork } from '../machines/bus_network.ts';
import type { DamageBudget } from './damage_budget.ts';
import {
  copyDirectory,
  type DamageStep,
  damageDisk,
  emptyDirectory,
  readEpochs,
  shortenLog,
} from './disk_damage.ts';
import { describeStep, type FaultPlan, type FaultStep, type NodeTarget } from './fault_plan.ts';
import type { Keeper } from './keeper.ts';
import {
  BrokerFaults,
  beginLeaderChurn,
  ClientFaults,
  type ClientStep,
  type LinkEffect,
  LinkEffects,
  type LinkStep,
  linkEffectOf,
} from './network_faults.ts';

/** `addMember` steps are skipped once the cluster has this many members. */
const MAX_MEMBERS = 7;
const CHANGE_TIMEOUT_MS = 3_000;
const TIGHT_DISK_MS = 50;
const NO_BROKER = 'nodes reach each other without a broker';

/** Ends a step's fault. Undefined for an instantaneous step. */
type Undo = (() => void) | undefined;

export class Faults {
  readonly #world: World;
  readonly #budget: DamageBudget;
  readonly #keeper: Keeper;
  readonly #links: LinkEffects;
  readonly #restarts: Restarts;
  /** The function that ends each active step, by step id. */
  readonly #active = new Map<number, () => void>();
  readonly #clients: ClientFaults;
  readonly #broker: BrokerFaults | undefined;
  /** Pending power cuts that trigger at a given disk operation. */
  readonly #powerCuts = new Map<NodeId, () => void>();
  /** Pending power cuts that trigger after `left` more votes or append acknowledgements. */
  readonly #ackPowerCuts = new Map<NodeId, { type: 'vote' | 'holds'; left: number; strike: () => void }>();
  /** The number of executed steps of each kind. */
  readonly counts: Record<string, number> = {};
  /** True once a clock has jumped or drifted, so leases may expire early or late. */
  clocksMoved = false;
  #ended = false;

  constructor(world: World, budget: DamageBudget, keeper: Keeper) {
    this.#world = world;
    this.#budget = budget;
    this.#keeper = keeper;
    this.#clients = new ClientFaults(world);
    this.#broker = world.network instanceof BusNetwork ? new BrokerFaults(world.network.broker) : undefined;
    this.#restarts = new Restarts(world, budget, keeper);
    this.#links = new LinkEffects(world);
  }

  /** Schedules the plan's steps, relative to now. */
  start(plan: FaultPlan): void {
    for (const step of plan.steps) {
      this.#world.ports.timers.after(step.atMs, () => {
        if (!this.#ended)
          this.#begin(step).catch((error: unknown) => this.#world.scheduler.fail(asError(error)));
      });
    }
  }

  /** Ends all active steps and prevents new ones from starting. */
  endAll(): void {
    this.#ended = true;
    this.#restarts.ended = true;
    for (const end of [...this.#active.values()]) end();
    this.#links.endAll();
    for (const { disk } of this.#world.nodes.values()) disk.memory.disarm();
  }

  /** Called when a node grants a vote or acknowledges entries. */
  promised(from: NodeId, type: 'vote' | 'holds'): void {
    const cut = this.#ackPowerCuts.get(from);
    if (cut?.type === type && cut.left > 0) cut.left--;
  }

  /** Crashes the nodes whose power cut has triggered. Call between events. */
  afterEvent(): void {
    for (const cut of this.#ackPowerCuts.values()) if (cut.left === 0) cut.strike();
    if (this.#powerCuts.size === 0) return;
    for (const [id, strike] of [...this.#powerCuts]) {
      if (this.#world.node(id).disk.memory.down) strike();
    }
  }

  async #begin(step: FaultStep): Promise<void> {
    const undo = await this.#inject(step);
    if (undo === false) return;
    this.counts[step.kind] = (this.counts[step.kind] ?? 0) + 1;
    if (undo === undefined) return;
    const end = (): void => {
      if (!this.#active.delete(step.id)) return;
      this.#world.trace.add('fault', 'faults', 'end', step.id, undefined, 0, `end of ${step.kind}`);
      undo();
    };
    this.#active.set(step.id, end);
    // `endAll` may have been called during the await above.
    if (this.#ended) end();
    else this.#world.ports.timers.after(step.durationMs, end);
  }

  #traceStep(step: FaultStep, lane: string, what = describeStep(step)): void {
    this.#world.trace.add('fault', lane, step.kind, step.id, undefined, 0, what);
  }

  /** Records in the trace why a step was skipped. */
  #skip(step: FaultStep, why: string): false {
    this.#world.trace.add('note', 'faults', 'void', step.id, undefined, 0, `no ${step.kind}: ${why}`);
    return false;
  }

  async #inject(step: FaultStep): Promise<Undo | false> {
    switch (step.kind) {
      case 'crashAll':
        return this.#crashAll(step);
      case 'partition':
        return this.#partition(step);
      case 'leaderChurn':
        this.#traceStep(step, 'faults');
        return beginLeaderChurn(this.#world, this.#links, step);
      case 'addMember':
      case 'moveLeader':
        return this.#changeCluster(step);
      case 'brokerRestart':
        if (this.#broker === undefined) return this.#skip(step, NO_BROKER);
        this.#traceStep(step, 'faults');
        return this.#broker.beginRestart();
      default:
        break;
    }
    const node = this.#resolve(step.node);
    if (node === undefined) return this.#skip(step, `there is no node ${step.node}`);
    switch (step.kind) {
      case 'oneWay':
      case 'bridge':
      case 'cutLink':
      case 'drop':
      case 'duplicate':
      case 'reorder':
      case 'delay':
      case 'hold':
        return this.#linkFault(step, node);
      case 'brokerCut':
      case 'brokerSlow':
      case 'brokerReset':
        if (this.#broker === undefined) return this.#skip(step, NO_BROKER);
        this.#traceStep(step, node.lane);
        return this.#broker.beginAccess(step, node.lane);
      case 'clientSilence':
      case 'clientReset':
      case 'clientRefused':
      case 'clientDelay':
        return this.#clientFault(step, node);
      case 'bitRot':
      case 'misdirectedWrite':
      case 'truncation':
      case 'lostFile':
      case 'lostTree':
      case 'lostLogEnd':
      case 'emptyDisk':
      case 'oldCopy':
      case 'newSettings':
      case 'stop': {
        const outcome = await this.#restarts.begin(step, node);
        if (step.kind === 'bitRot' && step.hashAfterMs !== undefined)
          this.#hashLater(step, step.durationMs + step.hashAfterMs);
        return typeof outcome === 'string' ? this.#skip(step, outcome) : outcome;
      }
      case 'removeMember':
        return this.#remove(step, node);
      default:
        return this.#machineFault(step, node);
    }
  }

  #hashLater(step: FaultStep, delayMs: number): void {
    const world = this.#world;
    world.ports.timers.after(delayMs, () => {
      if (!this.#ended) void this.#attempt(step, async () => void (await world.admin().maintenance.hash()));
    });
  }

  #resolve(target: NodeTarget): SimNode | undefined {
    const world = this.#world;
    if (target === 'leader') return world.leader();
    if (target === 'follower') {
      const leader = world.leader();
      return world.running().find((node) => node !== leader);
    }
    const node = world.nodes.get(target);
    return node === undefined || this.#keeper.isGone(node.id) ? undefined : node;
  }

  #beginLinkEffect(step: FaultStep, effect: LinkEffect): Undo {
    this.#links.begin(step.id, effect);
    return () => this.#links.end(step.id);
  }

  #partition(step: Extract<FaultStep, { kind: 'partition' }>): Undo | false {
    const minority = new Set<NodeId>();
    for (const target of step.minority) {
      const node = this.#resolve(target);
      if (node !== undefined) minority.add(node.id);
    }
    if (minority.size === 0) return this.#skip(step, 'no node to isolate');
    this.#traceStep(step, 'faults', `partition: ${[...minority].join(', ')} apart from the others`);
    return this.#beginLinkEffect(step, (from, to) =>
      minority.has(from) === minority.has(to) ? undefined : { blocked: true },
    );
  }

  #linkFault(step: LinkStep, node: SimNode): Undo | false {
    const nodes = [...this.#world.nodes.keys()].sort((a, b) => a - b);
    const to = step.kind === 'cutLink' ? this.#resolve(step.to)?.id : undefined;
    const effect = linkEffectOf(step, node.id, to, nodes);
    if (typeof effect === 'string') return this.#skip(step, effect);
    this.#traceStep(step, node.lane);
    return this.#beginLinkEffect(step, effect);
  }

  #clientFault(step: ClientStep, node: SimNode): Undo {
    this.#traceStep(step, node.lane);
    if (step.kind !== 'clientReset') return this.#clients.begin(step, node.id);
    for (const { name } of this.#world.clients) this.#world.resetClient(name, node.id);
    return undefined;
  }

  #machineFault(
    step: Exclude<Extract<FaultStep, { node: NodeTarget }>, RestartStep>,
    node: SimNode,
  ): Undo | false {
    const world = this.#world;
    const { id, lane } = node;
    const { memory } = node.disk;
    switch (step.kind) {
      case 'crash':
        this.#traceStep(step, lane);
        return this.#keepDown(node, () => world.crash(id, step.loss));
      case 'powerCutAt':
        this.#traceStep(step, lane);
        this.#keeper.expectDiskTrouble(id);
        memory.crashAt(step.operations);
        return this.#powerCut(step, node);
      case 'powerCutAfter':
        this.#traceStep(step, lane);
        return this.#ackPowerCut(step, node);
      case 'pause': {
        const { process } = node;
        if (process === undefined || process.paused) return this.#skip(step, `${lane} does not run`);
        this.#traceStep(step, lane);
        world.pause(id);
        return () => {
          // Do not resume a newer process if the node has restarted in the meantime.
          if (node.process === process) world.resume(id);
        };
      }
      case 'clockJump':
        this.#traceStep(step, lane);
        this.clocksMoved = true;
        world.setClock(id, { offsetMs: step.offsetMs });
        return () => world.setClock(id, { offsetMs: 0 });
      case 'clockDrift':
        this.#traceStep(step, lane);
        this.clocksMoved = true;
        world.setClock(id, { rate: step.rate });
        return () => world.setClock(id, { rate: 1 });
      case 'writeError':
      case 'syncError':
        this.#traceStep(step, lane);
        this.#keeper.expectDiskTrouble(id, step.loss);
        if (step.kind === 'writeError') memory.failWrite(step.nth);
        else memory.failSync(step.nth);
        return () => memory.disarm();
      case 'readError': {
        // Unreadable data counts as damage until it is read again or fetched from a peer.
        const refusal = this.#restarts.refusal(id);
        if (refusal !== undefined) return this.#skip(step, refusal);
        this.#traceStep(step, lane);
        this.#budget.damage(id);
        this.#keeper.expectDiskTrouble(id, step.loss);
        memory.failRead(step.nth);
        return () => memory.disarm();
      }
      case 'noSpace':
        this.#traceStep(step, lane);
        this.#keeper.expectDiskTrouble(id);
        if (step.treeShare !== undefined) return this.#keepTight(node, step.freeBytes, step.treeShare);
        memory.capacityBytes = memory.usedBytes() + step.freeBytes;
        return () => memory.makeSpace();
      case 'spaceTaken':
        this.#traceStep(step, lane);
        if (step.operations === 0) memory.takeSpace(step.leftBytes);
        else memory.takeSpaceAt(step.operations, step.leftBytes);
        memory.copyOnWrite = step.copyOnWrite;
        world.ports.timers.after(step.durationMs / 2, () => memory.freeSpace(step.backBytes));
        return () => {
          memory.makeSpace();
          memory.copyOnWrite = false;
        };
      case 'shortWrites':
        this.#traceStep(step, lane);
        memory.shortWriteBytes = step.bytes;
        return () => {
          memory.shortWriteBytes = Number.POSITIVE_INFINITY;
        };
      case 'slowDisk': {
        this.#traceStep(step, lane);
        const { delayMs } = step;
        return node.disk.overrideSpeed({
          readMs: delayMs,
          writeMs: delayMs,
          syncMs: delayMs,
          nameMs: delayMs,
        });
      }
      case 'stuckDisk':
        this.#traceStep(step, lane);
        node.disk.setStuck(true);
        return () => node.disk.setStuck(false);
      default:
        throw new Error(`no such fault: ${step.kind}`);
    }
  }

  /** Keeps the free space level, also when the node cuts its log. Only an install keeps what it frees. */
  #keepTight(node: SimNode, freeBytes: number, treeShare: number): Undo {
    const { memory } = node.disk;
    const timer = this.#world.ports.timers.every(TIGHT_DISK_MS, () => {
      const replicator = node.node?.parts.replication;
      if (replicator === undefined || replicator.snapshots.installing || replicator.engine.isDiscarded)
        return;
      const trees = this.#world
        .running()
        .map((one) => one.node?.parts.storage.engine.stats().tree.sizeBytes ?? 0);
      memory.capacityBytes = memory.usedBytes() + freeBytes + Math.floor(treeShare * Math.max(0, ...trees));
    });
    return () => {
      timer.cancel();
      memory.makeSpace();
    };
  }

  /** Runs `act` and keeps the node down until the step ends. */
  #keepDown(node: SimNode, act: () => void): Undo {
    this.#keeper.hold(node.id);
    act();
    return () => this.#keeper.release(node.id);
  }

  #crashAll(step: Extract<FaultStep, { kind: 'crashAll' }>): Undo {
    this.#traceStep(step, 'faults');
    const nodes = [...this.#world.nodes.values()].filter(({ id }) => !this.#keeper.isGone(id));
    const undos = nodes.map((node) => this.#keepDown(node, () => this.#world.crash(node.id, step.loss)));
    return () => {
      for (const undo of undos) undo?.();
    };
  }

  /** Crashes the node when its disk reaches the chosen operation, until the step ends. */
  #powerCut(step: Extract<FaultStep, { kind: 'powerCutAt' }>, node: SimNode): Undo {
    const { id } = node;
    let undo: Undo;
    this.#powerCuts.set(id, () => {
      this.#powerCuts.delete(id);
      undo = this.#keepDown(node, () => this.#world.crash(id, step.loss));
    });
    return () => {
      this.#powerCuts.delete(id);
      if (!node.disk.memory.down) node.disk.memory.disarm();
      undo?.();
    };
  }

  /** Crashes the node after its nth vote or acknowledgement, until the step ends. */
  #ackPowerCut(step: Extract<FaultStep, { kind: 'powerCutAfter' }>, node: SimNode): Undo {
    const { id } = node;
    let undo: Undo;
    const strike = (): void => {
      this.#ackPowerCuts.delete(id);
      undo = this.#keepDown(node, () => this.#world.crash(id, step.loss));
    };
    const cut = { type: step.promise, left: step.nth, strike };
    this.#ackPowerCuts.set(id, cut);
    return () => {
      if (this.#ackPowerCuts.get(id) === cut) this.#ackPowerCuts.delete(id);
      undo?.();
    };
  }

  #members(): { voters: number; members: number } {
    const status = this.#world.leader()?.node?.parts.replication.raft.status();
    const { voters, members } = status?.configuration ?? { voters: [], members: [] };
    return { voters: voters.length, members: members.length };
  }

  async #changeCluster(step: Extract<FaultStep, { kind: 'addMember' | 'moveLeader' }>): Promise<false> {
    const leader = this.#world.leader();
    const { members } = this.#members();
    if (leader === undefined || members === 0) return this.#skip(step, 'there is no leader');
    if (step.kind === 'addMember' && members >= MAX_MEMBERS)
      return this.#skip(step, 'the cluster is large enough');
    this.#traceStep(step, leader.lane);
    this.counts[step.kind] = (this.counts[step.kind] ?? 0) + 1;
    await this.#attempt(step, async () => {
      if (step.kind === 'moveLeader') await this.#world.admin().moveLeader();
      else await this.#world.addMember(this.#needsSpare() ? 'spare' : 'voter');
    });
    this.#links.refresh();
    return false;
  }

  /** Returns true if automatic replacement is enabled and there is no spare learner. */
  #needsSpare(): boolean {
    const configuration = this.#world.leader()?.configuration;
    return this.#world.config.membership.replaceAfterMs > 0 && configuration?.learners.length === 0;
  }

  async #remove(step: FaultStep, node: SimNode): Promise<false> {
    const { id } = node;
    const { voters } = this.#members();
    // Keep at least three voters, so that the cluster still tolerates a damaged node.
    if (voters <= 3) return this.#skip(step, `the cluster has ${voters} voters`);
    if (this.#budget.damaged.size > 0) return this.#skip(step, 'a node is damaged');
    this.#traceStep(step, node.lane);
    this.counts[step.kind] = (this.counts[step.kind] ?? 0) + 1;
    await this.#attempt(step, async () => {
      await this.#world.removeMember(id);
      this.#keeper.retire(id);
    });
    return false;
  }

  /** Tries a cluster change with a timeout. Concurrent faults may make it fail or hang. */
  async #attempt(step: FaultStep, change: () => Promise<void>): Promise<void> {
    const failed = (error: unknown): void => {
      const why = messageOf(error);
      this.#world.trace.add('note', 'faults', 'failed', step.id, undefined, 0, `${step.kind} failed: ${why}`);
    };
    await Promise.race([change().catch(failed), this.#world.sleep(CHANGE_TIMEOUT_MS)]);
  }
}

type RestartStep =
  DamageStep | Extract<FaultStep, { kind: 'stop' | 'lostLogEnd' | 'emptyDisk' | 'oldCopy' | 'newSettings' }>;

/** A function that lets the node restart, or the reason why the step was skipped. */
type Outcome = (() => void) | string;

/**
 * Faults that restart a node with changed state: a corrupt, truncated or empty disk, an old copy of the disk,
 * or different settings. Also covers a clean stop.
 *
 * Invariants:
 * - A disk is modified only while its node is down.
 * - Synced data is destroyed only within the damage budget.
 */
class Restarts {
  readonly #world: World;
  readonly #budget: DamageBudget;
  readonly #keeper: Keeper;
  /** True once all faults have ended. Steps that are still waiting then do no damage. */
  ended = false;

  constructor(world: World, budget: DamageBudget, keeper: Keeper) {
    this.#world = world;
    this.#budget = budget;
    this.#keeper = keeper;
  }

  async begin(step: RestartStep, node: SimNode): Promise<Outcome> {
    switch (step.kind) {
      case 'stop':
        if (!canStop(node)) return `${node.lane} does not run`;
        this.#traceStep(step, node);
        await this.#stop(step, node);
        break;
      case 'newSettings':
        if (node.isUp && !canStop(node)) return `${node.lane} cannot be stopped`;
        this.#traceStep(step, node);
        await this.#stop(step, node);
        this.#world.changeSettings(node.id, step.settings);
        break;
      case 'lostLogEnd':
        return this.#loseLogEnd(step, node);
      case 'emptyDisk':
        return this.#wipeDisk(step, node);
      case 'oldCopy':
        return this.#rollBackDisk(step, node);
      default:
        return this.#damage(step, node);
    }
    return () => this.#keeper.release(node.id);
  }

  /** Returns the reason why a node's disk may not be damaged now, or undefined if it may. */
  refusal(id: NodeId): string | undefined {
    return this.#budget.refusal(id, this.#quorums());
  }

  async #damage(step: DamageStep, node: SimNode): Promise<Outcome> {
    const { id } = node;
    const refusal = this.refusal(id);
    if (refusal !== undefined) return refusal;
    this.#budget.damage(id);
    this.#takeDown(node);
    const what = await damageDisk(node.disk.memory, node.path, step);
    this.#traceStep(step, node, what ?? 'nothing to damage');
    return () => this.#keeper.release(id);
  }

  /**
   * Crashes the node and holds it down. Drops unsynced data and disarms other disk faults, so that damage
   * applies to exactly the synced state.
   */
  #takeDown(node: SimNode): void {
    this.#keeper.hold(node.id);
    this.#world.crash(node.id, 'all');
    node.disk.memory.disarm();
  }

  async #wipeDisk(step: Extract<FaultStep, { kind: 'emptyDisk' }>, node: SimNode): Promise<Outcome> {
    const { id, lane, path } = node;
    if (!this.#world.isFounder(id))
      return `${lane} is not an initial member: a restart would join it as a new member`;
    const refusal = this.refusal(id);
    if (refusal !== undefined) return refusal;
    this.#budget.damage(id, 'forgotten');
    this.#takeDown(node);
    await emptyDirectory(node.disk.memory, path);
    this.#traceStep(step, node);
    return () => this.#keeper.release(id);
  }

  /**
   * Rolls a node's disk back to an old copy. The node restarts once after the copy is taken, and the rollback
   * happens only if every other voter knows of that new epoch. Otherwise peers could not detect that the copy
   * is stale (epoch_record.ts).
   */
  async #rollBackDisk(step: Extract<FaultStep, { kind: 'oldCopy' }>, node: SimNode): Promise<Outcome> {
    const { id, path } = node;
    const { memory } = node.disk;
    const copy = memory.fork({ instant: true });
    const before = await readEpochs(copy, path);
    if (before === undefined) return 'there is nothing to copy';
    const earlyRefusal = this.refusal(id);
    if (earlyRefusal !== undefined) return earlyRefusal;
    this.#world.crash(id, 'process');
    await this.#world.sleep(step.ageMs);
    const unaware = await this.#votersUnawareOf(id, before.own.number);
    // After the last wait, during which the node may have been replaced.
    if (this.ended || this.#keeper.isGone(id)) return `${node.lane} is gone, or all faults are over`;
    if (unaware.length > 0) return `node ${unaware.join(', ')} would take the copy for the newest state`;
    const refusal = this.refusal(id);
    if (refusal !== undefined) return refusal;
    this.#budget.damage(id, 'forgotten');
    this.#takeDown(node);
    await emptyDirectory(memory, path);
    await copyDirectory(copy, memory, path);
    this.#traceStep(step, node);
    return () => this.#keeper.release(id);
  }

  /** Returns the voters that know of no epoch of node `id` later than `epoch`. */
  async #votersUnawareOf(id: NodeId, epoch: number): Promise<NodeId[]> {
    const unaware: NodeId[] = [];
    for (const voter of new Set(this.#quorums().flat())) {
      const other = this.#world.nodes.get(voter);
      if (voter === id || other === undefined) continue;
      const epochs = await readEpochs(other.disk.memory, other.path);
      const known = epochs?.peers.find((peer) => peer.id === id);
      if (known === undefined || known.number <= epoch) unaware.push(voter);
    }
    return unaware;
  }

  async #loseLogEnd(step: Extract<FaultStep, { kind: 'lostLogEnd' }>, node: SimNode): Promise<Outcome> {
    const { id } = node;
    if (!canStop(node)) return `${node.lane} does not run`;
    const refusal = this.refusal(id);
    if (refusal !== undefined) return refusal;
    // Charge the budget before awaiting the stop, because another node may be stopping concurrently.
    const wasDamaged = this.#budget.isDamaged(id);
    const damageNumber = this.#budget.damage(id, 'shortened');
    if ((await this.#stop(step, node)) && !this.ended) {
      node.disk.memory.disarm();
      const what = await shortenLog(node.disk.memory, node.path, step);
      this.#traceStep(step, node, what ?? 'nothing to lose');
    } else if (!wasDamaged) this.#budget.restored(id, damageNumber);
    return () => this.#keeper.release(id);
  }

  /** Stops the node and holds it down until released. Returns true if it shut down cleanly. */
  async #stop(step: FaultStep, node: SimNode): Promise<boolean> {
    const { id, lives, lane } = node;
    this.#keeper.hold(id);
    if (!node.isUp) return false;
    let stopped = false;
    const stop = async (): Promise<void> => {
      try {
        await this.#world.stop(id);
        stopped = true;
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        const text = `did not stop cleanly: ${error.message}`;
        this.#world.trace.add('note', lane, error.code, 0, undefined, 0, text);
      }
    };
    // The stop never settles if the node crashes meanwhile. A node that has not stopped in time is killed.
    await Promise.race([stop(), this.#world.sleep(step.durationMs)]);
    const stoppedCleanly = stopped && node.state === 'down';
    if (node.lives === lives) this.#world.crash(id, 'process');
    return stoppedCleanly;
  }

  #traceStep(step: FaultStep, { lane }: SimNode, what?: string): void {
    const text = what === undefined ? describeStep(step) : `${step.kind}: ${what}`;
    this.#world.trace.add('fault', lane, step.kind, step.id, undefined, 0, text);
  }

  /** Returns the voter sets of every node's latest configuration, including nodes that are down. */
  #quorums(): NodeId[][] {
    const quorums: NodeId[][] = [];
    for (const { id, configuration } of this.#world.nodes.values()) {
      if (configuration === undefined || this.#keeper.isGone(id)) continue;
      quorums.push([...configuration.voters]);
      if (configuration.votersOutgoing.length > 0) quorums.push([...configuration.votersOutgoing]);
    }
    // If no node has run yet, all nodes are founding voters.
    return quorums.length > 0 ? quorums : [[...this.#world.nodes.keys()]];
  }
}

function canStop(node: SimNode): boolean {
  return node.isUp && !node.isPaused && !node.disk.stuck;
}
