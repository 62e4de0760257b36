// A ring of a memtable's newest records, so that a watch finds a few changes without walking its range.
//
//   entry   +0 u32 node   +4 u32 version      record r of the memtable is in entry r & recentMask
//
// Invariant: only the writer's thread reads the ring.

import { allocate, IS_UNORDERED, RECENT_MASK, RECENT_RING, RECORD_COUNT } from './arena';
import { nextNode } from './skiplist_node';

/** The caller takes about as long for an entry of the ring as a walk takes for this many keys. */
const KEYS_PER_ENTRY: u32 = 16;

/** A full memtable has about `KEYS_PER_ENTRY` small keys for each entry, so a longer ring is useless. */
export function ringBytes(slotsLog2: u32): u32 {
  return 8 << (slotsLog2 - 2);
}

/** REQUIRES: ensureCapacity(ringBytes(slotsLog2)). */
export function resetRing(slotsLog2: u32): void {
  store<u32>(RECENT_RING, allocate(ringBytes(slotsLog2)));
  store<u32>(RECENT_MASK, (ringBytes(slotsLog2) >> 3) - 1);
}

function entryOf(record: u32): u32 {
  return load<u32>(RECENT_RING) + ((record & load<u32>(RECENT_MASK)) << 3);
}

/** REQUIRES: the record is not counted yet. */
export function addToRing(node: u32, version: u32): void {
  const entry = entryOf(load<u32>(RECORD_COUNT));
  store<u32>(entry, node);
  store<u32>(entry, version, 4);
}

/** The newest record has the age 0. */
export function recentNode(age: u32): u32 {
  return load<u32>(entryOf(load<u32>(RECORD_COUNT) - 1 - age));
}

export function recentVersion(age: u32): u32 {
  return load<u32>(entryOf(load<u32>(RECORD_COUNT) - 1 - age), 4);
}

/**
 * Counts the records from revision `smallest` on. Returns -1 if the ring may lack one, or if it is cheaper
 * to walk the keys from `node` to `stop`.
 */
export function countRecent(node: u32, stop: u32, smallest: f64): i32 {
  const entries = min(load<u32>(RECORD_COUNT), load<u32>(RECENT_MASK) + 1);
  if (entries == 0 || load<u32>(IS_UNORDERED) != 0 || revisionAt(entries - 1) >= smallest) return -1;
  let age: u32 = 0;
  for (; revisionAt(age) >= smallest; age++) {
    for (let keys: u32 = 0; keys < KEYS_PER_ENTRY; keys++) {
      if (node == stop || node == 0) return -1;
      node = nextNode(node);
    }
  }
  return age;
}

function revisionAt(age: u32): f64 {
  return load<f64>(recentVersion(age), 8);
}
