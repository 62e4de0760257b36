// Merge consumers (merge.ts) that collect pages of records for JavaScript: for scans, version history and
// snapshots.
//
// The output is a list of descriptors (entry.ts) and a region that holds each record's key followed by its
// value. A separated value that is not cached stays a handle (handle.ts), and counts against the limit with
// its own length.
//
// Invariants:
// - Calls append to the current page until `collectedTaken` is called. Limits apply per page.
// - A record is collected whole or not at all.
// - A consumer returns MORE only if another visible record follows.
// - In reverse, a key's versions arrive oldest first. The best version so far (the candidate) is held after
//   the collected records, across calls, until the key changes.

import {
  copyShort,
  DESCRIPTOR_BYTES,
  flagsOf,
  keyLengthOf,
  keyOf,
  modRevisionOf,
  valueLengthOf,
  valueOf,
} from './entry';
import { handleOf, isSeparated, lengthOfHandle, SEPARATED } from './handle';
import {
  advance,
  advanceKey,
  compareToLastKey,
  currentOf,
  DISORDERED,
  DONE,
  firstInput,
  lastRecordOfBlock,
  MORE,
  OUT_FULL,
  prepareInputs,
  rankOf,
  rememberKey,
  TOO_LARGE,
} from './merge';
import { withCachedValue } from './table_lookup';

export const TOMBSTONE: u32 = 1;
const SLACK: u32 = 16;

let region: u32 = 0;
let regionEnd: u32 = 0;
let list: u32 = 0;
let listCapacity: u32 = 0;

let count: u32 = 0;
let top: u32 = 0;
let bytes: f64 = 0;
let needed: u32 = 0;

/** True once the caller has consumed the page. The next call starts a new one. */
let taken: bool = true;

/** True once the newest visible version of the last key has been found. */
let decided: bool = false;
/** Revision of the most recently processed record of the last key. */
let lastRevision: f64 = Infinity;
/** True once the last key had a version at or below the compact revision. Older versions are dropped. */
let superseded: bool = false;
/** Reverse only: a candidate version of the last key is at list index `count`, with its bytes at `top`. */
let hasCandidate: bool = false;

/** Nonzero if the merge runs in table memory, where it finds cached values. */
let cacheVersion: u32 = 0;
let cacheScratch: u32 = 0;
/** The records of a page beyond this many are collected without their values. */
let valueLimit: u32 = u32.MAX_VALUE;

export function useCachedValues(scratch: u32, version: u32, maxValues: u32): void {
  valueLimit = maxValues;
  cacheScratch = scratch;
  cacheVersion = version;
}

/** Resets the collector for a new merge. */
export function resetCollect(): void {
  decided = false;
  lastRevision = Infinity;
  superseded = false;
  hasCandidate = false;
  count = 0;
  taken = true;
}

/**
 * Switches to new output buffers.
 * REQUIRES: the caller has consumed the page and leaves the old buffers unchanged until the next call.
 */
export function collectInto(regionStart: u32, regionBytes: u32, descriptors: u32, capacity: u32): void {
  if (hasCandidate && count != 0) copyDescriptor(list, list + count * DESCRIPTOR_BYTES);
  if (hasCandidate && list != descriptors) copyDescriptor(descriptors, list);
  count = 0;
  region = regionStart;
  regionEnd = regionStart + regionBytes - SLACK;
  list = descriptors;
  listCapacity = capacity;
  taken = true;
}

/** Marks the current page as consumed. */
export function collectedTaken(): void {
  taken = true;
}

/** Returns the number of records in the current page. */
export function collectedCount(): u32 {
  return count;
}

/** Returns the size of the current page's keys and values, the separated ones included. */
export function collectedBytes(): f64 {
  return bytes;
}

/** Returns the end address of the current page's keys and values. */
export function collectedEnd(): u32 {
  return top;
}

/** Returns the required region size after TOO_LARGE. */
export function neededBytes(): u32 {
  return needed;
}

function copyDescriptor(to: u32, from: u32): void {
  for (let at: u32 = 0; at < DESCRIPTOR_BYTES; at += 16) v128.store(to + at, v128.load(from + at));
}

function beginPage(): void {
  if (!taken) return;
  taken = false;
  if (hasCandidate) {
    const candidate = list + count * DESCRIPTOR_BYTES;
    const keyLength = keyLengthOf(candidate);
    memory.copy(region, keyOf(candidate), keyLength + valueLengthOf(candidate));
    if (count != 0) copyDescriptor(list, candidate);
    store<u32>(list, region);
    store<u32>(list, region + keyLength, 8);
  }
  count = 0;
  top = region;
  bytes = 0;
}

/** Copies a record to the end of the page without counting it yet. Returns DONE, OUT_FULL or TOO_LARGE. */
function stageRecord(descriptor: u32, keysOnly: bool): u32 {
  if (count >= valueLimit) keysOnly = true;
  if (isSeparated(descriptor) && !keysOnly && cacheVersion != 0)
    descriptor = withCachedValue(cacheScratch, cacheVersion, descriptor);
  const keyLength = keyLengthOf(descriptor);
  const valueLength = keysOnly ? 0 : valueLengthOf(descriptor);
  const length = keyLength + valueLength;
  if (count == listCapacity) return OUT_FULL;
  if (length + 8 > regionEnd - top) {
    needed = length + 8 + SLACK;
    return count == 0 ? TOO_LARGE : OUT_FULL;
  }
  const to = list + count * DESCRIPTOR_BYTES;
  copyDescriptor(to, descriptor);
  store<u32>(to, top);
  store<u32>(to, top + keyLength, 8);
  store<u32>(to, valueLength, 12);
  if (keysOnly) {
    store<u32>(to, flagsOf(descriptor) & ~SEPARATED, 60);
    // A value that is left out needs no address, so its length stands there.
    store<u32>(
      to,
      isSeparated(descriptor) ? lengthOfHandle(handleOf(descriptor)) : valueLengthOf(descriptor),
      8,
    );
  }
  copyShort(top, keyOf(descriptor), keyLength);
  if (valueLength != 0) memory.copy(top + keyLength, valueOf(descriptor), valueLength);
  return DONE;
}

/** Adds the staged record to the page. */
function commitRecord(): void {
  const placed = list + count * DESCRIPTOR_BYTES;
  const length = keyLengthOf(placed) + valueLengthOf(placed);
  top += length;
  bytes += (isSeparated(placed) ? keyLengthOf(placed) + lengthOfHandle(handleOf(placed)) : length) as f64;
  count++;
}

/** Collects each key's newest version at or below `revision`. Skips deleted keys if `tombstones` is 0. */
export function collectNewest(revision: f64, tombstones: u32, keysOnly: u32, limit: u32, maxBytes: f64): u32 {
  beginPage();
  while (true) {
    const status = prepareInputs();
    if (status != DONE) return status;
    const input = firstInput();
    if (input == 0) return DONE;
    const descriptor = currentOf(input);
    const side = compareToLastKey(descriptor);
    if (side < 0) return DISORDERED | (rankOf(input) << 8);
    if (side > 0) {
      rememberKey(descriptor);
      decided = false;
    }
    if (!decided) {
      if (modRevisionOf(descriptor) > revision) {
        advance(input);
        continue;
      }
      if (tombstones != 0 || (flagsOf(descriptor) & TOMBSTONE) == 0) {
        if (count >= limit || bytes >= maxBytes) return MORE;
        const room = stageRecord(descriptor, keysOnly != 0);
        if (room != DONE) return room;
        commitRecord();
      }
      decided = true;
    }
    advanceKey(input);
  }
}

/**
 * Like `collectNewest`, in descending key order.
 * REQUIRES: the merge runs in reverse.
 */
export function collectNewestReverse(
  revision: f64,
  tombstones: u32,
  keysOnly: u32,
  limit: u32,
  maxBytes: f64,
): u32 {
  beginPage();
  while (true) {
    const status = prepareInputs();
    if (status != DONE) return status;
    const input = firstInput();
    const descriptor = input == 0 ? 0 : currentOf(input);
    const side = descriptor == 0 ? -1 : compareToLastKey(descriptor);
    if (side != 0) {
      if (hasCandidate) {
        if (side > 0) return DISORDERED | (rankOf(input) << 8);
        if (tombstones != 0 || (flagsOf(list + count * DESCRIPTOR_BYTES) & TOMBSTONE) == 0) {
          if (count >= limit || bytes >= maxBytes) return MORE;
          commitRecord();
        }
        hasCandidate = false;
      }
      if (descriptor == 0) return DONE;
      rememberKey(descriptor);
    }
    const best = newestOfGroup(descriptor, lastRecordOfBlock(input), revision);
    if (best != 0) {
      const before = hasCandidate ? modRevisionOf(list + count * DESCRIPTOR_BYTES) : -1;
      if (modRevisionOf(best) > before) {
        const room = stageRecord(best, keysOnly != 0);
        if (room != DONE) return room;
        hasCandidate = true;
      }
    }
    advanceKey(input);
  }
}

/**
 * Walks backwards over the records that share this record's key address. Returns the newest at or below
 * `revision`, or 0 if there is none.
 */
function newestOfGroup(descriptor: u32, last: u32, revision: f64): u32 {
  const key = keyOf(descriptor);
  let best: u32 = 0;
  for (let at = descriptor; keyOf(at) == key; at -= DESCRIPTOR_BYTES) {
    if (modRevisionOf(at) <= revision) best = at;
    if (at == last) break;
  }
  return best;
}

/**
 * Checks the next record against the previous one and resets the per-key state on a new key. Returns 0 for a
 * new record, 1 for a duplicate, or DISORDERED.
 */
function checkOrder(descriptor: u32): u32 {
  const side = compareToLastKey(descriptor);
  if (side < 0) return DISORDERED;
  if (side > 0) {
    rememberKey(descriptor);
    lastRevision = Infinity;
    superseded = false;
    return 0;
  }
  const revision = modRevisionOf(descriptor);
  return revision > lastRevision ? DISORDERED : revision == lastRevision ? 1 : 0;
}

/** Collects every version with smallest <= modRevision <= largest. */
export function collectVersions(smallest: f64, largest: f64, limit: u32, maxBytes: f64): u32 {
  beginPage();
  while (true) {
    const status = prepareInputs();
    if (status != DONE) return status;
    const input = firstInput();
    if (input == 0) return DONE;
    const descriptor = currentOf(input);
    const order = checkOrder(descriptor);
    if (order == DISORDERED) return DISORDERED | (rankOf(input) << 8);
    const revision = modRevisionOf(descriptor);
    if (order == 0 && revision >= smallest && revision <= largest) {
      if (count >= limit || bytes >= maxBytes) return MORE;
      const room = stageRecord(descriptor, false);
      if (room != DONE) return room;
      commitRecord();
    }
    lastRevision = revision;
    advance(input);
  }
}

/** Collects the versions that a bottom-level compaction at `compactRevision` would keep. */
export function collectRetained(compactRevision: f64, limit: u32, maxBytes: f64): u32 {
  beginPage();
  while (true) {
    const status = prepareInputs();
    if (status != DONE) return status;
    const input = firstInput();
    if (input == 0) return DONE;
    const descriptor = currentOf(input);
    const retention = decideRetention(descriptor, compactRevision);
    if (retention == DISORDERED) return DISORDERED | (rankOf(input) << 8);
    if (retention == KEPT || (retention == KEPT_LAST && (flagsOf(descriptor) & TOMBSTONE) == 0)) {
      if (count >= limit || bytes >= maxBytes) return MORE;
      const room = stageRecord(descriptor, false);
      if (room != DONE) return room;
      commitRecord();
    }
    markProcessed(descriptor, retention);
    advance(input);
  }
}

/** Results of `decideRetention`, which may also return DISORDERED. */
export const KEPT: u32 = 16;
export const DROPPED: u32 = 17;
/**
 * The newest version at or below the compact revision. It is kept unless it is a tombstone that shadows
 * nothing in lower levels.
 */
export const KEPT_LAST: u32 = 18;

/**
 * Decides whether compaction keeps or drops the next record. The caller processes the record, then calls
 * `markProcessed`.
 */
export function decideRetention(descriptor: u32, compactRevision: f64): u32 {
  const order = checkOrder(descriptor);
  if (order == DISORDERED) return DISORDERED;
  if (order == 1 || superseded) return DROPPED;
  return modRevisionOf(descriptor) <= compactRevision ? KEPT_LAST : KEPT;
}

export function markProcessed(descriptor: u32, retention: u32): void {
  lastRevision = modRevisionOf(descriptor);
  if (retention == KEPT_LAST) superseded = true;
}
