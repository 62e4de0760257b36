// Feeds a merge (merge.ts) from the block cache, so that a short range costs about one lookup for each run.
// Each window is one block, found through the table's index in memory (table_lookup.ts).
//
//   input  +48 u32 firstSlot  +52 u32 endSlot    the run's table slots in a version
//          +56 u32 slot  +60 u32 entry           the block being read; `entry` is 0 before the first
//
// Invariants:
// - Only the tree's thread calls this, because the state of a merge is global to the instance.
// - The caller keeps the frames of the inputs from being reused until the merge has ended.

import { compareBytes } from './compare';
import {
  DAMAGED,
  DISORDERED,
  INPUT_BYTES,
  inputCount,
  inputs,
  LAST_WINDOW,
  NEED_WINDOW,
  PAUSE,
  reverse,
  SEEKING,
  seekKey,
  seekLength,
  stopKey,
  stopLength,
} from './merge';
import { collectNewest, collectNewestReverse, useCachedValues } from './merge_collect';
import { cachedFrame, ENTRY_BYTES, findEntry, TABLE_SLOT_BYTES } from './table_lookup';

/** Bounds the time of one merge, which may pass many records that are above its revision. */
const MAX_BLOCKS: u32 = 512;

let blocksLeft: u32 = 0;
/** The input whose block is not cached. */
let waiting: u32 = 0;

/** Rewinds the inputs. REQUIRES: `beginMerge` was called. */
export function beginCached(scratch: u32, version: u32, maxValues: u32): void {
  useCachedValues(scratch, version, maxValues);
  blocksLeft = MAX_BLOCKS;
  for (let rank: u32 = 0; rank < inputCount; rank++) {
    const input = inputs + rank * INPUT_BYTES;
    store<u64>(input, 0, 24);
    store<u32>(input, seekKey == 0 ? 0 : SEEKING, 40);
    store<u32>(input, firstSlot(load<u32>(input, 48), load<u32>(input, 52)), 56);
    store<u32>(input, 0, 60);
  }
}

function compareSmallest(table: u32, key: u32, keyLength: u32): i32 {
  return compareBytes(load<u32>(table, 8), load<u32>(table, 12), key, keyLength);
}

function compareLargest(table: u32, key: u32, keyLength: u32): i32 {
  return compareBytes(load<u32>(table, 16), load<u32>(table, 20), key, keyLength);
}

function compareSeparator(table: u32, entry: u32, key: u32, keyLength: u32): i32 {
  return compareBytes(load<u32>(table, 32) + load<u32>(entry), load<u32>(entry, 4), key, keyLength);
}

/** Returns the slot at which the merge enters a run. It lies outside the run if no table is in range. */
function firstSlot(first: u32, end: u32): u32 {
  if (seekKey == 0) return reverse ? end - TABLE_SLOT_BYTES : first;
  let low: u32 = 0;
  let high = (end - first) / TABLE_SLOT_BYTES;
  while (low < high) {
    const middle = (low + high) >> 1;
    const table = load<u32>(first + middle * TABLE_SLOT_BYTES);
    const order = reverse
      ? compareSmallest(table, seekKey, seekLength)
      : compareLargest(table, seekKey, seekLength);
    if (order < 0) low = middle + 1;
    else high = middle;
  }
  return first + (reverse ? low - 1 : low) * TABLE_SLOT_BYTES;
}

function lastEntry(table: u32): u32 {
  return load<u32>(table, 24) + (load<u32>(table, 28) - 1) * ENTRY_BYTES;
}

function isEntryOf(table: u32, entry: u32): bool {
  return entry >= load<u32>(table, 24) && entry <= lastEntry(table);
}

/** Returns the entry at which the merge enters a table. REQUIRES: the seek key does not exclude the table. */
function firstEntry(table: u32): u32 {
  if (reverse) {
    if (seekKey == 0 || compareLargest(table, seekKey, seekLength) < 0) return lastEntry(table);
  } else if (seekKey == 0 || compareSmallest(table, seekKey, seekLength) >= 0) return load<u32>(table, 24);
  return findEntry(table, seekKey, seekLength);
}

function haveSameSeparator(table: u32, a: u32, b: u32): bool {
  const length = load<u32>(b, 4);
  return (
    load<u32>(a, 4) == length && compareSeparator(table, a, load<u32>(table, 32) + load<u32>(b), length) == 0
  );
}

/**
 * Returns true if the block holds only versions of one key, and the block before it holds a newer version of
 * that key at or below `revision`.
 */
function isSuperseded(table: u32, entry: u32, revision: f64): bool {
  if (entry <= load<u32>(table, 24) || entry > lastEntry(table)) return false;
  const before = entry - ENTRY_BYTES;
  return load<f64>(before, 16) <= revision && haveSameSeparator(table, before, entry);
}

/** Returns the first entry from `entry` on, in merge direction, that is not superseded. Steps double. */
function skipSuperseded(table: u32, entry: u32, revision: f64): u32 {
  for (let step = ENTRY_BYTES; isSuperseded(table, entry, revision);) {
    const far = reverse ? entry - step : entry + step;
    if (isSuperseded(table, far, revision) && haveSameSeparator(table, entry, far)) {
      entry = far;
      step <<= 1;
    } else if (step == ENTRY_BYTES) entry = far;
    else step = ENTRY_BYTES;
  }
  return entry;
}

/** Returns true if the block, and so every later one in merge direction, lies beyond the stop key. */
function isPastStop(table: u32, entry: u32): bool {
  if (stopKey == 0) return false;
  if (reverse) return compareSeparator(table, entry, stopKey, stopLength) < 0;
  if (entry == load<u32>(table, 24)) return compareSmallest(table, stopKey, stopLength) >= 0;
  return compareSeparator(table, entry - ENTRY_BYTES, stopKey, stopLength) >= 0;
}

/** Moves an input to its next block. Returns false if it has none. */
function nextBlock(input: u32, revision: f64): bool {
  let slot = load<u32>(input, 56);
  let entry = load<u32>(input, 60);
  while (slot >= load<u32>(input, 48) && slot < load<u32>(input, 52)) {
    const table = load<u32>(slot);
    if (load<f64>(table, 56) <= revision) {
      entry = entry == 0 ? firstEntry(table) : reverse ? entry - ENTRY_BYTES : entry + ENTRY_BYTES;
      entry = skipSuperseded(table, entry, revision);
      if (isEntryOf(table, entry)) {
        store<u32>(input, slot, 56);
        store<u32>(input, entry, 60);
        return !isPastStop(table, entry);
      }
    }
    slot = reverse ? slot - TABLE_SLOT_BYTES : slot + TABLE_SLOT_BYTES;
    entry = 0;
  }
  return false;
}

function setWindow(input: u32, payload: u32): void {
  const block = load<u32>(input, 20);
  store<u32>(block, payload);
  store<u32>(block, load<u32>(load<u32>(input, 60), 28), 4);
  store<u32>(block, 0, 12);
  store<u32>(input, 1, 24);
  store<u32>(input, 0, 28);
}

/**
 * Supplies the block for which `collectCached` returned NEED_WINDOW. A payload that the cache did not admit
 * is copied. REQUIRES: it fits into the input's `raw` buffer.
 */
export function supplyBlock(payload: u32): void {
  const entry = load<u32>(waiting, 60);
  if (payload != load<u32>(entry, 32)) {
    memory.copy(load<u32>(waiting, 12), payload, load<u32>(entry, 28));
    payload = load<u32>(waiting, 12);
  }
  setWindow(waiting, payload);
}

/**
 * Runs `collectNewest` or its reverse on cached blocks, and returns its status without a rank. After
 * NEED_WINDOW, DAMAGED and DISORDERED, the scratch area names the table and the entry. Returns PAUSE once the
 * merge has read MAX_BLOCKS.
 */
export function collectCached(
  scratch: u32,
  revision: f64,
  tombstones: u32,
  keysOnly: u32,
  limit: u32,
  maxBytes: f64,
): u32 {
  while (true) {
    const result = reverse
      ? collectNewestReverse(revision, tombstones, keysOnly, limit, maxBytes)
      : collectNewest(revision, tombstones, keysOnly, limit, maxBytes);
    const status = result & 0xff;
    const input = inputs + (result >> 8) * INPUT_BYTES;
    if (status == NEED_WINDOW) {
      if (!nextBlock(input, revision)) {
        store<u32>(input, load<u32>(input, 40) | LAST_WINDOW, 40);
        continue;
      }
      if (blocksLeft-- == 0) return PAUSE;
      const frame = cachedFrame(scratch, load<u32>(input, 60));
      if (frame != 0) {
        setWindow(input, frame);
        continue;
      }
      waiting = input;
    } else if (status != DAMAGED && status != DISORDERED) return status;
    store<u32>(scratch, load<u32>(load<u32>(input, 56)), 76);
    store<u32>(scratch, load<u32>(input, 60), 80);
    return status;
  }
}
