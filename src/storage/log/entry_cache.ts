/**
 * A byte-bounded cache of the newest log entries. It serves followers that are up to date.
 *
 * It holds the contiguous indexes [first, next) in a ring whose size is a power of two. The owner decides
 * when to `evict`, because an unwritten entry can only be read from here.
 */
import type { Entry } from '../../raft/types.ts';

/** Estimated memory overhead per entry, excluding its data. */
const ENTRY_OVERHEAD_BYTES = 128;

export class EntryCache {
  #ring: (Entry | undefined)[] = new Array<Entry | undefined>(1024).fill(undefined);
  #mask = 1023;
  #first = 1;
  #next = 1;
  #bytes = 0;

  get first(): number {
    return this.#first;
  }

  reset(next: number): void {
    this.#ring.fill(undefined);
    this.#first = next;
    this.#next = next;
    this.#bytes = 0;
  }

  /** REQUIRES: the entry's index is the next one. */
  push(entry: Entry): void {
    if (this.#next - this.#first > this.#mask) this.#grow();
    this.#ring[this.#next & this.#mask] = entry;
    this.#next++;
    this.#bytes += entry.data.length + ENTRY_OVERHEAD_BYTES;
  }

  /**
   * Skips uncached entries so that the next push is for `next`. Clears the cache, because it cannot have
   * gaps.
   */
  skipTo(next: number): void {
    if (this.#first !== this.#next) this.reset(next);
    this.#first = next;
    this.#next = next;
  }

  #grow(): void {
    const ring = new Array<Entry | undefined>(this.#ring.length * 2).fill(undefined);
    const mask = ring.length - 1;
    for (let i = this.#first; i < this.#next; i++) ring[i & mask] = this.#ring[i & this.#mask];
    this.#ring = ring;
    this.#mask = mask;
  }

  #forget(index: number): void {
    const slot = index & this.#mask;
    this.#bytes -= (this.#ring[slot]?.data.length ?? 0) + ENTRY_OVERHEAD_BYTES;
    this.#ring[slot] = undefined;
  }

  /** Drops the entries from `index` on. The next push is for `index`. */
  truncate(index: number): void {
    if (index <= this.#first) {
      this.reset(index);
      return;
    }
    while (this.#next > index) this.#forget(--this.#next);
  }

  dropBefore(index: number): void {
    if (index > this.#next) this.reset(index);
    else while (this.#first < index) this.#forget(this.#first++);
  }

  /** Drops the oldest entries until at most `limitBytes` are held. Keeps entries after `lastIndex`. */
  evict(limitBytes: number, lastIndex = this.#next): void {
    while (this.#bytes > limitBytes && this.#first < this.#next && this.#first <= lastIndex)
      this.#forget(this.#first++);
  }

  get(index: number): Entry | undefined {
    return index >= this.#first && index < this.#next ? this.#ring[index & this.#mask] : undefined;
  }
}
