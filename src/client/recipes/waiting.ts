/** Timeouts and retry backoff for recipes that wait. */

import { KvError } from '../../foundation/errors.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { MAX_TIMER_MS } from '../../foundation/ports.ts';
import { sleep } from '../../foundation/sleep.ts';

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
    this.#timer = timers.after(timeoutMs, () => timeoutController.abort(reason()));
    this.signal =
      signal === undefined ? timeoutController.signal : AbortSignal.any([signal, timeoutController.signal]);
  }

  end(): void {
    this.#timer?.cancel();
  }
}
