/**
 * Shares a tree's tables with reader threads. Each reader gets a slot in table memory (table_memory.ts) and
 * the table directory. The tree's thread loads the blocks that readers missed into the cache, in small
 * batches.
 */
import type { TimerHandle, Timers } from '../../../ports.ts';
import type { SharedTree, SharedTreePlace } from '../../tree.ts';
import { type ReaderPlace, SCRATCH_WISHES, WISHES } from './table_memory.ts';
import type { TableSet } from './table_set.ts';

const WISHES_MS = 10;
/** Blocks loaded per batch. A batch takes well under a millisecond. */
const MAX_BROUGHT = 128;

interface Reader {
  readonly place: ReaderPlace;
  /** Number of this reader's cache fill requests consumed so far. */
  seen: number;
}

export class SharedTables implements SharedTree {
  readonly #set: TableSet;
  readonly #directory: string;
  readonly #timers: Timers;
  readonly #readers = new Map<number, Reader>();
  #timer: TimerHandle | undefined;
  #continues = false;

  constructor(set: TableSet, directory: string, timers: Timers) {
    this.#set = set;
    this.#directory = directory;
    this.#timers = timers;
  }

  addReader(): SharedTreePlace {
    const { memory } = this.#set;
    const place = memory.addReader();
    this.#readers.set(place.reader, { place, seen: this.#wishes(place) });
    this.#timer ??= this.#timers.every(WISHES_MS, () => {
      if (!this.#continues) this.#bring();
    });
    return { memory: memory.memory, ...place, directory: this.#directory };
  }

  removeReader({ reader }: SharedTreePlace): void {
    const known = this.#readers.get(reader);
    if (known === undefined) return;
    this.#readers.delete(reader);
    this.#set.memory.removeReader(known.place);
    if (this.#readers.size === 0) this.close();
  }

  /** Stops polling for cache fill requests. */
  close(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #wishes(place: ReaderPlace): number {
    return Atomics.load(this.#set.memory.u32, (place.scratch + SCRATCH_WISHES) >>> 2);
  }

  #bring(): void {
    const { cachedBlocks } = this.#set.stats();
    let left = MAX_BROUGHT;
    for (const reader of this.#readers.values()) {
      const wishes = this.#wishes(reader.place);
      // Skip requests that the ring has overwritten. The reader repeats them on its next miss.
      let waiting = Math.min((wishes - reader.seen) >>> 0, WISHES);
      const ring = ((reader.place.scratch + SCRATCH_WISHES) >>> 2) + 1;
      for (; waiting > 0 && left > 0; waiting--, left--)
        this.#set.bring(Atomics.load(this.#set.memory.u32, ring + (((wishes - waiting) >>> 0) % WISHES)));
      reader.seen = (wishes - waiting) >>> 0;
    }
    // Fill a cold cache without waiting for the timer. For a full cache, that would keep this thread busy for
    // little gain.
    this.#continues = left === 0 && this.#set.stats().cachedBlocks - cachedBlocks > MAX_BROUGHT / 2;
    if (this.#continues) this.#timers.afterIo(() => this.#bring());
  }
}
