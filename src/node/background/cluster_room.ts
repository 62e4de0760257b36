/**
 * Whether a cluster has room: the leader asks the other voters, and acts on it.
 *
 * A write takes room on a majority of the voters. While a majority has some, a leader that has none hands over to one of them, and the cluster goes on without those that are full: they
 * catch up when they have room. Where no majority has any, only writes that make room are taken, whoever leads.
 *
 * Invariants: one transfer is under way at most; a leader that has heard nothing lately goes by its own room.
 */
import type { Clock } from '../../ports.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import { priorityOf } from '../../service/member_metrics.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import type { MemberStatuses } from './member_statuses.ts';

/** What was found longer ago was found by an earlier leadership of this node. */
const FOUND_MS = 1_000;
/** Raft gives up a transfer after an election timeout; then another one may be tried. */
const TRANSFER_MS = 3_000;

export interface ClusterRoomOptions {
  readonly raft: RaftCore;
  readonly clock: Clock;
  /** This node has no room for writes. */
  readonly isShortOfRoom: () => boolean;
  readonly statuses: MemberStatuses;
  /** Lets the ready loop send what a transfer begins with. */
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

  /** No majority has room: only writes that make room may be taken. What was found while this node led before says nothing. */
  get isShort(): boolean {
    return this.#isShort && this.#options.clock.monotonicMs() - this.#foundMs < FOUND_MS;
  }

  /** Called several times a second while this node leads. */
  run(): void {
    const { clock } = this.#options;
    const nowMs = clock.monotonicMs();
    const isFull = this.#options.isShortOfRoom();
    const { voters } = this.#options.raft.status().configuration;
    const others = this.#others(voters);
    const full = others.filter(isWithoutRoom).length + (isFull ? 1 : 0);
    // Who does not answer is not known to be full; a leader that knows of nobody goes by its own room.
    this.#foundMs = nowMs;
    this.#isShort = others.length === 0 ? isFull : voters.length - full <= voters.length / 2;
    if (voters.length < 2) return;
    this.#options.statuses.refresh();
    if (isFull && !this.#isShort && nowMs - this.#movedMs >= TRANSFER_MS) this.#handOver(others, nowMs);
  }

  /** To the one that has most of the log; to one that is not to lead only if there is nobody else. */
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

  /** Those of the other voters that have answered lately. */
  #others(voters: readonly NodeId[]): readonly NodeStatus[] {
    const { raft, statuses } = this.#options;
    return statuses.recent.filter(({ id }) => id !== raft.id && voters.includes(id));
  }
}

function isWithoutRoom({ health }: NodeStatus): boolean {
  return health === 'NO_SPACE';
}
