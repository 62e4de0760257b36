/**
 * A simulated operator: checks the data directories of stopped nodes, restarts them, and replaces nodes whose
 * disks are lost.
 *
 * Invariants:
 * - A node that a fault holds down stays down until the fault releases it.
 * - Every directory is checked before a node opens it.
 * - Damage, a failure or a refusal to start is a violation unless an injected fault explains it.
 * - A node that refuses to start because of damage is removed, and a new member joins with an empty disk.
 *   Reusing its id would lose its vote.
 */
import { asError, isError, KvError } from '../../../../src/foundation/errors.ts';
import type { NodeId } from '../../../../src/raft/types.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { World } from '../../../../src/sim/world.ts';
import type { LossRule } from '../../../../src/storage/disk/memory_disk.ts';
import type { Checks } from '../invariants/checks.ts';
import { describeDamages, findDamage } from '../invariants/directory_check.ts';
import type { DamageBudget } from './damage_budget.ts';

const POLL_MS = 40;
/** The range of the random delay before a failed node is restarted. */
const RESTART_MS: readonly [number, number] = [150, 900];
/**
 * With less free space than this, a node may fail to start: it may need space to recover from lost files or a
 * torn record.
 */
const MIN_FREE_BYTES_TO_START = 64 * 1024;
const SCRUB_MS = 1_500;
const CHANGE_RETRY_MS = 400;
const CHANGE_TRIES = 60;

export class Keeper {
  readonly #world: World;
  readonly #checks: Checks;
  readonly #budget: DamageBudget;
  /** How many faults hold a node down. */
  readonly #holds = new Map<NodeId, number>();
  /** The loss rule to apply to a node's unsynced data when the node fails. */
  readonly #lossRules = new Map<NodeId, LossRule>();
  /** The earliest restart time of each node. */
  readonly #restartAtMs = new Map<NodeId, number>();
  /** Nodes with injected I/O errors or a full disk, which are allowed to fail. */
  readonly #diskTrouble = new Set<NodeId>();
  /** Nodes whose last startup recovery failed because another program had filled the disk. */
  readonly #noSpaceAtStart = new Set<NodeId>();
  /** Nodes that never run again. */
  readonly #retired = new Set<NodeId>();
  /**
   * Nodes that have failed once with MEMBER_STATE_LOST. They get one more restart, as under a process
   * supervisor.
   */
  readonly #reportedStateLoss = new Set<NodeId>();
  readonly #opening = new Set<NodeId>();
  readonly #lastScrubMs = new Map<NodeId, number>();
  #replacing = 0;
  #closed = false;

  constructor(world: World, checks: Checks, budget: DamageBudget) {
    this.#world = world;
    this.#checks = checks;
    this.#budget = budget;
    checks.onOpened = (id, lost) => this.#onDamagedStart(id, lost);
  }

  /** True while a lost node is being replaced. */
  get replacing(): boolean {
    return this.#replacing > 0;
  }

  isGone(id: NodeId): boolean {
    return this.#retired.has(id);
  }

  /** Prevents the node from being restarted until a matching `release`. Holds nest. */
  hold(id: NodeId): void {
    this.#holds.set(id, (this.#holds.get(id) ?? 0) + 1);
  }

  release(id: NodeId): void {
    const holds = (this.#holds.get(id) ?? 0) - 1;
    if (holds > 0) this.#holds.set(id, holds);
    else this.#holds.delete(id);
  }

  /**
   * Allows the node to fail with disk errors from now on. If it does, `loss` decides which unsynced data is
   * lost.
   */
  expectDiskTrouble(id: NodeId, loss?: LossRule): void {
    this.#diskTrouble.add(id);
    if (loss !== undefined) this.#lossRules.set(id, loss);
  }

  /** Permanently shuts down a node that is no longer a member. */
  retire(id: NodeId): void {
    this.#retired.add(id);
    this.#world.crash(id, 'process');
    this.#checks.forget(id);
    this.#budget.restored(id);
  }

  /** Supervises the nodes until `close` is called. */
  start(): void {
    this.#world.ports.timers.every(POLL_MS, () => {
      if (!this.#closed) this.#poll();
    });
  }

  close(): void {
    this.#closed = true;
  }

  #poll(): void {
    for (const node of [...this.#world.nodes.values()]) {
      const { id, state } = node;
      if (this.#retired.has(id) || this.#opening.has(id)) continue;
      if (state === 'failed') this.#handleFailure(node);
      else if (state === 'removed') this.retire(id);
      else if (state === 'down' && !this.#holds.has(id) && this.#mayStart(id)) this.#open(node);
      else if (state === 'up' && this.#budget.isDamaged(id)) this.#scrub(node);
    }
  }

  #mayStart(id: NodeId): boolean {
    return this.#world.nowMs >= (this.#restartAtMs.get(id) ?? 0);
  }

  /**
   * Schedules the restart or replacement of a failed node. Reports a violation if no fault explains the
   * failure.
   */
  #handleFailure(node: SimNode): void {
    const { id, endedBy } = node;
    if (!this.#isExplained(id, endedBy)) {
      this.#checks.report(
        'a node ends without a cause',
        id,
        `node ${id} stopped without an injected fault: ${describeError(endedBy)}`,
        { code: codeOf(endedBy) },
      );
    }
    this.#world.crash(id, this.#lossRules.get(id) ?? 'process');
    this.#lossRules.delete(id);
    if (codeOf(endedBy) === 'MEMBER_STATE_LOST' && this.#reportedStateLoss.has(id)) {
      this.#abandonAndReplace(id, endedBy);
      return;
    }
    if (codeOf(endedBy) === 'MEMBER_STATE_LOST') this.#reportedStateLoss.add(id);
    const [from, to] = RESTART_MS;
    const pauseMs = from + this.#world.ports.random.next() * (to - from);
    this.#restartAtMs.set(id, this.#world.nowMs + pauseMs);
  }

  #isExplained(id: NodeId, error: unknown): boolean {
    switch (codeOf(error)) {
      case 'NO_SPACE':
        return this.#noSpaceAtStart.has(id) || this.#diskTrouble.has(id) || this.#budget.isDamaged(id);
      case 'STORAGE_FAILED':
        return this.#diskTrouble.has(id) || this.#budget.isDamaged(id);
      case 'CORRUPT':
        return this.#budget.isDamaged(id);
      case 'MEMBER_STATE_LOST':
        return this.#budget.isForgotten(id);
      default:
        return false;
    }
  }

  #open(node: SimNode): void {
    this.#opening.add(node.id);
    this.#checkAndStart(node).catch((error: unknown) => this.#world.scheduler.fail(asError(error)));
  }

  async #checkAndStart(node: SimNode): Promise<void> {
    const { id } = node;
    const wasDamaged = this.#budget.isDamaged(id);
    const wasForgotten = this.#budget.isForgotten(id);
    const upTo = this.#budget.count;
    const damages = await findDamage(node.disk.memory, node.path);
    this.#opening.delete(id);
    if (damages.length > 0 && !wasDamaged) {
      this.#checks.report(
        'directory after a crash',
        id,
        `the directory of node ${id} is damaged, although only crashes were injected: ${describeDamages(damages)}`,
        { damages },
      );
      return;
    }
    if (damages.length === 0 && wasDamaged && !wasForgotten) this.#budget.restored(id, upTo);
    try {
      await this.#world.startNode(id);
      this.#noSpaceAtStart.delete(id);
    } catch (error) {
      if (codeOf(error) === 'NO_SPACE' && node.disk.memory.freeBytes() < MIN_FREE_BYTES_TO_START)
        this.#noSpaceAtStart.add(id);
      // For other errors, the next poll finds the node in the `failed` state and handles it.
      if (codeOf(error) === 'CORRUPT' && (damages.length > 0 || wasForgotten))
        this.#abandonAndReplace(id, error);
      return;
    }
    const logDamages = damages.filter(({ file }) => file.includes('/log/'));
    if (logDamages.length > 0) {
      this.#checks.report(
        'damage is not noticed',
        id,
        `node ${id} starts with a damaged log: ${describeDamages(logDamages)}`,
        { damages: logDamages },
      );
    }
  }

  /** Called when a node starts on a damaged disk. Checks that it did not overlook a truncated log. */
  #onDamagedStart(id: NodeId, lost: string | undefined): void {
    if (this.#budget.damaged.get(id) !== 'shortened') return;
    // The truncation removed nothing that the node was required to keep.
    if (lost === undefined) this.#budget.restored(id);
    else {
      const message = `a node started with a truncated log: ${lost}`;
      this.#checks.report('damage is not noticed', id, message);
    }
  }

  /** Checks every `SCRUB_MS` whether a running, damaged node has repaired its disk. */
  #scrub(node: SimNode): void {
    const { id } = node;
    if (this.#budget.isForgotten(id)) return;
    const { nowMs } = this.#world;
    if (nowMs < (this.#lastScrubMs.get(id) ?? 0) + SCRUB_MS || node.isPaused) return;
    this.#lastScrubMs.set(id, nowMs);
    if (node.node?.parts.replication.health.facts.isDamaged) return;
    const { lives } = node;
    const upTo = this.#budget.count;
    findDamage(node.disk.memory, node.path)
      .then((damages) => {
        // A running node may have incomplete writes at the ends of files, which do not count as damage.
        if (damages.length === 0 && node.lives === lives) this.#budget.restored(id, upTo);
      })
      .catch((error: unknown) => this.#world.scheduler.fail(asError(error)));
  }

  /** Gives up on a node whose disk is lost and starts replacing it. */
  #abandonAndReplace(id: NodeId, error: unknown): void {
    this.#world.trace.add(
      'note',
      `node-${id}`,
      'lost',
      0,
      undefined,
      0,
      `refuses to start: ${describeError(error)}`,
    );
    this.#budget.refused(id);
    this.#retired.add(id);
    this.#world.crash(id, 'process');
    this.#replacing++;
    this.#replace(id)
      .catch((failure: unknown) => this.#world.scheduler.fail(asError(failure)))
      .finally(() => {
        this.#replacing--;
      });
  }

  async #replace(id: NodeId): Promise<void> {
    await this.#retry(async () => {
      if (this.#isMember(id)) await this.#world.removeMember(id);
    });
    this.retire(id);
    // Ids are never reused, so an attempt with an unknown outcome may leave a member that never starts. It
    // has no vote.
    await this.#retry(() => this.#withTimeout(this.#world.addMember(), 5_000));
  }

  #isMember(id: NodeId): boolean {
    const leader = this.#world.leader();
    const status = leader?.node?.parts.replication.raft.status();
    return status === undefined || status.configuration.members.some((member) => member.id === id);
  }

  /** Retries a membership change a bounded number of times, as an operator would. */
  async #retry(change: () => Promise<unknown>): Promise<void> {
    for (let attempt = 0; attempt < CHANGE_TRIES; attempt++) {
      try {
        await change();
        return;
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        await this.#world.sleep(CHANGE_RETRY_MS);
      }
    }
  }

  /** Adds a timeout, because a node's startup never settles if its machine crashes meanwhile. */
  async #withTimeout<T>(work: Promise<T>, withinMs: number): Promise<T | undefined> {
    return Promise.race([work, this.#world.sleep(withinMs).then(() => undefined)]);
  }
}

function codeOf(error: unknown): string | undefined {
  return error instanceof KvError ? error.code : undefined;
}

function describeError(error: unknown): string {
  if (error instanceof KvError) return `${error.code} ${error.message}`;
  return isError(error) ? `${error.name}: ${error.message}` : String(error);
}
