/**
 * Bounds the memory of the calls that wait for jobs.
 *
 * Invariant: a holder gets at most as much as it leaves free, so there is room for the others.
 */
import { ChurnMap } from '../../foundation/churn_map.ts';
import { KvError } from '../../foundation/errors.ts';
import { callHeap, heapShareBytes } from '../../storage/process_memory.ts';
import type { WorkRequest } from '../../wire/queue/work_codec.ts';

/** What a waiting REST request holds, which is more than a call of any other protocol. */
const CALL_HEAP_BYTES = 8 * 1024;
const FENCE_HEAP_BYTES = 8;

export class WaitBudget {
  readonly #heldBy = new ChurnMap<string, number>();
  #freeBytes: number;

  constructor(maxBytes = heapShareBytes('waitingWorkers')) {
    this.#freeBytes = maxBytes;
  }

  /**
   * Returns the function that gives the memory back.
   * @throws KvError OVERLOADED
   */
  take(holder: string, { prefix, held }: Pick<WorkRequest, 'prefix' | 'held'>): () => void {
    const bytes = CALL_HEAP_BYTES + prefix.length + FENCE_HEAP_BYTES * (held?.length ?? 0);
    if ((this.#heldBy.get(holder) ?? 0) + bytes > this.#freeBytes)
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
    this.#freeBytes -= bytes;
    callHeap.heldBytes += bytes;
  }
}
