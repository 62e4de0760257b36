// Packs a frozen memtable into table blocks within the memtable's own memory, and builds the table's bloom
// filter.
//
//   cursor   +0  u32 node      the node to resume at, 0 at the end
//            +4  u32 version   the version to resume at, 0: the newest
//            +8  u32 records   packed so far
//            +16 descriptor    the record being added
//
// Invariants:
// - The flush never writes below the memtable's `top` or to its scratch areas (stage, batch, cursor, header),
//   because other threads keep reading the memtable.
// - The cursor and the builder are in a region after `top` that only the flush uses.

import { HEAD } from './arena';
import { ADDED, addEntry } from './block_builder';
import { addHashToBloom } from './bloom';
import { describeVersion, valueLengthOf } from './memtable';
import { nextNode, nodeKeyLength, nodeVersions } from './skiplist_node';

/** The byte budget is spent; call `flushStep` again. The other status codes are those of `addEntry`. */
export const PAUSED: u32 = 4;
/** Every record was added; the last block may be open. */
export const FLUSHED: u32 = 5;

const DESCRIPTOR: u32 = 16;

/** Sets a cursor to the memtable's first record. */
export function flushStart(cursor: u32): void {
  store<u32>(cursor, nextNode(HEAD));
  store<u32>(cursor, 0, 4);
  store<u32>(cursor, 0, 8);
}

/**
 * Adds records to the builder until about `budgetBytes` of keys and values are added (PAUSED), the builder
 * needs the caller to act (FULL, TOO_LARGE, CUT), or no records remain (FLUSHED). Keeps only the newest of
 * each key's versions at or below `compactRevision`.
 */
export function flushStep(cursor: u32, builder: u32, compactRevision: f64, budgetBytes: u32): u32 {
  const descriptor = cursor + DESCRIPTOR;
  let node = load<u32>(cursor);
  let version = load<u32>(cursor, 4);
  let records = load<u32>(cursor, 8);
  let bytes: u32 = 0;
  let answer = FLUSHED;
  while (node != 0) {
    if (version == 0) version = nodeVersions(node);
    if (bytes >= budgetBytes) {
      answer = PAUSED;
      break;
    }
    describeVersion(descriptor, node, version);
    answer = addEntry(builder, descriptor);
    if (answer != ADDED) break;
    answer = FLUSHED;
    records++;
    bytes += nodeKeyLength(node) + valueLengthOf(version);
    version = load<f64>(version, 8) <= compactRevision ? 0 : load<u32>(version);
    if (version == 0) node = nextNode(node);
  }
  store<u32>(cursor, node);
  store<u32>(cursor, version, 4);
  store<u32>(cursor, records, 8);
  return answer;
}

/** Adds `count` u64 hashes (of a builder) to the filter of `blocks` blocks at `bits`. */
export function addHashes(bits: u32, blocks: u32, hashes: u32, count: u32): void {
  const end = hashes + (count << 3);
  for (let at = hashes; at < end; at += 8) addHashToBloom(bits, blocks, load<u64>(at));
}
