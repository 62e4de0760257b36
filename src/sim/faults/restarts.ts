/**
 * Faults that restart a node with changed state: a corrupt, truncated or empty disk, an old copy of the disk,
 * or different settings. Also covers a clean stop.
 *
 * Invariants:
 * - A disk is modified only while its node is down.
 * - Synced data is destroyed only within the damage budget.
 */
import { KvError } from '../../foundation/errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { SimNode } from '../machines/sim_node.ts';
import type { World } from '../world.ts';
import type { DamageBudget } from './damage_budget.ts';
import { type DamageStep, damageDisk } from './disk_damage.ts';
import { copyDirectory, emptyDirectory, readEpochs, shortenLog } from './disk_loss.ts';
import { describeStep, type FaultStep } from './fault_plan.ts';
import type { Keeper } from './keeper.ts';

export type RestartStep =
  | DamageStep
  | Extract<FaultStep, { kind: 'stop' | 'lostLogEnd' | 'emptyDisk' | 'oldCopy' | 'newSettings' }>;

/** A function that lets the node restart, or the reason why the step was skipped. */
type Outcome = (() => void) | string;

export class Restarts {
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
    if (!this.#world.isFounder(id)) return `${lane} is no founder: its command would join anew`;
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
    if (this.ended || this.#keeper.isGone(id)) return `${node.lane} is gone, or all faults are over`;
    const unaware = await this.#votersUnawareOf(id, before.own.number);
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
        const text = `did not stop well: ${error.message}`;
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
