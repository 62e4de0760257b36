/**
 * Remembers keys by a 64-bit hash, in an open-addressing table outside the heap.
 *
 * Invariant: the table has at most 128 MiB. Once it is full, it still recognises the keys that it holds.
 */
import type { Key } from '../client/types/store_types.ts';

export const MAX_SEEN_KEYS = 12_000_000;

export class SeenKeys {
  /** Two words for each slot. The second is odd in a used one. */
  #table = new Int32Array(2_048);
  #size = 0;

  get isFull(): boolean {
    return this.#size >= MAX_SEEN_KEYS;
  }

  /** Adds the key, and returns whether it was there. */
  repeats(key: Key): boolean {
    let [low, high] = [0x811c9dc5, 0x9e3779b9];
    for (const byte of typeof key === 'string' ? Buffer.from(key) : key) {
      low = Math.imul(low ^ byte, 0x85ebca6b);
      low ^= low >>> 15;
      high = Math.imul(high ^ byte, 0xc2b2ae35);
      high ^= high >>> 13;
    }
    return this.#add(low, high | 1);
  }

  #add(low: number, high: number): boolean {
    const table = this.#table;
    const mask = table.length - 1;
    let at = (low << 1) & mask;
    for (; table[at + 1] !== 0; at = (at + 2) & mask)
      if (table[at] === low && table[at + 1] === high) return true;
    if (this.isFull) return false;
    table[at] = low;
    table[at + 1] = high;
    if (++this.#size <= 0.75 * (table.length / 2)) return false;
    [this.#table, this.#size] = [new Int32Array(2 * table.length), 0];
    for (let from = 0; from < table.length; from += 2)
      if (table[from + 1] !== 0) this.#add(table[from]!, table[from + 1]!);
    return false;
  }
}
