/**
 * Decides how many flushed memtables stay in memory for point reads.
 *
 * A retained memtable is a cache that costs nothing to fill and that compactions do not invalidate. But each
 * one adds a probe to the lookups that it misses. So their number grows only while the oldest one answers
 * many lookups and many others still reach the tree.
 *
 * The lookups of writes count only while the store is also read, because only reads gain from the values.
 */

import { SPARE_MEMTABLES } from '../../foundation/settings/memory_budget.ts';

/** Hits or misses below this share of all lookups do not justify a memtable. */
const MIN_SHARE = 1 / 16;
/** With more misses for each hit of the oldest memtable, the working set is too large to retain. */
const MAX_MISSES_PER_HIT = 4;

/** A store counts as read from this many recent gets on. Each freeze forgets a part of them. */
const MIN_RECENT_GETS = 4096;
const KEPT_GETS_SHARE = 7 / 8;

export class MemtableRetention {
  /** The number of memtables to retain after the next flush. */
  target = 1;
  /** Counts since the last `adjust`. */
  lookups = 0;
  oldestHits = 0;
  misses = 0;
  /** A store counts as read at first, so that a small load is still in memory when its reads begin. */
  recentGets = MIN_RECENT_GETS;
  readonly #hasMemoryFor: (memtables: number) => boolean;

  constructor(hasMemoryFor: (memtables: number) => boolean) {
    this.#hasMemoryFor = hasMemoryFor;
  }

  get isRead(): boolean {
    return this.recentGets >= MIN_RECENT_GETS;
  }

  frozen(): void {
    this.recentGets = Math.floor(this.recentGets * KEPT_GETS_SHARE);
  }

  /** Sets `target` from the lookups that ran while `retained` memtables were in memory. */
  adjust(retained: number): void {
    this.target = Math.max(1, Math.min(SPARE_MEMTABLES, retained + this.#step()));
    while (this.target > 1 && !this.#hasMemoryFor(this.target)) this.target--;
    this.lookups = this.oldestHits = this.misses = 0;
  }

  #step(): number {
    const { oldestHits, misses } = this;
    const minCount = this.lookups * MIN_SHARE;
    if (oldestHits <= minCount || misses > oldestHits * MAX_MISSES_PER_HIT) return -1;
    return misses > minCount ? 1 : 0;
  }
}
