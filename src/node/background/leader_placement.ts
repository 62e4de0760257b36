/**
 * Transfers leadership to the voter with the highest `membership.priority`.
 *
 * Invariants:
 * - The target is healthy (not low on disk or under repair), has caught up on replication and apply, and has
 *   a minimum uptime.
 * - This node first leads for `MIN_TENURE_MS`, which limits how often leadership moves.
 * - The delay doubles after each failed attempt, because writes stall during a transfer.
 */
import type { Clock } from '../../foundation/ports.ts';
import type { NodeId, RaftCore, RaftStatus } from '../../raft/types.ts';
import { priorityOf } from '../../service/member_metrics.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import type { MemberSilence, MemberStatuses } from './member_tracking.ts';
import { isCaughtUp } from './member_tracking.ts';

const MIN_TENURE_MS = 30_000;
const MAX_WAIT_MS = 16 * MIN_TENURE_MS;
/** Minimum uptime of a transfer target. A node that just restarted may fail again. */
const MIN_UPTIME_MS = 30_000;
const MAX_UNAPPLIED_ENTRIES = 1_024;

export interface LeaderPlacementOptions {
  readonly raft: RaftCore;
  readonly clock: Clock;
  readonly priority: number;
  readonly silence: MemberSilence;
  readonly statuses: MemberStatuses;
  /** Wakes the ready loop to send the leadership transfer messages. */
  readonly schedule: () => void;
  readonly info: (message: string, fields: Record<string, unknown>) => void;
}

export class LeaderPlacement {
  readonly #options: LeaderPlacementOptions;
  #term = 0;
  #waitMs = MIN_TENURE_MS;
  #lastAttemptMs = 0;

  constructor(options: LeaderPlacementOptions) {
    this.#options = options;
  }

  /** Called several times a second on the leader, after `silence` is updated. */
  run(): void {
    const { raft, clock, silence, priority, schedule, info } = this.#options;
    const nowMs = clock.monotonicMs();
    if (raft.term !== this.#term) {
      this.#term = raft.term;
      this.#waitMs = MIN_TENURE_MS;
      this.#lastAttemptMs = nowMs;
    }
    if (silence.tenureMs < MIN_TENURE_MS || nowMs - this.#lastAttemptMs < this.#waitMs) return;
    const status = raft.status();
    // Wait for the joint membership change to finish.
    if (status.configuration.votersOutgoing.length > 0) return;
    const next = this.#candidates(status)
      .filter((one) => priorityOf(one) > priority && one.uptimeMs >= MIN_UPTIME_MS)
      .toSorted((a, b) => priorityOf(b) - priorityOf(a) || b.commitIndex - a.commitIndex)[0];
    if (next === undefined || !raft.transferLeadership(next.id)) return;
    this.#lastAttemptMs = nowMs;
    this.#waitMs = Math.min(2 * this.#waitMs, MAX_WAIT_MS);
    const priorities = { priority, itsPriority: priorityOf(next) };
    info('transferring leadership to a node with a higher priority', { node: next.id, ...priorities });
    schedule();
  }

  /**
   * Scores a voter as successor to a departing leader. Higher is better, and 0 means not known to be healthy.
   */
  rank(id: NodeId): number {
    const status = this.#candidates(this.#options.raft.status()).find((one) => one.id === id);
    return status === undefined ? 0 : 1 + priorityOf(status);
  }

  /** Returns the other voters that are healthy and caught up enough to take over without delay. */
  #candidates(status: RaftStatus): NodeStatus[] {
    const { statuses } = this.#options;
    const caughtUp = status.progress.filter((peer) => peer.recentlyActive && isCaughtUp(status, peer));
    return statuses.recent.filter(
      ({ id, health, commitIndex, appliedIndex }) =>
        status.configuration.voters.includes(id) &&
        caughtUp.some((peer) => peer.id === id) &&
        health === 'ok' &&
        commitIndex - appliedIndex <= MAX_UNAPPLIED_ENTRIES,
    );
  }
}
