/**
 * Decides when a rename or a removal is tried again. Virus scanners and sync clients hold files for a moment,
 * and Windows and its network shares then refuse both.
 *
 * Invariant: only calls that may be repeated come here. A sync never does, because a second one may succeed
 * although the data is lost.
 */
import { backoffMs } from '../../foundation/pacing/backoff.ts';

const HELD_CODES: ReadonlySet<unknown> = new Set(['EPERM', 'EBUSY', 'EACCES']);
const FIRST_WAIT_MS = 5;
const MAX_WAIT_MS = 500;
/** A lasting lack of rights has the same codes, so it is reported this late. */
const PATIENCE_MS = 10_000;

/** The attempts of one call. */
export class HeldFileRetries {
  #failures = 0;
  #waitedMs = 0;

  /** Returns the pause before the next attempt. @throws `error` if there is to be none */
  pauseAfterMs(error: unknown): number {
    const isHeld =
      typeof error === 'object' && error !== null && 'code' in error && HELD_CODES.has(error.code);
    if (!isHeld || this.#waitedMs >= PATIENCE_MS) throw error;
    const pauseMs = backoffMs(FIRST_WAIT_MS, MAX_WAIT_MS, this.#failures++);
    this.#waitedMs += pauseMs;
    return pauseMs;
  }
}
