/**
 * Index of entries by key prefix. Finds the entries that cover a key or overlap a range.
 *
 * Invariants:
 * - Entries are unique and sorted by prefix.
 * - An entry's parent is the entry with the longest proper prefix of its own prefix.
 */
import { compareKeys } from '../foundation/record.ts';

interface PrefixEntry<T> {
  readonly prefix: Uint8Array;
  /** Maintained by the index. */
  parent: T | undefined;
}

export class PrefixIndex<T extends PrefixEntry<T>> {
  /** Sorted by prefix. */
  readonly entries: readonly T[];

  /** REQUIRES: the prefixes are unique. */
  constructor(entries: readonly T[]) {
    this.entries = entries.toSorted((a, b) => compareKeys(a.prefix, b.prefix));
    const ancestors: T[] = [];
    for (const entry of this.entries) {
      while (ancestors.length > 0 && !startsWith(entry.prefix, (ancestors.at(-1) as T).prefix))
        ancestors.pop();
      entry.parent = ancestors.at(-1);
      ancestors.push(entry);
    }
  }

  find(prefix: Uint8Array): T | undefined {
    const entry = this.entries[this.floorIndex(prefix)];
    return entry !== undefined && compareKeys(entry.prefix, prefix) === 0 ? entry : undefined;
  }

  /**
   * Returns the entry with the longest prefix of `key`. Its ancestors are the other matches.
   *
   * Every prefix that sorts between the match and `key` starts with the match. The search can therefore walk
   * up from the last entry at or before `key`.
   */
  longestMatch(key: Uint8Array): T | undefined {
    let entry = this.entries[this.floorIndex(key)];
    while (entry !== undefined && !startsWith(key, entry.prefix)) entry = entry.parent;
    return entry;
  }

  /** Adds every entry whose prefix overlaps [start, end) to `found`. */
  collectOverlapping(start: Uint8Array, end: Uint8Array, found: Set<T>): void {
    for (let entry = this.longestMatch(start); entry !== undefined; entry = entry.parent) found.add(entry);
    for (let at = this.floorIndex(start) + 1; at < this.entries.length; at++) {
      const entry = this.entries[at] as T;
      if (compareKeys(entry.prefix, end) >= 0) break;
      found.add(entry);
    }
  }

  /** Returns the index of the last prefix at or before `key`, or -1. */
  private floorIndex(key: Uint8Array): number {
    let low = 0;
    let high = this.entries.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compareKeys((this.entries[middle] as T).prefix, key) <= 0) low = middle + 1;
      else high = middle;
    }
    return low - 1;
  }
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  if (key.length < prefix.length) return false;
  for (let at = 0; at < prefix.length; at++) if (key[at] !== prefix[at]) return false;
  return true;
}
