/**
 * Tracks the voters' disk space on the leader and reacts to full disks.
 *
 * A write needs free space on a majority of voters. If a majority has space, a full leader transfers
 * leadership to one of those nodes. Full nodes catch up once they have space again. If no majority has space,
 * the cluster accepts only writes that free space.
 *
 * Invariants:
 * - At most one leadership transfer is in progress.
 * - Without recent member statuses, the leader considers only its own disk.
 */
import type { Clock } from '../../ports.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import { priorityOf } from '../../service/member_metrics.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import type { MemberStatuses } from './member_statuses.ts';

/** An older result comes from an earlier leadership term and is ignored. */
const FOUND_MS = 1_000;
/** Minimum interval between transfer attempts. Raft aborts a transfer after an election timeout. */
const TRANSFER_MS = 3_000;

export interface ClusterRoomOptions {
  readonly raft: RaftCore;
  readonly clock: Clock;
  /** Whether this node lacks the disk space for writes. */
  readonly isShortOfRoom: () => boolean;
  readonly statuses: MemberStatuses;
  /** Wakes the ready loop to send the leadership transfer messages. */
  readonly schedule: () => void;
  readonly info: (message: string, facts: Record<string, unknown>) => void;
}

export class ClusterRoom {
  readonly #options: ClusterRoomOptions;
  #movedMs = Number.NEGATIVE_INFINITY;
  #isShort = false;
  #foundMs = 0;

  constructor(options: ClusterRoomOptions) {
    this.#options = options;
  }

  /**
   * True if no majority has free space, so only writes that free space are allowed. Ignores results from
   * earlier leadership terms.
   */
  get isShort(): boolean {
    return this.#isShort && this.#options.clock.monotonicMs() - this.#foundMs < FOUND_MS;
  }

  /** Starts a poll if one is due. Called several times a second on the leader. */
  run(): void {
    const { clock } = this.#options;
    const nowMs = clock.monotonicMs();
    const isFull = this.#options.isShortOfRoom();
    const { voters } = this.#options.raft.status().configuration;
    const others = this.#others(voters);
    const full = others.filter(isWithoutRoom).length + (isFull ? 1 : 0);
    // Unresponsive voters do not count as full. With no responses at all, use only the local disk.
    this.#foundMs = nowMs;
    this.#isShort = others.length === 0 ? isFull : voters.length - full <= voters.length / 2;
    if (voters.length < 2) return;
    this.#options.statuses.refresh();
    if (isFull && !this.#isShort && nowMs - this.#movedMs >= TRANSFER_MS) this.#handOver(others, nowMs);
  }

  /**
   * Transfers leadership to the most up-to-date voter with free space. Priority 0 voters are a last resort.
   */
  #handOver(others: readonly NodeStatus[], nowMs: number): void {
    const { raft, schedule, info } = this.#options;
    const withRoom = others.filter((status) => !isWithoutRoom(status));
    const isMeant = (status: NodeStatus): number => (priorityOf(status) === 0 ? 0 : 1);
    const next = withRoom.toSorted((a, b) => isMeant(b) - isMeant(a) || b.commitIndex - a.commitIndex)[0];
    if (next === undefined || !raft.transferLeadership(next.id)) return;
    this.#movedMs = nowMs;
    info('the disk is full: handing leadership over to a node that has room', { node: next.id });
    schedule();
  }

  /** Returns the statuses of the other voters that responded recently. */
  #others(voters: readonly NodeId[]): readonly NodeStatus[] {
    const { raft, statuses } = this.#options;
    return statuses.recent.filter(({ id }) => id !== raft.id && voters.includes(id));
  }
}

function isWithoutRoom({ health }: NodeStatus): boolean {
  return health === 'NO_SPACE';
}
