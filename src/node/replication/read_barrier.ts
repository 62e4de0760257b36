/**
 * Linearizable reads that bypass the log, using ReadIndex (Raft thesis, section 6.4).
 *
 * Concurrent reads share one round. They wait until the leader confirms its leadership with heartbeats sent
 * after the reads arrived, and then until this node has applied the resulting read index.
 *
 * Invariants:
 * - A read only joins a round that has not started.
 * - At most `MAX_ROUNDS` rounds are in flight.
 * - Every waiter is settled once, no later than its deadline.
 */
import { KvError } from '../../foundation/errors.ts';
import type { ReadState } from '../../raft/types.ts';
import { STOPPING } from '../stop_reason.ts';

const MAX_ROUNDS = 2;
/** The reads of a round whose own deadlines lie within one such step share a promise. */
const DEADLINE_STEP_MS = 50;

interface Round {
  readonly promise: Promise<void>;
  readonly resolve: () => void;
  readonly reject: (error: KvError) => void;
  readonly deadlineMs: number;
  /** When the read index was last requested, or 0 if it has not been yet. */
  requestedMs: number;
  /** The read index that must be applied, or 0 while it is unknown. */
  index: number;
  /** The reads that give up before the round does, by deadline. */
  early: Map<number, Round> | undefined;
}

interface ReadBarrierOptions {
  /** Requests a read index from Raft. Returns false if there is no leader. */
  readonly readIndex: (context: number) => boolean;
  readonly nowMs: () => number;
  readonly timeoutMs: number;
  /** A request with no response after this long is considered lost and is retried. */
  readonly retryMs: number;
}

export class ReadBarrier {
  readonly #options: ReadBarrierOptions;
  #nextRound: Round | undefined;
  readonly #inFlight = new Map<number, Round>();
  readonly #confirmed: Round[] = [];
  /** Rounds whose request was lost and that now wait for a later round. Each keeps its own deadline. */
  readonly #retrying = new Set<Round>();
  /** The unsettled rounds that have `early` reads. */
  readonly #withEarly: Round[] = [];
  #lastContext = 0;

  constructor(options: ReadBarrierOptions) {
    this.#options = options;
  }

  /**
   * Resolves when a read that starts now may be served from the applied state. Callers in the same event loop
   * turn share one promise.
   * @param timeoutMs The read's own timeout, which counts if it is shorter than the node's.
   */
  wait(timeoutMs?: number): Promise<void> {
    this.#nextRound ??= newRound(this.#options.nowMs() + this.#options.timeoutMs);
    const round = this.#nextRound;
    if (timeoutMs === undefined || timeoutMs >= this.#options.timeoutMs) return round.promise;
    const deadlineMs = Math.ceil((this.#options.nowMs() + timeoutMs) / DEADLINE_STEP_MS) * DEADLINE_STEP_MS;
    return (round.early?.get(deadlineMs) ?? this.#addEarly(round, deadlineMs)).promise;
  }

  #addEarly(round: Round, deadlineMs: number): Round {
    if (round.early === undefined) {
      round.early = new Map();
      this.#withEarly.push(round);
      const forget = (): void => void this.#withEarly.splice(this.#withEarly.indexOf(round), 1);
      round.promise.then(forget, forget);
    }
    const early = newRound(deadlineMs);
    round.early.set(deadlineMs, early);
    round.promise.then(early.resolve, early.reject);
    return early;
  }

  get canStartRound(): boolean {
    return this.#nextRound !== undefined && this.#inFlight.size < MAX_ROUNDS;
  }

  /** Starts a round for the waiting reads, unless too many rounds are in flight or there is no leader. */
  poll(): void {
    if (!this.canStartRound) return;
    const round = this.#nextRound!;
    const context = ++this.#lastContext;
    if (!this.#options.readIndex(context)) return;
    this.#nextRound = undefined;
    round.requestedMs = this.#options.nowMs();
    this.#inFlight.set(context, round);
  }

  onReadStates(states: readonly ReadState[], appliedIndex: number): void {
    for (const state of states) {
      const round = this.#inFlight.get(state.context);
      if (round === undefined) continue;
      this.#inFlight.delete(state.context);
      if (state.index === 0) this.#retry(round);
      else if (state.index <= appliedIndex) round.resolve();
      else {
        round.index = state.index;
        this.#confirmed.push(round);
      }
    }
  }

  onApplied(index: number): void {
    if (this.#confirmed.length === 0) return;
    for (let i = this.#confirmed.length - 1; i >= 0; i--) {
      const round = this.#confirmed[i]!;
      if (round.index > index) continue;
      this.#confirmed.splice(i, 1);
      round.resolve();
    }
  }

  /** Rejects rounds that are past their deadline and retries those whose request was lost. */
  sweep(): void {
    const nowMs = this.#options.nowMs();
    // Create the error lazily: most sweeps find no expired round.
    const timeoutError = (): KvError =>
      new KvError('TIMEOUT', 'linearizable read timed out waiting for a quorum');
    const leaderError = (): KvError =>
      new KvError('NO_LEADER', 'linearizable read timed out waiting for a leader');
    for (const round of this.#withEarly)
      for (const [deadlineMs, reads] of round.early ?? []) {
        if (deadlineMs > nowMs) continue;
        round.early?.delete(deadlineMs);
        reads.reject(round === this.#nextRound ? leaderError() : timeoutError());
      }
    if (this.#nextRound !== undefined && this.#nextRound.deadlineMs <= nowMs) {
      this.#nextRound.reject(leaderError());
      this.#nextRound = undefined;
    }
    for (const [context, round] of this.#inFlight) {
      if (round.deadlineMs <= nowMs) {
        this.#inFlight.delete(context);
        round.reject(timeoutError());
      } else if (nowMs - round.requestedMs >= this.#options.retryMs) {
        this.#inFlight.delete(context);
        this.#retry(round);
      }
    }
    for (const round of this.#retrying) {
      if (round.deadlineMs > nowMs) continue;
      this.#retrying.delete(round);
      round.reject(timeoutError());
    }
    for (let i = this.#confirmed.length - 1; i >= 0; i--) {
      if (this.#confirmed[i]!.deadlineMs > nowMs) continue;
      this.#confirmed.splice(i, 1)[0]!.reject(timeoutError());
    }
  }

  close(reason = STOPPING): void {
    const error = reason(false);
    this.#nextRound?.reject(error);
    for (const round of this.#inFlight.values()) round.reject(error);
    for (const round of this.#confirmed) round.reject(error);
    for (const round of this.#retrying) round.reject(error);
    this.#nextRound = undefined;
    this.#retrying.clear();
    this.#inFlight.clear();
    this.#confirmed.length = 0;
  }

  /** Retries a lost round by attaching its reads to the next round. They keep their original deadline. */
  #retry(round: Round): void {
    const next = this.#nextRound;
    if (next === undefined) {
      this.#nextRound = round;
      round.requestedMs = 0;
      return;
    }
    this.#retrying.add(round);
    next.promise.then(
      () => {
        this.#retrying.delete(round);
        round.resolve();
      },
      (error) => {
        this.#retrying.delete(round);
        round.reject(error);
      },
    );
  }
}

function newRound(deadlineMs: number): Round {
  let resolve: () => void = () => undefined;
  let reject: (error: KvError) => void = () => undefined;
  const promise = new Promise<void>((ok, fail) => {
    resolve = ok;
    reject = fail;
  });
  // Waiters still see the rejection. This only prevents an unhandled rejection when none is left.
  promise.catch(() => undefined);
  return { promise, resolve, reject, deadlineMs, requestedMs: 0, index: 0, early: undefined };
}
