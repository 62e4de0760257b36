/**
 * Shares a tree's tables with reader threads. Each reader gets a slot in table memory (table_memory.ts) and
 * the table directory. The tree's thread loads the blocks that readers missed into the cache, in small
 * batches.
 */
import type { TimerHandle, Timers } from '../../../foundation/ports.ts';
import type { ReaderTree, ReaderTreeSlot } from '../../tree.ts';
import { FILL_RING_SLOTS, type ReaderSlot, SCRATCH_FILL_RING } from './table_memory.ts';
import type { TableSet } from './table_set.ts';

const FILL_POLL_MS = 10;
/** Blocks loaded per batch. A batch takes well under a millisecond. */
const MAX_FILL_BLOCKS = 128;

interface Reader {
  readonly slot: ReaderSlot;
  /** Number of this reader's cache fill requests consumed so far. */
  seen: number;
}

export class ReaderTables implements ReaderTree {
  readonly #set: TableSet;
  readonly #directory: string;
  readonly #timers: Timers;
  readonly #readers = new Map<number, Reader>();
  #timer: TimerHandle | undefined;
  #fillScheduled = false;

  constructor(set: TableSet, directory: string, timers: Timers) {
    this.#set = set;
    this.#directory = directory;
    this.#timers = timers;
  }

  addReader(): ReaderTreeSlot {
    const { memory } = this.#set;
    this.#set.loadAllEntries();
    const slot = memory.addReader();
    this.#readers.set(slot.reader, { slot, seen: this.#fillRequestCount(slot) });
    this.#timer ??= this.#timers.every(FILL_POLL_MS, () => {
      if (!this.#fillScheduled) this.#fillCache();
    });
    return { memory: memory.memory, ...slot, directory: this.#directory };
  }

  removeReader({ reader }: ReaderTreeSlot): void {
    const registered = this.#readers.get(reader);
    if (registered === undefined) return;
    this.#readers.delete(reader);
    this.#set.memory.removeReader(registered.slot);
    if (this.#readers.size === 0) this.close();
  }

  /** Stops polling for cache fill requests. */
  close(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #fillRequestCount(slot: ReaderSlot): number {
    return Atomics.load(this.#set.memory.u32, (slot.scratch + SCRATCH_FILL_RING) >>> 2);
  }

  #fillCache(): void {
    const { cachedBlocks } = this.#set.stats();
    let left = MAX_FILL_BLOCKS;
    for (const reader of this.#readers.values()) {
      const requestCount = this.#fillRequestCount(reader.slot);
      // Skip requests that the ring has overwritten. The reader repeats them on its next miss.
      let waiting = Math.min((requestCount - reader.seen) >>> 0, FILL_RING_SLOTS);
      const ring = ((reader.slot.scratch + SCRATCH_FILL_RING) >>> 2) + 1;
      for (; waiting > 0 && left > 0; waiting--, left--)
        this.#set.prefetchBlock(
          Atomics.load(this.#set.memory.u32, ring + (((requestCount - waiting) >>> 0) % FILL_RING_SLOTS)),
        );
      reader.seen = (requestCount - waiting) >>> 0;
    }
    // Fill a cold cache without waiting for the timer. For a full cache, that would keep this thread busy for
    // little gain.
    this.#fillScheduled = left === 0 && this.#set.stats().cachedBlocks - cachedBlocks > MAX_FILL_BLOCKS / 2;
    if (this.#fillScheduled) this.#timers.afterIo(() => this.#fillCache());
  }
}
