/**
 * One input of a merge: a sorted run of tables, read into merge memory one window of blocks at a time.
 *
 * Each block is validated before WebAssembly sees it. It must lie within the file, be read completely, and
 * match the checksums in its trailer and in the index. Blocks and tables with no records in the requested
 * revision range are skipped, and so are blocks with only overwritten versions if just the newest are wanted.
 *
 * Invariants:
 * - Windows start small and grow to a maximum, so short pages read little and long scans use large reads.
 * - A window holds consecutive blocks of one table, and at least one block regardless of size.
 * - A window is refilled only after WebAssembly has consumed it.
 */

import { u32At } from '../../../foundation/encoding/byte_views.ts';
import { corruptFile } from '../../../foundation/errors.ts';
import { compareKeys, type MaybePromise } from '../../../foundation/record.ts';
import {
  INPUT,
  INPUT_BYTES,
  INPUT_DESCRIPTORS_BYTES,
  INPUT_KEYS_BYTES,
  MAX_PAYLOAD_BYTES,
  TRAILER_BYTES,
} from '../format/block_layout.ts';
import { STORED_LZ4, STORED_PLAIN } from '../format/format.ts';
import type { ReadableFile } from '../format/table_file.ts';
import type { MergeMemory } from './merge_memory.ts';

/** The part of a table's index that a merge uses. */
interface BlockIndex {
  readonly count: number;
  offset(block: number): number;
  /** Returns the block's stored length, including its trailer. */
  length(block: number): number;
  blockCrc(block: number): number;
  rawLength(block: number): number;
  largestRevision(block: number): number;
  /** Returns a key >= every key of the block. The result may be a view. */
  separator(block: number): Uint8Array;
  continuesKey(block: number): boolean;
}

export interface ReadableTable {
  readonly file: ReadableFile;
  readonly index: BlockIndex;
  /**
   * Returns the first block whose separator is >= `key`, or `count` if there is none. Defaults to a binary
   * search of `index`.
   */
  seekBlock?(key: Uint8Array): number;
  /** Reports damage to the table's owner and returns the error to throw. */
  damage?(offset: number, problem: string): Error;
}

interface TableBounds {
  readonly fileBytes: number;
  readonly smallestKey: Uint8Array;
  readonly largestKey: Uint8Array;
  readonly smallestRevision: number;
  readonly largestRevision: number;
}

/** A table that the merge opens when it reaches it. */
export interface TableSource {
  readonly info: TableBounds;
  open(): MaybePromise<ReadableTable>;
  /** Called when the merge has finished with the table. */
  close?(): void;
}

/** The key range and revision range of a merge. */
export interface MergeBounds {
  readonly reverse: boolean;
  /**
   * Start position in record order. A forward merge starts at the first record at or after it, a reverse
   * merge at the last record before it.
   */
  readonly seek: { readonly key: Uint8Array; readonly revision: number } | undefined;
  /** End key: exclusive for a forward merge, inclusive for a reverse merge. */
  readonly stop: Uint8Array | undefined;
  readonly smallestRevision: number;
  readonly largestRevision: number;
  /** True if only each key's newest version at or below `largestRevision` is wanted. */
  readonly isNewestOnly?: boolean;
  readonly firstWindowBytes: number;
  readonly windowBytes: number;
}

const MAX_BLOCK_BYTES = MAX_PAYLOAD_BYTES + TRAILER_BYTES;
const WINDOW_BLOCKS = 512;
const WINDOW_GROWTH = 2;
const MIN_RAW_BYTES = 16 * 1024;

// Must match assembly/merge.ts.
const BLOCK_BYTES = 16;
const LAST_WINDOW = 1;
const SEEKING = 2;

export class MergeInput {
  readonly #memory: MergeMemory;
  readonly #address: number;
  readonly #run: readonly TableSource[];
  readonly #bounds: MergeBounds;
  readonly #blockList: number;
  #window: number;
  #windowCapacity: number;
  #windowTarget: number;
  #rawCapacity = 0;
  /** The table being read, or the next one to open. */
  #tableIndex: number;
  #table: ReadableTable | undefined;
  /** The current table's next and last block to read, in merge direction. */
  #block = 0;
  #lastBlock = 0;
  /** Source of the current or most recent window: blocks [from, to] of this table. */
  #windowTable: ReadableTable | undefined;
  #from = 0;
  #to = 0;
  readBytes = 0;

  /** @param address Start of the `INPUT_BYTES` bytes reserved for the input's state. */
  constructor(
    memory: MergeMemory,
    address: number,
    rank: number,
    run: readonly TableSource[],
    bounds: MergeBounds,
  ) {
    this.#memory = memory;
    this.#address = address;
    this.#run = run;
    this.#bounds = bounds;
    this.#windowTarget = Math.min(bounds.firstWindowBytes, bounds.windowBytes);
    const descriptors = memory.allocate(INPUT_DESCRIPTORS_BYTES);
    const keys = memory.allocate(INPUT_KEYS_BYTES);
    this.#blockList = memory.allocate(WINDOW_BLOCKS * BLOCK_BYTES);
    this.#windowCapacity = bounds.windowBytes;
    this.#window = memory.allocate(this.#windowCapacity);
    const { words } = memory;
    words.fill(0, address >>> 2, (address + INPUT_BYTES) >>> 2);
    words[(address + INPUT.descriptors) >>> 2] = descriptors;
    words[(address + INPUT.keys) >>> 2] = keys;
    words[(address + INPUT.keysBytes) >>> 2] = INPUT_KEYS_BYTES;
    words[(address + INPUT.blocks) >>> 2] = this.#blockList;
    words[(address + INPUT.flags) >>> 2] = bounds.seek === undefined ? 0 : SEEKING;
    words[(address + INPUT.rank) >>> 2] = rank;
    this.#tableIndex = this.#firstTable();
  }

  /** Reads the next window synchronously. Returns a promise only if a table must be opened first. */
  fillSync(): MaybePromise<void> {
    const planned = this.#planWindow();
    if (planned instanceof Promise) return planned.then((more) => this.#readSync(more));
    this.#readSync(planned);
  }

  /** Reads the next window asynchronously. */
  async fillAsync(): Promise<void> {
    if (!(await this.#planWindow())) {
      this.#markExhausted();
      return;
    }
    const { file, index } = this.#windowTable!;
    this.#submitWindow(await file.read(this.#target(), index.offset(this.#from)));
  }

  /** Reports the block that WebAssembly consumed last as corrupt, and returns the error to throw. */
  damaged(problem: string): Error {
    const taken = this.#memory.words[(this.#address + INPUT.nextBlock) >>> 2]! - 1;
    return this.#corrupt(this.#bounds.reverse ? this.#to - taken : this.#from + taken, problem);
  }

  /** Closes the current table, if any. */
  close(): void {
    if (this.#table !== undefined) this.#run[this.#tableIndex]?.close?.();
    this.#table = undefined;
  }

  #readSync(planned: boolean): void {
    if (!planned) {
      this.#markExhausted();
      return;
    }
    const { file, index } = this.#windowTable!;
    this.#submitWindow(file.readSync(this.#target(), index.offset(this.#from)));
  }

  #markExhausted(): void {
    const { words } = this.#memory;
    words[(this.#address + INPUT.blockCount) >>> 2] = 0;
    words[(this.#address + INPUT.nextBlock) >>> 2] = 0;
    words[(this.#address + INPUT.flags) >>> 2]! |= LAST_WINDOW;
  }

  #firstTable(): number {
    const { seek, reverse } = this.#bounds;
    const run = this.#run;
    if (reverse) {
      if (seek === undefined) return run.length - 1;
      return partitionPoint(run, (table) => compareKeys(table.info.smallestKey, seek.key) < 0) - 1;
    }
    if (seek === undefined) return 0;
    return partitionPoint(run, (table) => compareKeys(table.info.largestKey, seek.key) < 0);
  }

  /** Chooses the next blocks to read; false at the end of the run. */
  #planWindow(): MaybePromise<boolean> {
    const { reverse } = this.#bounds;
    for (;;) {
      if (this.#table === undefined) {
        if (!this.#nextTable()) return false;
        const table = this.#run[this.#tableIndex]!.open();
        if (table instanceof Promise)
          return table.then((open) => {
            this.#begin(open);
            return this.#planWindow();
          });
        this.#begin(table);
      }
      if (this.#chooseBlocks(this.#table!.index)) return true;
      this.close();
      this.#tableIndex += reverse ? -1 : 1;
    }
  }

  /**
   * Advances to the next table that overlaps the requested keys and revisions. Returns false if there is
   * none.
   */
  #nextTable(): boolean {
    const { reverse, stop, smallestRevision, largestRevision } = this.#bounds;
    for (; ; this.#tableIndex += reverse ? -1 : 1) {
      const info = this.#run[this.#tableIndex]?.info;
      if (info === undefined) return false;
      if (stop !== undefined) {
        const isPast = reverse
          ? compareKeys(info.largestKey, stop) < 0
          : compareKeys(info.smallestKey, stop) >= 0;
        if (isPast) return false;
      }
      if (info.largestRevision >= smallestRevision && info.smallestRevision <= largestRevision) return true;
    }
  }

  #begin(table: ReadableTable): void {
    this.#table = table;
    this.#windowTable = table;
    const { index } = table;
    const { info } = this.#run[this.#tableIndex]!;
    const { reverse, seek, stop } = this.#bounds;
    const last = index.count - 1;
    if (reverse) {
      const isInside = seek !== undefined && compareKeys(seek.key, info.largestKey) <= 0;
      this.#block = isInside ? Math.min(seekBlock(table, seek.key), last) : last;
      this.#lastBlock =
        stop === undefined || compareKeys(stop, info.smallestKey) <= 0 ? 0 : seekBlock(table, stop);
    } else {
      const isInside = seek !== undefined && compareKeys(seek.key, info.smallestKey) > 0;
      this.#block = isInside ? seekBlock(table, seek.key) : 0;
      this.#lastBlock =
        stop === undefined || compareKeys(stop, info.largestKey) > 0
          ? last
          : Math.min(seekBlock(table, stop), last);
    }
  }

  /** Selects the next consecutive blocks that fit the window. Returns false at the end of the table. */
  #chooseBlocks(index: BlockIndex): boolean {
    const { reverse, smallestRevision, isNewestOnly } = this.#bounds;
    const step = reverse ? -1 : 1;
    const endBlock = this.#lastBlock + step;
    let block = this.#block;
    if (reverse ? block <= endBlock : block >= endBlock) return false;
    while (block !== endBlock && this.#isUnwanted(index, block)) block += step;
    this.#block = block;
    if (block === endBlock) return false;
    const first = block;
    let bytes = this.#checkedLength(index, block);
    for (block += step; block !== endBlock && Math.abs(block - first) < WINDOW_BLOCKS; block += step) {
      // Every block of a window is decoded, so a window ends where the merge can seek.
      if (isNewestOnly ? this.#isUnwanted(index, block) : index.largestRevision(block) < smallestRevision)
        break;
      const before = reverse ? block : block - 1;
      if (index.offset(before) + index.length(before) !== index.offset(before + 1)) break;
      const length = this.#checkedLength(index, block);
      if (bytes + length > this.#windowTarget) break;
      bytes += length;
    }
    this.#block = block;
    this.#from = reverse ? block + 1 : first;
    this.#to = reverse ? first : block - 1;
    this.#windowTarget = Math.min(this.#windowTarget * WINDOW_GROWTH, this.#bounds.windowBytes);
    if (bytes > this.#windowCapacity) {
      this.#windowCapacity = Math.min(bytes * 2, MAX_BLOCK_BYTES);
      this.#window = this.#memory.allocate(this.#windowCapacity);
    }
    return true;
  }

  #isUnwanted(index: BlockIndex, block: number): boolean {
    const { smallestRevision, largestRevision, isNewestOnly, seek } = this.#bounds;
    if (index.largestRevision(block) < smallestRevision) return true;
    if (isNewestOnly === true)
      return block > 0 && index.largestRevision(block - 1) <= largestRevision && index.continuesKey(block);
    if (block === 0 || block + 1 === index.count) return false;
    // If one key fills this block and the next, all versions here are newer than those there.
    const older = index.largestRevision(block + 1);
    const isBeforeSeek = seek !== undefined && older >= seek.revision;
    if (older < largestRevision && !isBeforeSeek) return false;
    if (!index.continuesKey(block) || !index.continuesKey(block + 1)) return false;
    return older >= largestRevision || compareKeys(index.separator(block), seek!.key) === 0;
  }

  #checkedLength(index: BlockIndex, block: number): number {
    const length = index.length(block);
    const end = index.offset(block) + length;
    if (
      !(
        length > TRAILER_BYTES &&
        length <= MAX_BLOCK_BYTES &&
        end <= this.#run[this.#tableIndex]!.info.fileBytes
      )
    )
      throw this.#corrupt(block, 'invalid block offset or length in the index');
    return length;
  }

  /** Returns the destination buffer for the selected blocks. */
  #target(): Uint8Array {
    const index = this.#windowTable!.index;
    const length = index.offset(this.#to) + index.length(this.#to) - index.offset(this.#from);
    return this.#memory.bytes.subarray(this.#window, this.#window + length);
  }

  /** Checks the blocks that were read and hands them to WebAssembly. */
  #submitWindow(readBytes: number): void {
    const index = this.#windowTable!.index;
    const { bytes, words, checksum } = this.#memory;
    const { reverse } = this.#bounds;
    const origin = index.offset(this.#from);
    const count = this.#to - this.#from + 1;
    let longest = 0;
    for (let i = 0; i < count; i++) {
      const block = this.#from + i;
      const start = this.#window + index.offset(block) - origin;
      const length = index.length(block);
      if (start + length > this.#window + readBytes) throw this.#corrupt(block, 'truncated block');
      const payloadLength = length - TRAILER_BYTES;
      const at = start + length - 4;
      const crc = u32At(bytes, at);
      if (checksum.of(start, length - 4) !== crc) throw this.#corrupt(block, 'block checksum mismatch');
      if (crc !== index.blockCrc(block))
        throw this.#corrupt(block, 'the block checksum does not match the index');
      const entry = (this.#blockList >>> 2) + (reverse ? count - 1 - i : i) * (BLOCK_BYTES >>> 2);
      const rawLength = index.rawLength(block);
      const stored = bytes[at - 1]!;
      if (stored === STORED_LZ4) longest = Math.max(longest, rawLength);
      else if (stored !== STORED_PLAIN || payloadLength !== rawLength)
        throw this.#corrupt(block, 'unknown block compression type, or block length mismatch');
      words[entry] = start;
      words[entry + 1] = payloadLength;
      words[entry + 2] = rawLength;
      words[entry + 3] = stored;
    }
    if (longest > 0) this.#ensureRawCapacity(longest);
    words[(this.#address + INPUT.blockCount) >>> 2] = count;
    words[(this.#address + INPUT.nextBlock) >>> 2] = 0;
    this.readBytes += readBytes;
  }

  /** Ensures that the decompression buffer holds at least `length` bytes. */
  #ensureRawCapacity(length: number): void {
    if (length > MAX_PAYLOAD_BYTES)
      throw this.#corrupt(this.#from, 'invalid block offset or length in the index');
    if (length <= this.#rawCapacity) return;
    this.#rawCapacity = Math.min(Math.max(2 * length, MIN_RAW_BYTES), MAX_PAYLOAD_BYTES);
    const raw = this.#memory.allocate(this.#rawCapacity);
    this.#memory.words[(this.#address + INPUT.raw) >>> 2] = raw;
    this.#memory.words[(this.#address + INPUT.rawBytes) >>> 2] = this.#rawCapacity;
  }

  #corrupt(block: number, problem: string): Error {
    const table = this.#windowTable!;
    const offset = table.index.offset(block);
    return table.damage?.(offset, problem) ?? corruptFile(table.file.path, offset, problem);
  }
}

/** Returns the first block whose separator is >= `key`, or `count` if there is none. */
function seekBlock(table: ReadableTable, key: Uint8Array): number {
  if (table.seekBlock !== undefined) return table.seekBlock(key);
  const { index } = table;
  let low = 0;
  let high = index.count;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compareKeys(index.separator(middle), key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * Returns the number of leading items that satisfy the predicate, by binary search. Once false, the predicate
 * must stay false.
 */
function partitionPoint<Item>(list: readonly Item[], predicate: (item: Item) => boolean): number {
  let low = 0;
  let high = list.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (predicate(list[middle]!)) low = middle + 1;
    else high = middle;
  }
  return low;
}
