/**
 * Bounds the heap of the worker calls that wait for jobs (long polls), and shares it fairly. Each call is
 * charged to a holder: its user, or its queue if there is no user.
 *
 * For example, a single user's workers can take about half of the budget, and further calls fail with
 * OVERLOADED. A second user can still take half of the rest.
 *
 * Invariant: a holder is granted memory only if its new total fits in what was free, so room remains for
 * others.
 */

import { KvError } from '../../foundation/errors.ts';
import { ChurnMap } from '../../foundation/maps/churn_map.ts';
import type { WorkRequest } from '../../layer_rules/queue/work_codec.ts';
import { type HeapShare, workerHeap } from '../../storage/heap_account.ts';

/**
 * The heap that is counted for each worker's call while it waits for a job. This is what such a call uses
 * over REST, which needs more memory than the other protocols.
 */
const CALL_HEAP_BYTES = 8 * 1024;
const FENCE_HEAP_BYTES = 8;

export class WaitBudget {
  readonly #heldBy = new ChurnMap<string, number>();
  readonly #heap: HeapShare;

  constructor(heap = workerHeap) {
    this.#heap = heap;
  }

  /**
   * Reserves memory for one waiting call, and returns the function that releases it.
   * @throws KvError OVERLOADED
   */
  take(holder: string, { prefix, held }: Pick<WorkRequest, 'prefix' | 'held'>): () => void {
    const bytes = CALL_HEAP_BYTES + prefix.length + FENCE_HEAP_BYTES * (held?.length ?? 0);
    if ((this.#heldBy.get(holder) ?? 0) + bytes > this.#heap.freeBytes)
      throw new KvError(
        'OVERLOADED',
        'too many workers wait for jobs: use fewer, or give the node more heap',
      );
    this.#add(holder, bytes);
    return () => this.#add(holder, -bytes);
  }

  #add(holder: string, bytes: number): void {
    const total = (this.#heldBy.get(holder) ?? 0) + bytes;
    if (total === 0) this.#heldBy.delete(holder);
    else this.#heldBy.set(holder, total);
    this.#heap.add(bytes);
  }
}
