// Turns a block of keys into hints (table_hints.ts). Only the tree's thread calls this.

import { restartAt, restartCount } from './block_reader';
import { BLOOM_SEED } from './bloom';
import { equalBytes } from './compare';
import {
  copyShort,
  DESCRIPTOR_BYTES,
  entryShared,
  entrySuffix,
  entryUnshared,
  keyLengthOf,
  readEntry,
} from './entry';
import { isSeparated } from './handle';
import { hashBytes } from './hash';
import { loadAll } from './packed_keys';
import { homeOf, MAX_PROBES, PAGE_MASK, pageOf, SLOT_BYTES, writeHint } from './table_hints';
import { ENTRY_BYTES, valueTableOf } from './table_lookup';

const MAX_KEY_BYTES: u32 = 4096;
/** A new hint waits in a list: u32 the first slot to try, u32 its page, then the hint. */
const LISTED_BYTES: u32 = 8 + SLOT_BYTES;
const MAX_LIST_BYTES: u32 = 1024 * LISTED_BYTES;

/**
 * Adds hints for the keys of the verified block of `entry`. Overwrites 33 KiB at `work`.
 * REQUIRES: the table has hints, and belongs to the version.
 */
export function addHints(version: u32, table: u32, entry: u32, payload: u32, work: u32): void {
  const length = load<u32>(entry, 28);
  const restarts = restartCount(payload, length);
  const descriptor = work;
  const key = work + DESCRIPTOR_BYTES;
  // If the block continues the versions of a key, that key is the separator of the block before.
  let keyLength: u32 = entry == load<u32>(table, 24) ? 0 : load<u32>(entry - ENTRY_BYTES, 4);
  if (restarts == 0 || keyLength > MAX_KEY_BYTES) return;
  if (keyLength != 0) copyShort(key, load<u32>(table, 32) + load<u32>(entry - ENTRY_BYTES), keyLength);
  const end = restartAt(payload, length, restarts, restarts);
  const list = key + 2 * MAX_KEY_BYTES;
  let listEnd = list;
  for (let at = payload; at < end && listEnd - list < MAX_LIST_BYTES;) {
    at = readEntry(at, end, at == payload ? 0 : keyLength, descriptor);
    if (at == 0 || keyLengthOf(descriptor) > MAX_KEY_BYTES) break;
    if (keyLengthOf(descriptor) == keyLength && equalBytes(key + entryShared, entrySuffix, entryUnshared))
      continue;
    copyShort(key + entryShared, entrySuffix, entryUnshared);
    keyLength = keyLengthOf(descriptor);
    const values = isSeparated(descriptor) ? valueTableOf(version, descriptor) : 0;
    if (values == 0 || !writeHint(listEnd + 8, values, descriptor)) continue;
    const hash = hashBytes(key, keyLength, BLOOM_SEED);
    const page = pageOf(table, load<u32>(table, 44), hash);
    store<u32>(listEnd, page + homeOf(hash));
    store<u32>(listEnd, page, 4);
    store<u16>(listEnd, hash as u16, 8 + 14);
    listEnd += LISTED_BYTES;
  }
  loadAll(list, listEnd, LISTED_BYTES);
  for (let listed = list; listed < listEnd; listed += LISTED_BYTES) insert(listed);
}

/** Drops the hint if no slot near its home is free. */
function insert(listed: u32): void {
  const page = load<u32>(listed, 4);
  for (
    let i: u32 = 0, at = load<u32>(listed) - page;
    i < MAX_PROBES;
    i++, at = (at + SLOT_BYTES) & PAGE_MASK
  ) {
    if (load<u32>(page + at) != 0) continue;
    store<u32>(page + at, load<u32>(listed, 12), 4);
    store<u64>(page + at, load<u64>(listed, 16), 8);
    atomic.store<u32>(page + at, load<u32>(listed, 8));
    return;
  }
}
