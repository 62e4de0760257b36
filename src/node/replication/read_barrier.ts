/**
 * Linearizable reads that bypass the log, using ReadIndex (Raft thesis, section 6.4).
 *
 * A read calls `await barrier.wait()`, and then reads the local state. Concurrent reads share one ReadIndex
 * request, called a round. They wait until the leader confirms its leadership with heartbeats sent after the
 * reads arrived, and then until this node has applied the resulting read index.
 *
 * Invariants:
 * - A read only joins a round that has not started.
 * - At most `MAX_ROUNDS` rounds are in flight.
 * - A round has no deadline, but each read has. A read may time out late, by up to `TIMEOUT_STEP_MS` plus two
 *   intervals between calls of `sweep`.
 * - `wait` never reads the clock. A read's timeout starts with the next round or `sweep`.
 */
import { KvError } from '../../foundation/errors.ts';
import type { ReadState } from '../../raft/types.ts';
import { STOPPING } from '../stop_reason.ts';
import { MAX_WAITERS, tooManyWaiters } from '../waiters.ts';

const MAX_ROUNDS = 2;
const TIMEOUT_STEP_MS = 50;

/**
 * Linearizable reads that wait for the same ReadIndex request and have about the same timeout (rounded up to
 * a multiple of `TIMEOUT_STEP_MS`). The reads of a group share one promise and one deadline.
 */
interface Group {
  readonly promise: Promise<void>;
  readonly resolve: () => void;
  readonly reject: (error: KvError) => void;
  readonly timeoutMs: number;
  /**
   * When the group's reads time out. It is Infinity while new reads may still join the group, and is set when
   * the next ReadIndex request or `sweep` closes the group.
   */
  deadlineMs: number;
  /**
   * How many reads in this group have a timeout longer than the node's default. The node limits the total of
   * such reads to `MAX_WAITERS`.
   */
  longReads: number;
}

interface Round {
  groups: Group[];
  /** When the read index was requested. */
  readonly requestedMs: number;
  /**
   * The log index that this node must apply before it serves these reads. 0 until the leader has answered the
   * ReadIndex request.
   */
  index: number;
}

interface ReadBarrierOptions {
  /** Requests a read index from Raft. Returns false if there is no leader. */
  readonly readIndex: (context: number) => boolean;
  readonly nowMs: () => number;
  readonly timeoutMs: number;
  /** A ReadIndex request with no response after this long is considered lost and is retried. */
  readonly retryMs: number;
}

export class ReadBarrier {
  readonly #options: ReadBarrierOptions;
  /** The groups of reads that wait for the next ReadIndex request. */
  #waiting: Group[] = [];
  /**
   * Waiting reads are grouped by their timeout. `#firstOpen` is the first group that new reads may still
   * join, and `#otherOpen` holds the open groups for other timeouts. Most reads have the same timeout, so
   * they avoid a map lookup.
   */
  #firstOpen: Group | undefined;
  readonly #otherOpen = new Map<number, Group>();
  readonly #inFlight = new Map<number, Round>();
  #confirmed: Round[] = [];
  #lastContext = 0;
  #longReads = 0;

  constructor(options: ReadBarrierOptions) {
    this.#options = options;
  }

  /**
   * Resolves when a read that starts now may be served from the applied state.
   * @param timeoutMs Defaults to the node's request timeout.
   */
  wait(timeoutMs = this.#options.timeoutMs): Promise<void> {
    // Limit the reads with a long timeout, because a client could start any number of them and disconnect.
    const isLong = timeoutMs > this.#options.timeoutMs;
    if (isLong && this.#longReads >= MAX_WAITERS) return Promise.reject(tooManyWaiters());
    const group = this.#openGroup(Math.ceil(timeoutMs / TIMEOUT_STEP_MS) * TIMEOUT_STEP_MS);
    group.longReads += Number(isLong);
    this.#longReads += Number(isLong);
    return group.promise;
  }

  get canStartRound(): boolean {
    return this.#waiting.length > 0 && this.#inFlight.size < MAX_ROUNDS;
  }

  /**
   * Sends one ReadIndex request for all waiting reads, unless too many are in flight or there is no leader.
   */
  poll(): void {
    if (!this.canStartRound || !this.#options.readIndex(++this.#lastContext)) return;
    const requestedMs = this.#options.nowMs();
    this.#closeGroups(requestedMs);
    this.#inFlight.set(this.#lastContext, { groups: this.#waiting, requestedMs, index: 0 });
    this.#waiting = [];
  }

  onReadStates(states: readonly ReadState[], appliedIndex: number): void {
    for (const state of states) {
      const round = this.#inFlight.get(state.context);
      if (round === undefined) continue;
      this.#inFlight.delete(state.context);
      round.index = state.index;
      if (state.index === 0) this.#waiting = round.groups.concat(this.#waiting);
      else if (state.index <= appliedIndex) this.#resolve(round);
      else this.#confirmed.push(round);
    }
  }

  onApplied(index: number): void {
    for (let i = this.#confirmed.length - 1; i >= 0; i--)
      if (this.#confirmed[i]!.index <= index) this.#resolve(this.#confirmed.splice(i, 1)[0]!);
  }

  /** Rejects the reads that are past their deadlines, and retries those whose ReadIndex request was lost. */
  sweep(): void {
    const nowMs = this.#options.nowMs();
    this.#closeGroups(nowMs);
    const expire = (groups: Group[], code: 'NO_LEADER' | 'TIMEOUT', why: string): Group[] =>
      groups.filter((group) => {
        if (group.deadlineMs > nowMs) return true;
        this.#longReads -= group.longReads;
        group.reject(new KvError(code, `linearizable read timed out ${why}`));
        return false;
      });
    this.#waiting = expire(this.#waiting, 'NO_LEADER', 'waiting for a leader that reaches a majority');
    for (const [context, round] of this.#inFlight) {
      round.groups = expire(
        round.groups,
        'TIMEOUT',
        'waiting for a quorum: the leader is out of reach, or reaches no majority',
      );
      if (round.groups.length > 0 && nowMs - round.requestedMs < this.#options.retryMs) continue;
      this.#inFlight.delete(context);
      this.#waiting = round.groups.concat(this.#waiting);
    }
    this.#confirmed = this.#confirmed.filter((round) => {
      round.groups = expire(round.groups, 'TIMEOUT', 'because this node is behind the committed writes');
      return round.groups.length > 0;
    });
  }

  close(reason = STOPPING): void {
    const error = reason(false);
    this.#closeGroups(0);
    const rounds = [...this.#inFlight.values(), ...this.#confirmed.splice(0)];
    for (const group of [...this.#waiting.splice(0), ...rounds.flatMap(({ groups }) => groups)])
      group.reject(error);
    this.#inFlight.clear();
  }

  #resolve({ groups }: Round): void {
    for (const group of groups) {
      this.#longReads -= group.longReads;
      group.resolve();
    }
  }

  #openGroup(timeoutMs: number): Group {
    this.#firstOpen ??= this.#addGroup(timeoutMs);
    if (this.#firstOpen.timeoutMs === timeoutMs) return this.#firstOpen;
    return this.#otherOpen.getOrInsertComputed(timeoutMs, () => this.#addGroup(timeoutMs));
  }

  #closeGroups(nowMs: number): void {
    if (this.#firstOpen === undefined) return;
    this.#firstOpen.deadlineMs = nowMs + this.#firstOpen.timeoutMs;
    this.#firstOpen = undefined;
    if (this.#otherOpen.size === 0) return;
    for (const group of this.#otherOpen.values()) group.deadlineMs = nowMs + group.timeoutMs;
    this.#otherOpen.clear();
  }

  #addGroup(timeoutMs: number): Group {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    // Prevent an unhandled rejection if no read awaits this promise any more. Reads that do await it still
    // get the error.
    promise.catch(() => undefined);
    const group = { promise, resolve, reject, timeoutMs, deadlineMs: Number.POSITIVE_INFINITY, longReads: 0 };
    this.#waiting.push(group);
    return group;
  }
}
