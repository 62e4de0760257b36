/**
 * Reads the separated values of a page of records. It takes those that the block cache has, and reads the
 * others file by file, neighbouring blocks together.
 *
 * Invariants:
 * - A value is found by its record's key and revision, so a wrong handle is reported as damage.
 * - The meter is charged before anything is read.
 * - While the files are warm, reads are synchronous, but yield after every `SLICE_BYTES`.
 */
import { corruptFile } from '../../../foundation/errors.ts';
import type { ReadMeter, StoredRecord } from '../../../foundation/record.ts';
import { tablePath } from '../format/format.ts';
import { HANDLE_BYTES, handleFile, handleLength, isSeparated } from '../format/handle.ts';
import type { BlockSource, BlockSpan, ReadBudget } from './block_source.ts';
import { FOUND, type LookupScratch, NEED_BLOCK } from './lookup_scratch.ts';
import type { OpenTable } from './open_table.ts';
import { SCRATCH_BLOCK_BYTES } from './table_memory.ts';

/** Reading this many bytes that are not needed costs about as much as another read. */
const MAX_GAP_BYTES = 8 * 1024;
const SLICE_BYTES = 1024 * 1024;

export interface ValueRead {
  /** Whether the call must return synchronously, and so may block on the disk. */
  readonly isSync: boolean;
  /** Whether to offer the blocks to the cache. */
  readonly caches: boolean;
  readonly meter?: ReadMeter | undefined;
}

/** The record at `at` waits for the block of an index entry. */
interface Miss {
  readonly at: number;
  readonly table: OpenTable;
  readonly entry: number;
}

/** The state of one call. */
interface Page extends ValueRead {
  readonly records: StoredRecord[];
  /** Ordered by table and block. A search that goes on in another block is appended. */
  readonly misses: Miss[];
}

export class ValueReader {
  readonly #tables: ReadonlyMap<number, OpenTable>;
  readonly #scratch: LookupScratch;
  readonly #source: BlockSource;
  readonly #budget: ReadBudget;
  readonly #directory: string;

  /** @param tables A live view of the open value tables, by file number. */
  constructor(
    tables: ReadonlyMap<number, OpenTable>,
    scratch: LookupScratch,
    source: BlockSource,
    budget: ReadBudget,
    directory: string,
  ) {
    this.#tables = tables;
    this.#scratch = scratch;
    this.#source = source;
    this.#budget = budget;
    this.#directory = directory;
  }

  /**
   * Replaces each record that has a handle by one with its value.
   * REQUIRES: the value tables stay open until the call has ended.
   * @throws KvError CORRUPT, or what the meter throws
   */
  read(records: StoredRecord[], { isSync, caches, meter }: ValueRead): Promise<void> | undefined {
    let bytes = 0;
    let count = 0;
    for (const record of records) {
      if (!isSeparated(record)) continue;
      bytes += handleLength(record.value);
      count++;
    }
    if (count === 0) return undefined;
    meter?.charge(0, bytes);
    const page: Page = { isSync, caches, records, misses: [] };
    for (let at = 0; at < records.length; at++)
      if (isSeparated(records[at]!)) this.#find(page, at, this.#tableOf(records[at]!), 0, 0);
    // The entries of a table are consecutive in memory.
    page.misses.sort((a, b) => a.entry - b.entry);
    return this.#readMisses(page, 0);
  }

  #tableOf({ value }: StoredRecord): OpenTable {
    const fileNumber = value.length === HANDLE_BYTES ? handleFile(value) : 0;
    const table = this.#tables.get(fileNumber);
    if (table !== undefined) return table;
    const path = tablePath(this.#directory, fileNumber);
    throw corruptFile(path, 0, 'a record refers to this value table, which the manifest does not list');
  }

  #find({ records, misses }: Page, at: number, table: OpenTable, entry: number, frame: number): void {
    const scratch = this.#scratch;
    const record = records[at]!;
    const status = scratch.findValue(table.address, record, entry, frame);
    if (status === FOUND) records[at] = scratch.record(record.key);
    else if (status === NEED_BLOCK) misses.push({ at, table, entry: scratch.entry });
    else throw table.damage(this.#source.startOf(scratch.entry), 'the value of a handle is missing');
  }

  #readMisses(page: Page, from: number): Promise<void> | undefined {
    const { misses } = page;
    const source = this.#source;
    for (let first = from, bytes = 0; first < misses.length; ) {
      const end = this.#endOfSpan(misses, first);
      const { table, entry } = misses[first]!;
      const lastEntry = misses[end - 1]!.entry;
      if (!page.isSync && (bytes >= SLICE_BYTES || !this.#budget.warm))
        return source.readSpanAsync(table, entry, lastEntry).then((place) => {
          this.#findInSpan(page, first, end, place());
          return this.#readMisses(page, end);
        });
      const span = source.readSpanSync(table, entry, lastEntry);
      this.#findInSpan(page, first, end, span);
      bytes += span.bytesRead;
      first = end;
    }
    return undefined;
  }

  /** Returns the end of the misses from `first` on that one read serves. */
  #endOfSpan(misses: readonly Miss[], first: number): number {
    const source = this.#source;
    const { table, entry: firstEntry } = misses[first]!;
    const maxEnd = source.startOf(firstEntry) + SCRATCH_BLOCK_BYTES;
    let end = first + 1;
    for (let last = firstEntry; end < misses.length && misses[end]!.table === table; end++) {
      const { entry } = misses[end]!;
      if (entry === last) continue;
      const isNear = entry > last && source.startOf(entry) - source.endOf(last) <= MAX_GAP_BYTES;
      if (!isNear || source.endOf(entry) > maxEnd) break;
      last = entry;
    }
    return end;
  }

  #findInSpan(page: Page, first: number, end: number, span: BlockSpan): void {
    try {
      for (let i = first, frame = 0; i < end; i++) {
        const { at, table, entry } = page.misses[i]!;
        if (i === first || entry !== page.misses[i - 1]!.entry)
          frame = this.#source.payloadIn(span, table, entry, page.caches);
        this.#find(page, at, table, entry, frame);
      }
    } finally {
      this.#source.release();
    }
  }
}
