/** Timeouts and retry backoff for recipes that wait. */

import { hasCode, KvError } from '../../foundation/errors.ts';
import { sleep } from '../../foundation/pacing/sleep.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { MAX_TIMER_MS } from '../../foundation/ports.ts';
import { checkSignal, type RecipeStore } from './lock_queue.ts';

const MIN_BACKOFF_MS = 50;
const MAX_BACKOFF_MS = 500;

/**
 * Sleeps for a random backoff after a retryable error, such as a lost leader or unreachable nodes. Returns
 * early if the signal aborts.
 * @throws the error itself if it is not retryable
 */
export function backoffOrThrow(error: unknown, signal: AbortSignal, ports: Ports): Promise<void> {
  if (!(error instanceof KvError && error.retryable)) return Promise.reject(error);
  return sleep(ports, MIN_BACKOFF_MS + (MAX_BACKOFF_MS - MIN_BACKOFF_MS) * ports.random.next(), signal);
}

/** Returns whether the store was unreachable, had no leader or did not answer. */
export const isOutage = (error: unknown): boolean =>
  hasCode(error, 'UNAVAILABLE', 'NO_LEADER', 'NOT_LEADER', 'TIMEOUT') && !isLockHeldError(error);

/** Combines a caller's abort signal with its timeout. */
export class WaitDeadline {
  /** Aborts when the caller's signal does, or with a KvError TIMEOUT when the timeout expires. */
  readonly signal: AbortSignal;
  readonly #timer: TimerHandle | undefined;

  /** @param timeoutMs Undefined means no timeout, and so does one above `MAX_TIMER_MS`. */
  constructor({ timers }: Ports, timeoutMs: number | undefined, signal: AbortSignal | undefined) {
    if (timeoutMs === undefined || timeoutMs > MAX_TIMER_MS) {
      this.signal = signal ?? new AbortController().signal;
      return;
    }
    const timeoutController = new AbortController();
    const reason = (): KvError =>
      new KvError('TIMEOUT', `still held by another client after ${timeoutMs} ms`, {
        details: { reason: 'lockHeld' },
      });
    if (timeoutMs === 0) timeoutController.abort(reason());
    else this.#timer = timers.after(timeoutMs, () => timeoutController.abort(reason()));
    this.signal =
      signal === undefined ? timeoutController.signal : AbortSignal.any([signal, timeoutController.signal]);
  }

  end(): void {
    this.#timer?.cancel();
  }
}

/** Returns whether a wait ended because the lock was held, rather than because the store did not answer. */
export const isLockHeldError = (error: unknown): boolean =>
  error instanceof KvError && error.details['reason'] === 'lockHeld';

/**
 * Wraps a store so that `deadline` ends only the wait for a predecessor, and retries. A free lock is acquired
 * even after the deadline, and an outage is reported with its own error.
 * @param onBlocked Called when a wait for a predecessor starts and ends.
 */
export function withWaitDeadline(
  store: RecipeStore,
  deadline: AbortSignal,
  onBlocked?: (isBlocked: boolean) => void,
): RecipeStore {
  return {
    ...store,
    deadline,
    async *watch(request, signal) {
      onBlocked?.(true);
      try {
        if (!deadline.aborted) yield* store.watch(request, AbortSignal.any([signal, deadline]));
      } catch (error) {
        if (!deadline.aborted) throw error;
      } finally {
        onBlocked?.(false);
      }
      checkSignal(deadline);
    },
    waitBeforeRetry: (error, signal) =>
      deadline.aborted ? Promise.reject(error) : store.waitBeforeRetry(error, signal),
  };
}

/** How long a taker whose deadline has passed still waits for each answer of the store. */
const ANSWER_TIMEOUT_MS = 2_000;

/** Bounds the calls that go on after a deadline to find out whether a lock is free. */
export class AnswerDeadline {
  readonly #controller = new AbortController();
  /** Aborts with a KvError TIMEOUT. */
  readonly signal: AbortSignal = this.#controller.signal;
  readonly #ports: Ports;
  readonly #deadline: AbortSignal;
  #timer: TimerHandle | undefined;

  constructor(ports: Ports, deadline: AbortSignal) {
    this.#ports = ports;
    this.#deadline = deadline;
    deadline.addEventListener('abort', this.restart);
    this.restart();
  }

  readonly restart = (): void => {
    if (!this.#deadline.aborted) return;
    this.#timer?.cancel();
    this.#timer = this.#ports.timers.after(ANSWER_TIMEOUT_MS, () =>
      this.#controller.abort(new KvError('TIMEOUT', 'the store did not answer the lock request in time')),
    );
  };

  /** Wraps a store so that each answer restarts the timeout. */
  wrap(store: RecipeStore): RecipeStore {
    const answered = <T>(answer: T): T => {
      this.restart();
      return answer;
    };
    return {
      ...store,
      txn: (body) => store.txn(body).then(answered),
      range: (request) => store.range(request).then(answered),
    };
  }

  end(): void {
    this.#deadline.removeEventListener('abort', this.restart);
    this.#timer?.cancel();
  }
}
