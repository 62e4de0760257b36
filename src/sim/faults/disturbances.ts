/**
 * Records the intervals in which timing guarantees do not apply: during and shortly after faults, around
 * leader changes, and while the leader repairs corruption.
 *
 * Invariants:
 * - Polling does not change the simulated cluster.
 * - Intervals use the history recorder's clock, in milliseconds.
 */
import type { Disturbance } from '../history/guarantees/lease_check.ts';
import type { World } from '../world.ts';
import type { FaultPlan } from './fault_plan.ts';

const POLL_MS = 50;
/**
 * The recovery time allowed after a fault, for restarts and elections. A slower recovery shows up in the
 * leader polling.
 */
const FAULT_GRACE_MS = 2_000;
const LEADER_CHANGE_GRACE_MS = 1_000;

export class Disturbances {
  readonly list: Disturbance[] = [];
  readonly #world: World;
  readonly #nowMs: () => number;
  #leader = '';

  constructor(world: World, nowMs: () => number) {
    this.#world = world;
    this.#nowMs = nowMs;
  }

  /** Records the plan's fault intervals, with plan time starting now, and begins polling the leader. */
  start(plan: FaultPlan): void {
    const beginMs = this.#nowMs();
    for (const { atMs, durationMs } of plan.steps) {
      this.list.push({ fromMs: beginMs + atMs, toMs: beginMs + atMs + durationMs + FAULT_GRACE_MS });
    }
    this.#world.ports.timers.every(POLL_MS, () => this.#pollLeader());
  }

  #pollLeader(): void {
    const node = this.#world.leader();
    const leader = node === undefined ? '' : `${node.id} ${node.node?.parts.replication.raft.term}`;
    const isRepairing = node?.node?.parts.replication.health.state === 'CORRUPT';
    if (leader !== '' && leader === this.#leader && !isRepairing) return;
    this.#leader = leader;
    const nowMs = this.#nowMs();
    this.list.push({ fromMs: nowMs - LEADER_CHANGE_GRACE_MS, toMs: nowMs + LEADER_CHANGE_GRACE_MS });
  }

  /** Starts a disturbed interval. Returns a function that ends it. */
  begin(): () => void {
    const fromMs = this.#nowMs();
    return () => {
      this.list.push({ fromMs, toMs: this.#nowMs() + FAULT_GRACE_MS });
    };
  }
}
