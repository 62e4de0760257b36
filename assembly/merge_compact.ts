// The merge consumer (merge.ts) for compaction: writes the retained records into table blocks
// (block_builder.ts).
//
//   range    +0 u32 smallestKey  +4 u32 smallestKeyLength  +8 u32 largestKey  +12 u32 largestKeyLength
//
// The ranges are the key ranges in the levels below the output. They are inclusive, sorted and disjoint.
//
// The value tables that the merge collects are its last inputs. Their records are never kept for their own
// sake: one replaces a kept record whose handle refers to it, and so moves to the output.
//
// Invariants:
// - A tombstone at or below the compact revision is dropped only if its key is in none of the ranges.
// - No handle in the output refers to a collected table.

import { ADDED, addEntry } from './block_builder';
import { compareBytes } from './compare';
import { flagsOf, keyLengthOf, keyOf, valueLengthOf } from './entry';
import { fileOfHandle, findFile, handleOf, isSeparated, lengthOfHandle } from './handle';
import {
  advance,
  currentOf,
  DISORDERED,
  DONE,
  equalRecord,
  firstInput,
  NO_VALUE,
  OUT_FULL,
  PAUSE,
  prepareInputs,
  rankOf,
} from './merge';
import { DROPPED, decideRetention, KEPT_LAST, markProcessed, TOMBSTONE } from './merge_collect';

const RANGE_BYTES: u32 = 16;
/** Bytes charged to the budget per record, in addition to its key and value. */
const RECORD_COST: u32 = 32;

let ranges: u32 = 0;
let rangesEnd: u32 = 0;
let merged: u32 = 0;
let refusal: u32 = 0;
let valueFiles: u32 = 0;
let valueFileCount: u32 = 0;
let firstValueRank: u32 = 0;

/** Declares that the inputs from `firstRank` on are the value tables with these ascending f64 numbers. */
export function setValueInputs(firstRank: u32, fileNumbers: u32, count: u32): void {
  firstValueRank = firstRank;
  valueFiles = fileNumbers;
  valueFileCount = count;
}

/** After OUT_FULL, returns the status with which the builder refused the record. */
export function mergeRefusal(): u32 {
  return refusal;
}

/** Returns the record itself, or the one with its value if that must move. Returns 0 if that is missing. */
function withMovedValue(descriptor: u32): u32 {
  if (!isSeparated(descriptor)) return descriptor;
  const handle = handleOf(descriptor);
  if (handle == 0) return 0;
  if (findFile(valueFiles, valueFileCount, 8, fileOfHandle(handle)) < 0) return descriptor;
  const whole = equalRecord(firstValueRank);
  return whole != 0 && !isSeparated(whole) && valueLengthOf(whole) == lengthOfHandle(handle) ? whole : 0;
}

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
 * Merges into a builder until it stops accepting records (OUT_FULL), `bytesLimit` bytes are processed
 * (PAUSE), or an input needs its next window.
 */
export function mergeInto(builder: u32, compactRevision: f64, bytesLimit: u32): u32 {
  merged = 0;
  while (merged < bytesLimit) {
    const status = prepareInputs();
    if (status != DONE) return status;
    const input = firstInput();
    if (input == 0) return DONE;
    let descriptor = currentOf(input);
    if (rankOf(input) >= firstValueRank) {
      // Passing a value costs a read, but no write.
      merged += (valueLengthOf(descriptor) >> 2) + RECORD_COST;
      advance(input);
      continue;
    }
    const retention = decideRetention(descriptor, compactRevision);
    if (retention == DISORDERED) return DISORDERED | (rankOf(input) << 8);
    const dropped =
      retention == DROPPED ||
      (retention == KEPT_LAST && (flagsOf(descriptor) & TOMBSTONE) != 0 && !mayExistBelow(descriptor));
    if (!dropped) {
      descriptor = withMovedValue(descriptor);
      if (descriptor == 0) return NO_VALUE | (rankOf(input) << 8);
      refusal = addEntry(builder, descriptor);
      if (refusal != ADDED) return OUT_FULL;
    }
    markProcessed(descriptor, retention);
    merged += keyLengthOf(descriptor) + valueLengthOf(descriptor) + RECORD_COST;
    advance(input);
  }
  return PAUSE;
}
