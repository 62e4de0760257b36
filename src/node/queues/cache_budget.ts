/**
 * Counts the heap of what one dispatcher keeps only to save reads.
 *
 * Invariant: such caches leave half of their share to the workers that wait (wait_budget.ts).
 */
import { type HeapShare, workerHeap } from '../../storage/heap_account.ts';

/** Whether workers and clients have taken so much that the caches should give their part back. */
export const isHeapTight = (): boolean => workerHeap.freeBytes < workerHeap.limitBytes / 4;

export class CacheBudget {
  readonly #heap: HeapShare;
  #heldBytes = 0;
  #isClosed = false;

  constructor(heap = workerHeap) {
    this.#heap = heap;
  }

  /** Returns false if there is no room. */
  take(bytes: number): boolean {
    if (this.#isClosed || this.#heap.freeBytes - bytes < this.#heap.limitBytes / 2) return false;
    this.#heldBytes += bytes;
    this.#heap.add(bytes);
    return true;
  }

  release(bytes: number): void {
    if (this.#isClosed) return;
    this.#heldBytes -= bytes;
    this.#heap.add(-bytes);
  }

  /** Releases everything. A step that is still running may use the budget afterwards. */
  close(): void {
    this.release(this.#heldBytes);
    this.#isClosed = true;
  }
}
