/**
 * Decides which tables have hints, and owns their memory. Hints are a hash index from a key to the record of
 * its separated value (assembly/table_hints.ts). They take 21 bytes for a key, and its cached block about 50.
 *
 * A table earns hints by its gets. The next gets allocate their pages, and later ones fill them block by
 * block, so no get takes long.
 *
 * Invariants:
 * - The pages count as part of the block cache, which evicts a table's hints when it needs their space.
 * - All pages are zeroed before the table points to them, and it no longer does when they are retired.
 */
import { type BlockCache, ENTRY_BYTES } from './block_cache.ts';
import type { LookupScratch } from './lookup_scratch.ts';
import { HINTS_WORD, type OpenTable } from './open_table.ts';
import type { TableMemory } from './table_memory.ts';

const PAGES_WORD = 20;
const USED_WORD = 21;
/** The size of most frames, so that pages and frames reuse each other's memory. */
const PAGE_BYTES = 4096;
/** A quarter of the slots stays empty. */
const KEYS_PER_PAGE = 192;
const PAGES_PER_STEP = 32;
/** A table gets hints after this many gets of separated values, and one more for every eighth block. */
const MIN_GETS = 256;
/** A table's hints can be evicted for another table's if no get has used them during this many misses. */
const IDLE_GETS = 8192;
/** Below this ratio of separated to other bytes, most values may lie with their keys and get no hints. */
const MIN_SEPARATED_RATIO = 4;

interface Hints {
  readonly directory: number;
  /** The number of pages allocated so far. */
  pages: number;
}

export class TableHints {
  readonly #memory: TableMemory;
  readonly #cache: BlockCache;
  readonly #scratch: LookupScratch;
  /** Oldest first. */
  readonly #hints = new Map<OpenTable, Hints>();
  #getsSinceSweep = 0;

  constructor(memory: TableMemory, cache: BlockCache, scratch: LookupScratch) {
    this.#memory = memory;
    this.#cache = cache;
    this.#scratch = scratch;
    cache.evictHints = () => this.drop(this.#hints.keys().next().value!);
  }

  /** Counts a get that has needed a block of this table. May evict frames. */
  countGet(table: OpenTable): void {
    this.#getsSinceSweep++;
    if (this.#directoryOf(table) !== 0 || ++table.unhintedGets < MIN_GETS + (table.info.blockCount >>> 3))
      return;
    const hints = this.#hints.get(table) ?? this.#begin(table);
    if (hints !== undefined && this.#addPages(table, hints)) return;
    this.drop(table);
    table.unhintedGets = -IDLE_GETS;
  }

  /** Whether the table has hints, but none yet for the block of `entry`. */
  lacks(table: OpenTable, entry: number): boolean {
    return this.#directoryOf(table) !== 0 && this.#memory.u8[this.#flagOf(table, entry)] === 0;
  }

  /** Adds the hints of a block. REQUIRES: `lacks` is true, and the table belongs to the version. */
  fill(version: number, table: OpenTable, entry: number, payload: number): void {
    this.#memory.u8[this.#flagOf(table, entry)] = 1;
    this.#scratch.addHints(version, table.address, entry, payload);
  }

  drop(table: OpenTable): void {
    const hints = this.#hints.get(table);
    if (hints === undefined) return;
    this.#hints.delete(table);
    table.unhintedGets = 0;
    const { u32 } = this.#memory;
    Atomics.store(u32, (table.address >>> 2) + HINTS_WORD, 0);
    for (let page = 0; page < hints.pages; page++)
      this.#cache.retireHints(u32[(hints.directory >>> 2) + page]!, PAGE_BYTES);
    this.#cache.retireHints(hints.directory, directoryBytes(table));
  }

  #directoryOf(table: OpenTable): number {
    return this.#memory.u32[(table.address >>> 2) + HINTS_WORD]!;
  }

  #flagOf(table: OpenTable, entry: number): number {
    return this.#directoryOf(table) + 4 * pagesOf(table) + (entry - table.entries) / ENTRY_BYTES;
  }

  #begin(table: OpenTable): Hints | undefined {
    const { referencedBytes = 0, dataBytes } = table.info;
    if (!table.hasLongHandles || referencedBytes < MIN_SEPARATED_RATIO * dataBytes) return undefined;
    const bytes = pagesOf(table) * PAGE_BYTES + directoryBytes(table);
    if (!this.#cache.makeRoomForHints(bytes)) this.#dropIdle();
    const directory = this.#cache.makeRoomForHints(bytes) ? this.#allocate(directoryBytes(table)) : 0;
    if (directory === 0) return undefined;
    this.#memory.u32[(table.address >>> 2) + USED_WORD] = 1;
    return this.#hints.getOrInsert(table, { directory, pages: 0 });
  }

  /** Publishes the hints after their last page. Returns false if the cache has no room. */
  #addPages(table: OpenTable, hints: Hints): boolean {
    const memory = this.#memory;
    const pages = pagesOf(table);
    for (const end = Math.min(pages, hints.pages + PAGES_PER_STEP); hints.pages < end; hints.pages++) {
      const page = this.#allocate(PAGE_BYTES);
      if (page === 0) return false;
      memory.u32[(hints.directory >>> 2) + hints.pages] = page;
    }
    if (hints.pages < pages) return true;
    memory.u32[(table.address >>> 2) + PAGES_WORD] = pages;
    Atomics.store(memory.u32, (table.address >>> 2) + HINTS_WORD, hints.directory);
    return true;
  }

  #allocate(bytes: number): number {
    const address = this.#cache.allocateHints(bytes);
    // Buffer's `fill` is faster on shared memory than that of a typed array.
    if (address !== 0) Buffer.prototype.fill.call(this.#memory.u8, 0, address, address + bytes);
    return address;
  }

  #dropIdle(): void {
    if (this.#getsSinceSweep < IDLE_GETS) return;
    this.#getsSinceSweep = 0;
    for (const table of this.#hints.keys())
      if (Atomics.exchange(this.#memory.u32, (table.address >>> 2) + USED_WORD, 0) === 0) this.drop(table);
  }
}

const pagesOf = ({ info }: OpenTable): number => Math.ceil(info.keyCount / KEYS_PER_PAGE);
const directoryBytes = (table: OpenTable): number => 4 * pagesOf(table) + table.info.blockCount;
