/** Bounds a wait with a deadline and an AbortSignal. */
import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';

export function cancelled(maybeApplied: boolean): KvError {
  return new KvError('CANCELLED', 'the call was cancelled by its signal', { maybeApplied });
}

/**
 * Waits for `promise` until the monotonic time `deadlineMs` or until the signal aborts.
 * @throws KvError TIMEOUT, CANCELLED, or the promise's own error
 */
export function waitUntil<T>(
  promise: Promise<T>,
  deadlineMs: number,
  signal: AbortSignal | undefined,
  ports: Ports,
  timeoutMessage = 'the call waited too long for its turn',
): Promise<T> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) {
      // Prevent an unhandled rejection. Other waiters still receive the error.
      promise.catch(() => undefined);
      reject(cancelled(false));
      return;
    }
    const onAbort = () => finish(() => reject(cancelled(false)));
    const timer = ports.timers.after(Math.max(0, deadlineMs - ports.clock.monotonicMs()), () =>
      finish(() => reject(new KvError('TIMEOUT', timeoutMessage))),
    );
    const finish = (settle: () => void) => {
      timer.cancel();
      signal?.removeEventListener('abort', onAbort);
      settle();
    };
    signal?.addEventListener('abort', onAbort);
    promise.then(
      (value) => finish(() => resolve(value)),
      (error) => finish(() => reject(error)),
    );
  });
}
