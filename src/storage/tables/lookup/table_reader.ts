/**
 * Serves table point reads on a reader thread. It uses the shared table memory
 * (docs/internals/formats/table_memory.md) with its own scratch area and epoch word.
 *
 * On a cache miss, the reader loads the block into its scratch area, verifies it and searches it there. Only
 * the tree's thread fills the cache and the hints, so the reader posts a fill request. With a hint or a long
 * handle, it loads only the record.
 *
 * The reader defers to the tree's thread if a block exceeds the scratch area, if a table file has been
 * deleted, if a value table's index is not loaded, if the memory grows during the lookup, or if it finds
 * damage, which that thread must report.
 *
 * Invariants:
 * - All code inside an epoch is synchronous.
 * - Returned records own their bytes.
 * - No file stays open between reads (shared_descriptor.ts).
 */

import { closeSync, openSync, readSync } from 'node:fs';
import { u32At } from '../../../foundation/encoding/byte_views.ts';
import type { StoredRecord } from '../../../foundation/record.ts';
import { BlockChecksum } from '../../block_checksum.ts';
import type { ReaderPin } from '../../threads/retired_memory.ts';
import type { ReaderTreeSlot } from '../../tree.ts';
import { isTrap } from '../../wasm_module.ts';
import { TRAILER_BYTES } from '../format/block_layout.ts';
import { STORED_LZ4, STORED_PLAIN, tablePath } from '../format/format.ts';
import { INDEX_ENTRY } from '../format/index_section.ts';
import {
  FOUND,
  LookupScratch,
  MISSING,
  NEED_BLOCK,
  NEED_RECORD,
  TO_BLOCK,
  TO_RECORD,
} from './lookup_scratch.ts';
import { withDescriptor } from './shared_descriptor.ts';
import {
  FILL_RING_SLOTS,
  MAX_KEY_BYTES,
  SCRATCH_BLOCK_BYTES,
  SCRATCH_CHECKSUM,
  SCRATCH_FILL_RING,
  SCRATCH_FRAME,
  SCRATCH_STORED,
  TableViews,
  UNIT_BYTES,
} from './table_memory.ts';

/** Returned when the tree's thread must serve the read instead. */
export const DEFER_TO_MAIN = Symbol('ask');

const FILE_NUMBER = 48;
const RAW_LENGTH_BYTES = 4;
/** Maximum polls for memory growth made by another thread. Growth becomes visible between loop iterations. */
const MAX_GROWTH_POLLS = 100_000;

export class TableReader {
  /** Number of blocks and single records read from files. */
  blocksRead = 0;
  readonly #views: TableViews;
  readonly #slot: ReaderTreeSlot;
  readonly #scratch: LookupScratch;
  readonly #checksum: BlockChecksum;
  readonly #epoch: ReaderPin;

  constructor(place: ReaderTreeSlot) {
    this.#slot = place;
    this.#views = new TableViews(place.memory, 'release');
    this.#scratch = new LookupScratch(this.#views, place.scratch);
    this.#checksum = new BlockChecksum(this.#views.wasm, place.scratch + SCRATCH_CHECKSUM);
    this.#epoch = this.#views.epochOf(place.reader);
  }

  get cacheHits(): number {
    return this.#scratch.cacheHits;
  }

  /**
   * Returns the key's newest record at or below `revision` in the current tables, or undefined if there is
   * none. The record uses `key` without copying it.
   * REQUIRES: the revision is not compacted. The caller verifies this after the read.
   */
  get(key: Uint8Array, revision: number): StoredRecord | undefined | typeof DEFER_TO_MAIN {
    if (key.length > MAX_KEY_BYTES) return undefined;
    const views = this.#views;
    const scratch = this.#scratch;
    this.#epoch.enter();
    try {
      const version = views.publishedVersion();
      if (!this.#ensureViewsCover(version + UNIT_BYTES)) return DEFER_TO_MAIN;
      scratch.stage(key);
      const readBefore = this.blocksRead;
      let status = this.#readBlocks(scratch.lookup(version, key.length, revision, TO_RECORD), TO_RECORD);
      if (status === NEED_RECORD) {
        // A block of keys that was just read has its request already.
        if (scratch.keyTable !== 0 && this.blocksRead === readBefore)
          this.#requestCacheFill(scratch.keyEntry);
        status = this.#readRecord() ? FOUND : this.#readBlocks(scratch.repeat(), TO_BLOCK);
      }
      if (status === MISSING) return undefined;
      return status === FOUND && this.#ensureViewsCover(scratch.recordEnd)
        ? scratch.record(key)
        : DEFER_TO_MAIN;
    } catch (error) {
      if (isTrap(error)) return DEFER_TO_MAIN;
      throw error;
    } finally {
      this.#epoch.leave();
    }
  }

  /** Resumes a lookup for as long as it needs a block that this thread can read. */
  #readBlocks(first: number, reach: number): number {
    const scratch = this.#scratch;
    let status = first;
    while (status === NEED_BLOCK) {
      const frame = this.#readBlock(scratch.table, scratch.entry);
      if (frame === 0) break;
      status = scratch.resume(frame, reach);
    }
    return status;
  }

  #readRecord(): boolean {
    const scratch = this.#scratch;
    const { table, entry } = scratch;
    if (!this.#ensureViewsCover(table + UNIT_BYTES)) return false;
    if (entry !== 0) this.#requestCacheFill(entry);
    return this.#fill(scratch.recordBuffer, table, scratch.recordPosition) && scratch.resumeWithRecord();
  }

  /** Returns false if the file is short or cannot be read. */
  #fill(target: Uint8Array, table: number, offset: number): boolean {
    this.blocksRead++;
    const read = (file: number): number => readFully(file, target, offset);
    return (withDescriptor(this.#views.i32, table, read) ?? this.#withOwnFile(table, read)) === target.length;
  }

  /**
   * Refreshes the views until they reach `end`, since the tree's thread may have grown the memory. Returns
   * false if they never do.
   */
  #ensureViewsCover(end: number): boolean {
    const views = this.#views;
    for (let attempt = 0; end > views.u8.length; attempt++) {
      if (attempt === MAX_GROWTH_POLLS) return false;
      views.refresh();
    }
    return true;
  }

  /** Reads a block and returns its payload address. Returns 0 if the tree's thread must serve the read. */
  #readBlock(table: number, entry: number): number {
    const views = this.#views;
    if (!this.#ensureViewsCover(entry + 40) || !this.#ensureViewsCover(table + UNIT_BYTES)) return 0;
    const length = views.u32[(entry + INDEX_ENTRY.length) >>> 2]!;
    const rawLength = views.u32[(entry + INDEX_ENTRY.rawLength) >>> 2]!;
    if (length > SCRATCH_BLOCK_BYTES || rawLength > SCRATCH_BLOCK_BYTES) return 0;
    const place = this.#slot.scratch + SCRATCH_STORED;
    const stored = views.u8.subarray(place, place + length);
    if (!this.#fill(stored, table, views.u32[(entry + INDEX_ENTRY.offset) >>> 2]!)) return 0;
    const named = u32At(stored, length - 4);
    if (
      named !== views.u32[(entry + INDEX_ENTRY.blockCrc) >>> 2] ||
      this.#checksum.of(place, length - 4) !== named
    )
      return 0;
    this.#requestCacheFill(entry);
    return this.#unpack(stored, place, rawLength);
  }

  /** Asks the tree's thread to cache an entry's block. Overwrites the oldest request if the ring is full. */
  #requestCacheFill(entry: number): void {
    const { u32 } = this.#views;
    const count = (this.#slot.scratch + SCRATCH_FILL_RING) >>> 2;
    const requestCount = u32[count]!;
    Atomics.store(u32, count + 1 + (requestCount % FILL_RING_SLOTS), entry);
    Atomics.store(u32, count, (requestCount + 1) >>> 0);
  }

  #unpack(stored: Uint8Array, place: number, rawLength: number): number {
    const packedBytes = stored.length - TRAILER_BYTES;
    const compression = stored[packedBytes];
    if (compression === STORED_PLAIN) return packedBytes === rawLength ? place : 0;
    if (compression !== STORED_LZ4 || packedBytes < RAW_LENGTH_BYTES || u32At(stored, 0) !== rawLength)
      return 0;
    const frame = this.#slot.scratch + SCRATCH_FRAME;
    const packed = place + RAW_LENGTH_BYTES;
    const { wasm } = this.#views;
    return wasm.lz4Decompress(packed, packedBytes - RAW_LENGTH_BYTES, frame, rawLength) === rawLength
      ? frame
      : 0;
  }

  /** Opens the file for one read, if the tree lends no descriptor. Returns -1 if it cannot be opened. */
  #withOwnFile(table: number, read: (file: number) => number): number {
    let file: number;
    try {
      file = openSync(tablePath(this.#slot.directory, this.#views.f64[(table + FILE_NUMBER) >>> 3]!), 'r');
    } catch {
      // The table was deleted after this version was published, or the process is out of file descriptors.
      // Defer to the tree's thread.
      return -1;
    }
    try {
      return read(file);
    } finally {
      closeSync(file);
    }
  }
}

/** Returns the number of bytes read, which is short at end of file. Returns -1 on an I/O error. */
function readFully(file: number, target: Uint8Array, offset: number): number {
  let bytesRead = 0;
  try {
    while (bytesRead < target.length) {
      const bytes = readSync(file, target, bytesRead, target.length - bytesRead, offset + bytesRead);
      if (bytes === 0) break;
      bytesRead += bytes;
    }
  } catch {
    // The tree's thread repeats the read and reports the error.
    return -1;
  }
  return bytesRead;
}
