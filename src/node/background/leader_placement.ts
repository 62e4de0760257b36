/**
 * Hands leadership over to the voter that is meant to have it: the one with the highest `membership.priority`.
 *
 * Invariants: only to a voter that is healthy (so neither short of disk nor under repair), has caught up with the log and with applying it, and has run for a while; never before this node has led for
 * SETTLE_MS, so that leadership moves no more often than that, whatever the members do; an attempt that fails is repeated after twice the time, since writes wait while one lasts.
 */
import type { Clock } from '../../ports.ts';
import type { NodeId, RaftCore, RaftStatus } from '../../raft/types.ts';
import { priorityOf } from '../../service/member_metrics.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import { isCaughtUp } from './caught_up.ts';
import type { MemberSilence } from './member_silence.ts';
import type { MemberStatuses } from './member_statuses.ts';

const SETTLE_MS = 30_000;
const MAX_WAIT_MS = 16 * SETTLE_MS;
/** A node that has just come back may go again. */
const RUNS_MS = 30_000;
const UNAPPLIED_ENTRIES = 1_024;

export interface LeaderPlacementOptions {
  readonly raft: RaftCore;
  readonly clock: Clock;
  readonly priority: number;
  readonly silence: MemberSilence;
  readonly statuses: MemberStatuses;
  /** Lets the ready loop send what a transfer begins with. */
  readonly schedule: () => void;
  readonly info: (message: string, facts: Record<string, unknown>) => void;
}

export class LeaderPlacement {
  readonly #options: LeaderPlacementOptions;
  #term = 0;
  #waitMs = SETTLE_MS;
  #triedMs = 0;

  constructor(options: LeaderPlacementOptions) {
    this.#options = options;
  }

  /** Called several times a second while this node leads, after `silence` has looked. */
  run(): void {
    const { raft, clock, silence, priority, schedule, info } = this.#options;
    const nowMs = clock.monotonicMs();
    if (raft.term !== this.#term) {
      this.#term = raft.term;
      this.#waitMs = SETTLE_MS;
      this.#triedMs = nowMs;
    }
    if (silence.ledMs < SETTLE_MS || nowMs - this.#triedMs < this.#waitMs) return;
    const status = raft.status();
    // A change of the members has to come to its end first.
    if (status.configuration.votersOutgoing.length > 0) return;
    const next = this.#candidates(status)
      .filter((one) => priorityOf(one) > priority && one.uptimeMs >= RUNS_MS)
      .toSorted((a, b) => priorityOf(b) - priorityOf(a) || b.commitIndex - a.commitIndex)[0];
    if (next === undefined || !raft.transferLeadership(next.id)) return;
    this.#triedMs = nowMs;
    this.#waitMs = Math.min(2 * this.#waitMs, MAX_WAIT_MS);
    const priorities = { priority, itsPriority: priorityOf(next) };
    info('handing leadership over to a node of higher priority', { node: next.id, ...priorities });
    schedule();
  }

  /** How well a voter suits as the successor of a leader that has to go; 0: not known to be in order. */
  rank(id: NodeId): number {
    const status = this.#candidates(this.#options.raft.status()).find((one) => one.id === id);
    return status === undefined ? 0 : 1 + priorityOf(status);
  }

  /** Other voters that could lead without anybody noticing. */
  #candidates(status: RaftStatus): NodeStatus[] {
    const { statuses } = this.#options;
    const caughtUp = status.progress.filter((peer) => peer.recentlyActive && isCaughtUp(status, peer));
    return statuses.recent.filter(
      ({ id, health, commitIndex, appliedIndex }) =>
        status.configuration.voters.includes(id) &&
        caughtUp.some((peer) => peer.id === id) &&
        health === 'ok' &&
        commitIndex - appliedIndex <= UNAPPLIED_ENTRIES,
    );
  }
}
