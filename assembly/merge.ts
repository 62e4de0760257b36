// Merges the blocks of several inputs (sorted runs of tables) into one stream, in record order or in reverse.
//
//   input   +0  u32 descriptors   the decoded part of the current block; capacity MAX_BLOCK_ENTRIES
//           +4  u32 keys          buffer for the keys of a block
//           +8  u32 keysBytes
//           +12 u32 raw           buffer for a decompressed payload
//           +16 u32 rawBytes
//           +20 u32 blocks        the blocks in the input's read window, in read order
//           +24 u32 blockCount
//           +28 u32 nextBlock     the next block to decode
//           +32 u32 at            descriptor of the current record
//           +36 u32 last          descriptor of the part's last record in merge direction
//           +40 u32 flags         LAST_WINDOW: no more blocks follow. SEEKING: seek point not reached.
//                                 From bit 16: the restart point at which the block goes on, or 0
//           +44 u32 rank          a lower rank is newer and wins between equal records
//           +48                   for table_range.ts, which supplies windows from the block cache
//   block   +0 u32 payload  +4 u32 payloadLength (as stored)  +8 u32 rawLength  +12 u32 compression
//
// JavaScript loads checksum-verified blocks into the windows and repeatedly calls a consumer (mergeInto,
// collectNewest, collectNewestReverse, collectVersions, collectRetained). The consumer returns when it is
// done, its output is full, or an input needs its next window. The state is global to the instance, so a
// memory runs one merge at a time.
//
// Invariants:
// - `order` lists the inputs that have a current record, sorted by that record.
// - An input that exhausts its window leaves `order`, and the merge pauses until that input is refilled.
// - Out-of-order records are reported as corruption and never emitted.

import { decodeEntries, findRestart, restartAt, restartCount } from './block_reader';
import { compareBytes } from './compare';
import { compareDescriptors, copyShort, DESCRIPTOR_BYTES, keyLengthOf, keyOf, modRevisionOf } from './entry';
import { lz4Decompress } from './lz4';

export const INPUT_BYTES: u32 = 64;
export const BLOCK_BYTES: u32 = 16;
export const LAST_WINDOW: u32 = 1;
export const SEEKING: u32 = 2;
const RESUME_SHIFT: u32 = 16;
const FLAG_MASK: u32 = (1 << RESUME_SHIFT) - 1;
/** After a seek, a block is decoded in parts: one restart interval first, then this many at a time. */
const PART_RESTARTS: u32 = 3;

/**
 * Status codes of the consumers. NEED_WINDOW, DAMAGED, DISORDERED and NO_VALUE also carry the input's rank:
 * code | rank << 8.
 */
export const DONE: u32 = 0;
export const NEED_WINDOW: u32 = 1;
/** The block before `nextBlock` of the input is malformed. */
export const DAMAGED: u32 = 2;
/** The input's current record is out of order. */
export const DISORDERED: u32 = 3;
/** The output is full. The caller must drain it and call again. */
export const OUT_FULL: u32 = 4;
/** The call reached its limit, and at least one more record exists. */
export const MORE: u32 = 5;
/** The record does not fit even in the empty output region. */
export const TOO_LARGE: u32 = 6;
/** Compaction: the value table lacks the value that the input's current record refers to. */
export const NO_VALUE: u32 = 7;
/** Compaction: the call has spent its byte budget. */
export const PAUSE: u32 = 8;

export let inputs: u32 = 0;
export let inputCount: u32 = 0;
let order: u32 = 0;
let orderCount: u32 = 0;
/** Number of inputs whose first block has been loaded. */
let startedInputs: u32 = 0;
/** The input that has exhausted its block, or 0 if none. */
let exhaustedInput: u32 = 0;
export let reverse: bool = false;
/**
 * Bounds of the merge. SEEKING inputs start at the seek key. The stop key is exclusive, or inclusive in
 * reverse. Address 0 means no bound.
 */
export let seekKey: u32 = 0;
export let seekLength: u32 = 0;
let seekRevision: f64 = 0;
export let stopKey: u32 = 0;
export let stopLength: u32 = 0;

/** Buffer for the last key the consumer saw: MAX_ENTRY_KEY bytes plus slack. Valid only if `hasLast`. */
let lastKey: u32 = 0;
let lastKeyLength: u32 = 0;
let hasLast: bool = false;

/** Decoding and passing a record takes about as long as reading this many bytes. */
const RECORD_COST_BYTES: u32 = 48;
let decodedBytes: f64 = 0;

/** Returns the cost of the blocks that the merge has decoded since the last call. */
export function takeDecodedBytes(): f64 {
  const bytes = decodedBytes;
  decodedBytes = 0;
  return bytes;
}

/**
 * Starts a merge. `table` holds the inputs, newest first. `orderArea` needs 4 bytes per input, and
 * `lastKeyArea` needs MAX_ENTRY_KEY bytes plus slack. SEEKING inputs start at the first record at or after
 * (`seek`, `revision`), or in reverse at the last record before it. A `stop` of 0 means no end bound.
 */
export function startMerge(
  table: u32,
  count: u32,
  orderArea: u32,
  lastKeyArea: u32,
  isReverse: u32,
  seek: u32,
  seekBytes: u32,
  revision: f64,
  stop: u32,
  stopBytes: u32,
): void {
  decodedBytes = 0;
  inputs = table;
  inputCount = count;
  order = orderArea;
  orderCount = 0;
  startedInputs = 0;
  exhaustedInput = 0;
  lastKey = lastKeyArea;
  lastKeyLength = 0;
  hasLast = false;
  reverse = isReverse != 0;
  seekKey = seek;
  seekLength = seekBytes;
  seekRevision = revision;
  stopKey = stop;
  stopLength = stopBytes;
}

export function currentOf(input: u32): u32 {
  return load<u32>(input, 32);
}

/** Returns the last decoded record of the input's current block, in merge direction. */
export function lastRecordOfBlock(input: u32): u32 {
  return load<u32>(input, 36);
}

export function rankOf(input: u32): u32 {
  return load<u32>(input, 44);
}

/** Counts the block's records that sort before (`key`, `revision`). */
function countBefore(descriptors: u32, count: u32, key: u32, keyLength: u32, revision: f64): u32 {
  let low: u32 = 0;
  let high = count;
  while (low < high) {
    const middle = (low + high) >> 1;
    const descriptor = descriptors + middle * DESCRIPTOR_BYTES;
    const side = compareBytes(keyOf(descriptor), keyLengthOf(descriptor), key, keyLength);
    if (side < 0 || (side == 0 && modRevisionOf(descriptor) > revision)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * Decompresses a payload (u32 raw length, then an LZ4 block). Returns false if it is malformed or its length
 * differs from `rawLength`.
 */
function decompress(source: u32, length: u32, target: u32, capacity: u32, rawLength: u32): bool {
  if (length < 4 || rawLength > capacity || load<u32>(source) != rawLength) return false;
  return lz4Decompress(source + 4, length - 4, target, rawLength) == (rawLength as i32);
}

/**
 * Decodes the input's next block, or part of a block, that has records within the bounds. Returns DONE,
 * NEED_WINDOW or DAMAGED. Leaves `at` 0 if the input is exhausted.
 */
function loadBlock(input: u32): u32 {
  store<u32>(input, 0, 32);
  while (true) {
    const isNew = load<u32>(input, 40) >> RESUME_SHIFT == 0;
    if (isNew) {
      if (load<u32>(input, 28) >= load<u32>(input, 24))
        return (load<u32>(input, 40) & LAST_WINDOW) != 0 ? DONE : NEED_WINDOW | (rankOf(input) << 8);
      store<u32>(input, load<u32>(input, 28) + 1, 28);
    }
    const block = load<u32>(input, 20) + (load<u32>(input, 28) - 1) * BLOCK_BYTES;
    let payload = load<u32>(block);
    let length = load<u32>(block, 4);
    if (load<u32>(block, 12) != 0) {
      const rawLength = load<u32>(block, 8);
      if (isNew && !decompress(payload, length, load<u32>(input, 12), load<u32>(input, 16), rawLength))
        return DAMAGED | (rankOf(input) << 8);
      payload = load<u32>(input, 12);
      length = rawLength;
    }
    const count = decodePart(input, payload, length);
    if (count <= 0) return DAMAGED | (rankOf(input) << 8);
    decodedBytes += ((isNew ? length : 0) + (count as u32) * RECORD_COST_BYTES) as f64;
    const descriptors = load<u32>(input);
    if (reverse ? boundReverse(input, descriptors, count) : boundForward(input, descriptors, count))
      return DONE;
  }
}

/** Decodes the next part of a block and notes where the block goes on. Returns the count, or less than 1. */
function decodePart(input: u32, payload: u32, length: u32): i32 {
  const restarts = restartCount(payload, length);
  if (restarts == 0) return 0;
  const flags = load<u32>(input, 40);
  const resume = flags >> RESUME_SHIFT;
  let from: u32 = 0;
  let to = restarts;
  if (resume != 0) {
    from = reverse ? resume - min(resume, PART_RESTARTS) : resume;
    to = reverse ? resume : min(resume + PART_RESTARTS, restarts);
  } else if ((flags & SEEKING) != 0) {
    const found = findRestart(payload, length, restarts, seekKey, seekLength, seekRevision);
    if (found < 0) return found;
    from = found;
    to = from + 1;
  }
  const next = reverse ? from : to == restarts ? 0 : to;
  store<u32>(input, (flags & FLAG_MASK) | (next << RESUME_SHIFT), 40);
  const start = restartAt(payload, length, restarts, from);
  const end = restartAt(payload, length, restarts, to);
  return decodeEntries(start, end, load<u32>(input), load<u32>(input, 4), load<u32>(input, 8));
}

function endInput(input: u32): void {
  store<u32>(input, (load<u32>(input, 40) & FLAG_MASK) | LAST_WINDOW, 40);
  store<u32>(input, load<u32>(input, 28), 24);
}

/**
 * Sets `at` and `last` for a decoded block. Returns false if no record is within the bounds. Ends the input
 * if the block reaches the stop key.
 */
function boundForward(input: u32, descriptors: u32, count: u32): bool {
  let from: u32 = 0;
  const flags = load<u32>(input, 40);
  if ((flags & SEEKING) != 0) {
    from = countBefore(descriptors, count, seekKey, seekLength, seekRevision);
    if (from == count) return false;
    store<u32>(input, flags & ~SEEKING, 40);
  }
  const last = descriptors + (count - 1) * DESCRIPTOR_BYTES;
  if (stopKey != 0 && compareBytes(keyOf(last), keyLengthOf(last), stopKey, stopLength) >= 0) {
    count = countBefore(descriptors, count, stopKey, stopLength, Infinity);
    endInput(input);
    if (from >= count) return false;
  }
  store<u32>(input, descriptors + from * DESCRIPTOR_BYTES, 32);
  store<u32>(input, descriptors + (count - 1) * DESCRIPTOR_BYTES, 36);
  return true;
}

function boundReverse(input: u32, descriptors: u32, count: u32): bool {
  const flags = load<u32>(input, 40);
  if ((flags & SEEKING) != 0) {
    count = countBefore(descriptors, count, seekKey, seekLength, seekRevision);
    if (count == 0) return false;
    store<u32>(input, flags & ~SEEKING, 40);
  }
  let from: u32 = 0;
  if (stopKey != 0 && compareBytes(keyOf(descriptors), keyLengthOf(descriptors), stopKey, stopLength) < 0) {
    from = countBefore(descriptors, count, stopKey, stopLength, Infinity);
    endInput(input);
    if (from >= count) return false;
  }
  store<u32>(input, descriptors + (count - 1) * DESCRIPTOR_BYTES, 32);
  store<u32>(input, descriptors + from * DESCRIPTOR_BYTES, 36);
  return true;
}

/** Returns true if the current record of input `a` precedes that of input `b` in the merge. */
function comesBefore(a: u32, b: u32): bool {
  const x = currentOf(a);
  const y = currentOf(b);
  const side = compareBytes(keyOf(x), keyLengthOf(x), keyOf(y), keyLengthOf(y));
  if (side != 0) return reverse ? side > 0 : side < 0;
  const p = modRevisionOf(x);
  const q = modRevisionOf(y);
  if (p != q) return reverse ? p < q : p > q;
  return rankOf(a) < rankOf(b);
}

/** Inserts an input into `order`, sorted by its current record. */
function insert(input: u32): void {
  let at: u32 = orderCount;
  for (; at > 0; at--) {
    const other = load<u32>(order + ((at - 1) << 2));
    if (!comesBefore(input, other)) break;
    store<u32>(order + (at << 2), other);
  }
  store<u32>(order + (at << 2), input);
  orderCount++;
}

/**
 * Loads blocks until every input is in `order` or exhausted. Returns DONE, or the status of the load that
 * failed.
 */
export function prepareInputs(): u32 {
  if (exhaustedInput == 0 && startedInputs == inputCount) return DONE;
  if (exhaustedInput != 0) {
    const status = loadBlock(exhaustedInput);
    if (status != DONE) return status;
    if (currentOf(exhaustedInput) != 0) insert(exhaustedInput);
    exhaustedInput = 0;
  }
  while (startedInputs < inputCount) {
    const input = inputs + startedInputs * INPUT_BYTES;
    const status = loadBlock(input);
    if (status != DONE) return status;
    if (currentOf(input) != 0) insert(input);
    startedInputs++;
  }
  return DONE;
}

/**
 * Returns the input that holds the next record, or 0 at the end.
 * REQUIRES: `prepareInputs` returned DONE.
 */
export function firstInput(): u32 {
  return orderCount == 0 ? 0 : load<u32>(order);
}

/**
 * Returns the record with the next record's key and revision in an input of `minRank` or more, or 0.
 * REQUIRES: `prepareInputs` returned DONE, and there is a next record.
 */
export function equalRecord(minRank: u32): u32 {
  const first = currentOf(load<u32>(order));
  for (let at: u32 = 1; at < orderCount; at++) {
    const input = load<u32>(order + (at << 2));
    if (compareDescriptors(first, currentOf(input)) != 0) break;
    if (rankOf(input) >= minRank) return currentOf(input);
  }
  return 0;
}

/** Advances the first input to the record `next` and re-sorts it within `order`. */
function reorder(input: u32, next: u32): void {
  store<u32>(input, next, 32);
  const count = orderCount;
  let at: u32 = 1;
  for (; at < count; at++) {
    const other = load<u32>(order + (at << 2));
    if (comesBefore(input, other)) break;
    store<u32>(order + ((at - 1) << 2), other);
  }
  store<u32>(order + ((at - 1) << 2), input);
}

/** Removes the first input from `order` after it has exhausted its block. */
function removeFirstInput(input: u32): void {
  orderCount--;
  for (let at: u32 = 0; at < orderCount; at++)
    store<u32>(order + (at << 2), load<u32>(order + ((at + 1) << 2)));
  exhaustedInput = input;
}

/** Moves the first input to its next record. */
export function advance(input: u32): void {
  const at = currentOf(input);
  if (at == load<u32>(input, 36)) removeFirstInput(input);
  else reorder(input, reverse ? at - DESCRIPTOR_BYTES : at + DESCRIPTOR_BYTES);
}

/** Advances the first input past the versions of its current key within the current block. */
export function advanceKey(input: u32): void {
  let at = currentOf(input);
  const last = load<u32>(input, 36);
  const key = keyOf(at);
  // Equal keys share one address, except across restart points.
  while (at != last) {
    at = reverse ? at - DESCRIPTOR_BYTES : at + DESCRIPTOR_BYTES;
    if (keyOf(at) != key) {
      reorder(input, at);
      return;
    }
  }
  removeFirstInput(input);
}

/**
 * Compares the record's key with the last key seen. A negative result means out of order in a forward merge.
 * Returns 1 for the first key.
 */
export function compareToLastKey(descriptor: u32): i32 {
  return hasLast ? compareBytes(keyOf(descriptor), keyLengthOf(descriptor), lastKey, lastKeyLength) : 1;
}

export function rememberKey(descriptor: u32): void {
  const length = keyLengthOf(descriptor);
  copyShort(lastKey, keyOf(descriptor), length);
  lastKeyLength = length;
  hasLast = true;
}
