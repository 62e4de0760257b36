// The merge consumer (merge.ts) for compaction: writes the retained records into table blocks
// (block_builder.ts).
//
//   range    +0 u32 smallestKey  +4 u32 smallestKeyLength  +8 u32 largestKey  +12 u32 largestKeyLength
//
// The ranges are the key ranges in the levels below the output. They are inclusive, sorted and disjoint.
//
// Invariant: a tombstone at or below the compact revision is dropped only if its key is in none of the
// ranges.

import { ADDED, addEntry, CUT as BUILDER_CUT, TOO_LARGE as BUILDER_TOO_LARGE } from './block_builder';
import { compareBytes } from './compare';
import { flagsOf, keyLengthOf, keyOf, valueLengthOf } from './entry';
import {
  advance,
  CUT,
  currentOf,
  DISORDERED,
  DONE,
  firstInput,
  OUT_FULL,
  PAUSE,
  prepareInputs,
  rankOf,
  TOO_LARGE,
} from './merge';
import { DROPPED, decideRetention, KEPT_LAST, markProcessed, TOMBSTONE } from './merge_collect';

const RANGE_BYTES: u32 = 16;
/** Bytes charged to the budget per record, in addition to its key and value. */
const RECORD_COST: u32 = 32;

let ranges: u32 = 0;
let rangesEnd: u32 = 0;
let merged: u32 = 0;

/** Sets the key ranges of the levels below the output. Tombstones in these ranges are kept. */
export function setRangesBelow(list: u32, count: u32): void {
  ranges = list;
  rangesEnd = list + count * RANGE_BYTES;
}

/** Returns the bytes that the last `mergeInto` call processed. */
export function mergedBytes(): u32 {
  return merged;
}

/**
 * Returns true if a lower level may contain the key.
 * REQUIRES: calls come in ascending key order.
 */
function mayExistBelow(descriptor: u32): bool {
  const key = keyOf(descriptor);
  const length = keyLengthOf(descriptor);
  for (; ranges < rangesEnd; ranges += RANGE_BYTES)
    if (compareBytes(load<u32>(ranges, 8), load<u32>(ranges, 12), key, length) >= 0) break;
  return ranges < rangesEnd && compareBytes(load<u32>(ranges), load<u32>(ranges, 4), key, length) <= 0;
}

/**
 * Merges into a builder until it stops accepting records (OUT_FULL, TOO_LARGE, CUT), `bytesLimit` bytes are
 * processed (PAUSE), or an input needs its next window.
 */
export function mergeInto(builder: u32, compactRevision: f64, bytesLimit: u32): u32 {
  merged = 0;
  while (merged < bytesLimit) {
    const status = prepareInputs();
    if (status != DONE) return status;
    const input = firstInput();
    if (input == 0) return DONE;
    const descriptor = currentOf(input);
    const retention = decideRetention(descriptor, compactRevision);
    if (retention == DISORDERED) return DISORDERED | (rankOf(input) << 8);
    const dropped =
      retention == DROPPED ||
      (retention == KEPT_LAST && (flagsOf(descriptor) & TOMBSTONE) != 0 && !mayExistBelow(descriptor));
    if (!dropped) {
      const added = addEntry(builder, descriptor);
      if (added != ADDED)
        return added == BUILDER_CUT ? CUT : added == BUILDER_TOO_LARGE ? TOO_LARGE : OUT_FULL;
    }
    markProcessed(descriptor, retention);
    merged += keyLengthOf(descriptor) + valueLengthOf(descriptor) + RECORD_COST;
    advance(input);
  }
  return PAUSE;
}
