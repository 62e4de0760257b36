/**
 * A FIFO queue of unwritten batches that wait for space, for a reset to finish, or for the relaxed flush
 * timer.
 *
 * Invariant: `bytes` is the total size of the queued batches.
 */
import type { Entry } from '../../../raft/types.ts';
import { type Batch, sizeOf } from './batch.ts';

export class BatchQueue {
  bytes = 0;
  #batches: Batch[] = [];
  /** The last batch's entries, while more may be added to it. */
  #openEntries: Entry[] | undefined;

  get length(): number {
    return this.#batches.length;
  }

  push(batch: Batch): void {
    this.#openEntries = undefined;
    this.#batches.push(batch);
    this.bytes += batch.bytes;
  }

  /** Queues entries that have no waiter. Merges them into the last batch until it exceeds `limitBytes`. */
  add(entries: readonly Entry[], limitBytes: number): void {
    const bytes = sizeOf(false, entries, undefined);
    const last = this.#batches.at(-1);
    if (this.#openEntries === undefined || last === undefined || last.bytes > limitBytes) {
      const own = [...entries];
      this.push({ hardState: false, entries: own, mark: undefined, bytes, sync: false, waiter: undefined });
      this.#openEntries = own;
      return;
    }
    for (const entry of entries) this.#openEntries.push(entry);
    last.bytes += bytes;
    this.bytes += bytes;
  }

  /**
   * Dequeues batches in order until `tryWrite` returns false, and returns the rejected batch. That batch
   * stays queued, as does one for which `tryWrite` throws.
   */
  drain(tryWrite: (batch: Batch) => boolean): Batch | undefined {
    this.#openEntries = undefined;
    let done = 0;
    try {
      for (; done < this.#batches.length; done++) {
        const batch = this.#batches[done]!;
        if (!tryWrite(batch)) return batch;
        this.bytes -= batch.bytes;
      }
      return undefined;
    } finally {
      this.#batches.splice(0, done);
    }
  }

  /** Removes and returns all batches. */
  takeAll(): Batch[] {
    const all = this.#batches;
    this.#batches = [];
    this.#openEntries = undefined;
    this.bytes = 0;
    return all;
  }
}
