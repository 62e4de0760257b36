/**
 * Tracks the voters' disk space on the leader and reacts to full disks.
 *
 * A write needs free space on a majority of voters. If a majority has space, a full leader transfers
 * leadership to one of those nodes. Full nodes catch up once they have space again. If no majority has space,
 * the cluster accepts only writes that free space. Other writes wait while the leader or a majority is still
 * reclaiming space (disk_reserve.ts).
 *
 * Invariants:
 * - At most one leadership transfer is in progress.
 * - Without recent member statuses, the leader considers only its own disk.
 */

import type { Clock } from '../../foundation/ports.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import { DISK_STALLED, priorityOf } from '../../service/member_metrics.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import type { DiskReserve } from '../directory/disk_reserve.ts';
import type { MemberStatuses } from './member_tracking.ts';

/** An older result comes from an earlier leadership term and is ignored. */
const RESULT_TTL_MS = 1_000;
/** Minimum interval between transfer attempts. Raft aborts a transfer after an election timeout. */
const TRANSFER_RETRY_MS = 3_000;

/** The status metric of a node that is reclaiming space. */
export const RECLAIMING_METRIC = 'storage_reclaiming_space';

export interface ClusterSpaceOptions {
  readonly raft: RaftCore;
  readonly clock: Clock;
  readonly reserve: Pick<DiskReserve, 'isExhausted' | 'isReclaiming'>;
  readonly statuses: MemberStatuses;
  /** Wakes the ready loop to send the leadership transfer messages. */
  readonly schedule: () => void;
  readonly info: (message: string, fields: Record<string, unknown>) => void;
}

export class ClusterSpace {
  readonly #options: ClusterSpaceOptions;
  #lastTransferMs = Number.NEGATIVE_INFINITY;
  #quorumLacksSpace = false;
  /** Whether followers that are full or reclaiming leave no majority. */
  #followersAreShort = false;
  #checkedAtMs = 0;

  constructor(options: ClusterSpaceOptions) {
    this.#options = options;
  }

  /**
   * True if no majority has free space, so only writes that free space are allowed. Ignores results from
   * earlier leadership terms.
   */
  get quorumLacksSpace(): boolean {
    return this.#quorumLacksSpace && this.#isCurrent;
  }

  /** True if writes that need space are rejected. */
  get isFull(): boolean {
    return this.#options.reserve.isExhausted || this.quorumLacksSpace;
  }

  /** True if writes that need space wait or are rejected. History is then dropped. */
  get isShort(): boolean {
    return this.#options.reserve.isReclaiming || this.isFull || (this.#followersAreShort && this.#isCurrent);
  }

  get #isCurrent(): boolean {
    return this.#options.clock.monotonicMs() - this.#checkedAtMs < RESULT_TTL_MS;
  }

  /** Discards the result of the last `run`, because this node's own state has changed. */
  forget(): void {
    this.#quorumLacksSpace = false;
  }

  /** Called several times a second on the leader. */
  run(): void {
    const { clock } = this.#options;
    const nowMs = clock.monotonicMs();
    const isFull = this.#options.reserve.isExhausted;
    const { voters } = this.#options.raft.status().configuration;
    const others = this.#otherVoters(voters);
    const full = others.filter(isDiskFull).length + (isFull ? 1 : 0);
    // Unresponsive voters do not count as full. With no responses at all, use only the local disk.
    this.#checkedAtMs = nowMs;
    this.#quorumLacksSpace = others.length === 0 ? isFull : voters.length - full <= voters.length / 2;
    const short = others.filter((status) => isDiskFull(status) || RECLAIMING_METRIC in status.metrics);
    this.#followersAreShort = voters.length - short.length <= voters.length / 2;
    if (voters.length < 2) return;
    this.#options.statuses.refresh();
    if (isFull && !this.#quorumLacksSpace && nowMs - this.#lastTransferMs >= TRANSFER_RETRY_MS)
      this.#transferLeadership(others, nowMs);
  }

  /**
   * Transfers leadership to the most up-to-date voter with free space. Priority 0 voters are a last resort.
   */
  #transferLeadership(others: readonly NodeStatus[], nowMs: number): void {
    const { raft, schedule, info } = this.#options;
    const withSpace = others.filter((status) => !isDiskFull(status) && status.health !== DISK_STALLED);
    const eligibility = (status: NodeStatus): number => (priorityOf(status) === 0 ? 0 : 1);
    const next = withSpace.toSorted(
      (a, b) => eligibility(b) - eligibility(a) || b.commitIndex - a.commitIndex,
    )[0];
    if (next === undefined || !raft.transferLeadership(next.id)) return;
    this.#lastTransferMs = nowMs;
    info('disk full: transferring leadership to a node with free disk space', { node: next.id });
    schedule();
  }

  /** Returns the statuses of the other voters that responded recently. */
  #otherVoters(voters: readonly NodeId[]): readonly NodeStatus[] {
    const { raft, statuses } = this.#options;
    return statuses.recent.filter(({ id }) => id !== raft.id && voters.includes(id));
  }
}

function isDiskFull({ health }: NodeStatus): boolean {
  return health === 'NO_SPACE';
}
