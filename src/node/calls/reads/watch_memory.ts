/**
 * Admits a remote watcher's large batches to the response budget. Otherwise one large revision would be
 * encoded for all its watchers at once.
 *
 * Invariants:
 * - A watcher that waits for memory holds only its bounded queue, and reads the rest from history.
 * - Memory is reserved only until the next delivery. The connection then charges the encoded batch.
 */
import type { KvError } from '../../../foundation/errors.ts';
import type { ResponseMemory, ResponseReservation } from '../../../service/service.ts';

/** Above the size to which history and queued events are batched, so only a single large revision waits. */
const LARGE_BATCH_BYTES = 2 * 1024 * 1024;

export interface WatchMemoryOptions {
  readonly memory: ResponseMemory;
  /** Called when a refused batch should be tried again. */
  readonly onRetry: () => void;
  /** Called when the connection closes during a wait. */
  readonly onFailure: (error: KvError) => void;
}

export class WatchMemory {
  readonly #options: WatchMemoryOptions;
  #hold: ResponseReservation | undefined;
  #isWaiting = false;

  constructor(options: WatchMemoryOptions) {
    this.#options = options;
  }

  admit(bytes: number): boolean {
    if (this.#isWaiting) return false;
    if (bytes <= LARGE_BATCH_BYTES) return true;
    const { memory, onRetry, onFailure } = this.#options;
    const hold = this.#hold ?? memory.begin();
    this.#hold = hold;
    const reserved = hold.grow(bytes, Number.POSITIVE_INFINITY);
    if (reserved === undefined) return true;
    this.#isWaiting = true;
    reserved.then(
      () => {
        if (this.#hold !== hold) return;
        this.#isWaiting = false;
        onRetry();
      },
      (error: KvError) => {
        if (this.#hold === hold) onFailure(error);
      },
    );
    return false;
  }

  /** Also cancels a wait. */
  release(): void {
    this.#hold?.release();
    this.#hold = undefined;
    this.#isWaiting = false;
  }
}
