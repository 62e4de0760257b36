/**
 * The union of granted key ranges, used to test whether a request is fully covered.
 *
 * Invariants:
 * - Ranges are merged, sorted, disjoint and non-empty. A request that spans adjacent grants therefore lies in
 *   a single range.
 * - An empty request range is never covered.
 */
import { compareKeys, keyAfter } from '../../foundation/record.ts';

interface CoveredRange {
  readonly start: Uint8Array;
  end: Uint8Array;
}

export interface KeysOrRange {
  readonly key: Uint8Array;
  /** If set, selects the range [key, end). Otherwise selects only `key`. */
  readonly end: Uint8Array | undefined;
}

export class RangeSet {
  private readonly merged: CoveredRange[] = [];

  constructor(parts: Iterable<KeysOrRange>) {
    const sorted: CoveredRange[] = [];
    for (const { key, end } of parts) {
      const covered = { start: key, end: end ?? keyAfter(key) };
      if (compareKeys(covered.start, covered.end) < 0) sorted.push(covered);
    }
    sorted.sort((a, b) => compareKeys(a.start, b.start));
    for (const next of sorted) {
      const last = this.merged.at(-1);
      if (last === undefined || compareKeys(last.end, next.start) < 0) this.merged.push(next);
      else if (compareKeys(last.end, next.end) < 0) last.end = next.end;
    }
  }

  coversKey(key: Uint8Array): boolean {
    const found = this.floorRange(key);
    return found !== undefined && compareKeys(key, found.end) < 0;
  }

  /** Whether every key of [start, end) is in the set. */
  coversRange(start: Uint8Array, end: Uint8Array): boolean {
    if (compareKeys(start, end) >= 0) return false;
    const found = this.floorRange(start);
    return found !== undefined && compareKeys(end, found.end) <= 0;
  }

  /** Returns the last range that starts at or before `key`. */
  private floorRange(key: Uint8Array): CoveredRange | undefined {
    let low = 0;
    let high = this.merged.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const { start } = this.merged[middle] as CoveredRange;
      if (compareKeys(start, key) <= 0) low = middle + 1;
      else high = middle;
    }
    return this.merged[low - 1];
  }
}
