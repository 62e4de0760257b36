/**
 * Lets callers wait for a condition on the node's state, such as a known leader, a revision or a
 * configuration.
 *
 * For example, a sequential read calls `until(() => stateMachine.revision >= minRevision, deadlineMs,
 * error)`. The node calls `check` when its state changes and `sweep` periodically, so no waiter needs a timer
 * of its own.
 *
 * Invariants:
 * - Every waiter is settled once: when its predicate holds, at its deadline, or when the node closes.
 * - Predicates must be cheap and free of side effects. They run after every applied batch and every role
 *   change.
 * - There are at most `MAX_WAITERS`, because a client could wait for distant revisions with long deadlines
 *   and then disconnect.
 */
import { KvError } from '../foundation/errors.ts';
import { STOPPING, type StopReason } from './stop_reason.ts';

export const MAX_WAITERS = 65_536;

interface Waiter {
  readonly test: () => boolean;
  readonly deadlineMs: number;
  readonly timeoutError: () => KvError;
  readonly resolve: () => void;
  readonly reject: (error: KvError) => void;
}

export class Waiters {
  /** Called when a caller begins to wait. */
  onWait: (() => void) | undefined;
  #waiters: Waiter[] = [];
  #stopReason: StopReason | undefined;

  /**
   * Resolves once `test()` is true. Rejects with the error from `timeoutError` at the deadline, with
   * OVERLOADED if there are too many waiters, and with UNAVAILABLE once the node has stopped.
   */
  until(test: () => boolean, deadlineMs: number, timeoutError: () => KvError): Promise<void> {
    if (test()) return Promise.resolve();
    // After `close`, `sweep` no longer runs, so a new waiter would never time out.
    if (this.#stopReason !== undefined) return Promise.reject(this.#stopReason(false));
    if (this.#waiters.length >= MAX_WAITERS) return Promise.reject(tooManyWaiters());
    this.onWait?.();
    return new Promise((resolve, reject) => {
      this.#waiters.push({ test, deadlineMs, timeoutError, resolve, reject });
    });
  }

  get pending(): boolean {
    return this.#waiters.length > 0;
  }

  check(): void {
    if (this.#waiters.length === 0) return;
    this.#waiters = this.#waiters.filter((waiter) => {
      if (!waiter.test()) return true;
      waiter.resolve();
      return false;
    });
  }

  sweep(nowMs: number): void {
    this.check();
    this.#waiters = this.#waiters.filter((waiter) => {
      if (waiter.deadlineMs > nowMs) return true;
      waiter.reject(waiter.timeoutError());
      return false;
    });
  }

  close(reason = STOPPING): void {
    this.#stopReason = reason;
    for (const waiter of this.#waiters.splice(0)) waiter.reject(reason(false));
  }
}

export const tooManyWaiters = (): KvError =>
  new KvError(
    'OVERLOADED',
    `too many requests are waiting on this node (the limit is ${MAX_WAITERS}); try again`,
  );

/** The error for a call that finds no leader, or times out waiting for one. */
export const noLeaderError = (): KvError =>
  new KvError('NO_LEADER', 'the cluster has no leader at the moment; try again');
