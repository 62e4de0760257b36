/**
 * A program that callgrind runs: `full_cache.js CHECKOUT DIRECTORY`. It counts the misses of two full block
 * caches that differ only in their free memory: one extent in the first, and 10,000 in the second.
 *
 * In each window a table is dropped, as after a merge. Misses then fill the cache again, and further ones
 * evict. The program drives the cache itself, because a store can neither arrange nor report its fragments.
 */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Caches from '../../src/storage/tables/lookup/block_cache.ts';
import type * as Memories from '../../src/storage/tables/lookup/table_memory.ts';
import { CACHE } from './protocol.ts';
import { type Case, count, PASSES } from './windows.ts';

/** The place of a block's length in its index entry (docs/internals/formats/table_memory.md). */
const RAW_LENGTH_AT = 28;
/** A large block does not fit into the hole that a small one leaves. */
const [SMALL_BYTES, LARGE_BYTES] = [2048, 4096];
const HOLES = 10_000;
const BLOCKS_PER_HOLE = 5;
const TABLE_BLOCKS = 2_000;
const EVICTING_BLOCKS = 100;

const [checkout = '', directory = ''] = process.argv.slice(2);
const load = (name: string) =>
  import(pathToFileURL(join(checkout, 'build/src/storage/tables/lookup', name)).href);
const { BlockCache, ENTRY_BYTES }: typeof Caches = await load('block_cache.js');
const { TableMemory }: typeof Memories = await load('table_memory.js');

function check(holds: boolean, problem: string): void {
  if (!holds) throw new Error(problem);
}

/** @param extents The number of separate places that the holes must form. */
function fullCache(name: string, extents: number, isHole: (block: number) => boolean): Case {
  const memory = new TableMemory('release');
  const cache = new BlockCache(memory, HOLES * BLOCKS_PER_HOLE * SMALL_BYTES);
  const indexOf = (blocks: number, blockBytes: number): number[] => {
    const first = memory.mustAllocate(blocks * ENTRY_BYTES);
    const entries = Array.from({ length: blocks }, (_, at) => first + at * ENTRY_BYTES);
    for (const entry of entries) memory.u32[(entry + RAW_LENGTH_AT) >>> 2] = blockBytes;
    return entries;
  };
  const miss = (entry: number): void => {
    // A full cache admits a block at its second miss.
    const frame = cache.admit(entry) || cache.admit(entry);
    check(frame !== 0, 'the cache has not admitted a block');
    cache.publish(entry, frame);
  };
  const small = indexOf(HOLES * BLOCKS_PER_HOLE, SMALL_BYTES);
  const large = indexOf((HOLES * SMALL_BYTES) / LARGE_BYTES, LARGE_BYTES);
  const unread = indexOf(PASSES * EVICTING_BLOCKS, LARGE_BYTES);
  small.forEach(miss);
  const dropped = small.filter((_, block) => isHole(block));
  const holes = new Set(dropped.map((entry) => cache.frameOf(entry)));
  const found = [...holes].filter((frame) => !holes.has(frame - SMALL_BYTES)).length;
  check(found === extents, `the holes form ${found} extents, expected ${extents}`);
  for (const entry of dropped) cache.drop(entry, 1);
  large.forEach(miss);
  const table = large.slice(-TABLE_BLOCKS);
  const step = async (): Promise<void> => {
    const { evictions } = cache;
    cache.drop(table[0]!, TABLE_BLOCKS);
    table.forEach(miss);
    unread.splice(-EVICTING_BLOCKS).forEach(miss);
    check(cache.evictions >= evictions + EVICTING_BLOCKS, 'the cache is not full');
  };
  return { name, step, steps: 1, operations: TABLE_BLOCKS + EVICTING_BLOCKS, stepMs: 0 };
}

await count(directory, [
  fullCache(CACHE.whole, 1, (block) => block >= HOLES * (BLOCKS_PER_HOLE - 1)),
  fullCache(CACHE.fragmented, HOLES, (block) => block % BLOCKS_PER_HOLE === 0),
]);
process.exit();
