/**
 * Compaction job: merges sorted runs into new tables and drops obsolete records.
 *
 * A version is dropped if the inputs hold a newer version of its key at or below the compact revision. A
 * tombstone at or below the compact revision is dropped if no older table may hold its key (`below`).
 *
 * Invariants:
 * - All versions of a key go to one output: tables are split only between different keys.
 * - Outputs are disjoint and in key order.
 * - A failed or cancelled job deletes everything it wrote.
 * - Outputs are synced and renamed to their final names. The directory is not synced.
 */
import { corruptFile, KvError } from '../../../foundation/errors.ts';
import { compareKeys, type MaybePromise } from '../../../foundation/record.ts';
import type { Disk } from '../../disk/disk.ts';
import {
  type Decoded,
  decodeFooter,
  FOOTER_BYTES,
  type TableInfo,
  type TableOptions,
  tablePath,
} from '../format/format.ts';
import { decodeIndex } from '../format/index_section.ts';
import { decodedOrThrow, type ReadableFile, TableFile } from '../format/table_file.ts';
import { CUT, DONE, MergeCursor, OUT_FULL, TOO_LARGE } from '../merge/merge_cursor.ts';
import type { ReadableTable, TableSource } from '../merge/merge_input.ts';
import type { MergeMemory, MergeMemoryPool } from '../merge/merge_memory.ts';
import { BlockBuilder } from '../writer/block_builder.ts';
import { TableWriter } from '../writer/table_writer.ts';

/** Bytes merged between calls to `pace.step`. */
const STEP_BYTES = 256 * 1024;
const WINDOW_BYTES = 256 * 1024;
const RANGE_BYTES = 16;

interface MergePace {
  /** Called about every 256 KiB with the bytes processed since the last call. May delay the merge. */
  step(bytes: number): MaybePromise<void>;
}

/** An inclusive key range. */
export interface KeyBounds {
  readonly smallestKey: Uint8Array;
  readonly largestKey: Uint8Array;
}

export interface MergeJobOptions {
  readonly disk: Disk;
  readonly directory: string;
  /** Sorted runs of disjoint tables, newest first. */
  readonly inputs: readonly (readonly TableInfo[])[];
  readonly compactRevision: number;
  /** Key ranges of data older than the inputs, in any order. Tombstones in these ranges are kept. */
  readonly below: readonly KeyBounds[];
  readonly options: TableOptions;
  readonly nextFileNumber: () => number;
  readonly pace: MergePace;
  /** Polled after each `pace.step`. Returning true aborts the job. */
  readonly cancelled: () => boolean;
  /** Use synchronous I/O. Only for threads whose event loop may block. Default false. */
  readonly sync?: boolean;
  /** Pool from which the merge borrows its working memory. */
  readonly memories: MergeMemoryPool;
}

/**
 * Runs a compaction. Returns the output tables in key order, or none if every record was dropped.
 * @throws KvError CANCELLED, UNAVAILABLE (out of memory), or CORRUPT with an input's `file`, `offset` and
 * `problem`.
 * @throws DiskError
 */
export async function runMerge(job: MergeJobOptions): Promise<TableInfo[]> {
  const outputs: TableInfo[] = [];
  try {
    for (const range of rangesBetween(job.options.cutBefore ?? []))
      outputs.push(...(await mergeRange(job, range)));
    return outputs;
  } catch (error) {
    await removeTables(job, outputs);
    throw error;
  }
}

/** The half-open key range [from, to). */
interface KeyRange {
  readonly from: Uint8Array | undefined;
  readonly to: Uint8Array | undefined;
}

function rangesBetween(cuts: readonly Uint8Array[]): KeyRange[] {
  return [undefined, ...cuts].map((from, at) => ({ from, to: cuts[at] }));
}

async function removeTables(
  { disk, directory }: MergeJobOptions,
  tables: readonly TableInfo[],
): Promise<void> {
  // Ignore failures: no manifest references these files, so the next startup deletes them.
  await Promise.allSettled(tables.map(({ fileNumber }) => disk.remove(tablePath(directory, fileNumber))));
}

async function mergeRange(job: MergeJobOptions, range: KeyRange): Promise<TableInfo[]> {
  const merge = new MergeJob(job, range);
  try {
    const tables = await merge.run();
    // Reuse the memory only on success. A failed job may still have I/O in flight on it.
    merge.releaseMemory();
    return tables;
  } catch (error) {
    await merge.removeOutputs();
    throw error;
  } finally {
    merge.close();
  }
}

class MergeJob {
  readonly #job: MergeJobOptions;
  readonly #sync: boolean;
  readonly #memory: MergeMemory;
  readonly #cursor: MergeCursor;
  readonly #builder: BlockBuilder;
  readonly #outputs: TableInfo[] = [];
  #writer: TableWriter | undefined;
  #mergedBytes = 0;
  #cutRequested = false;

  constructor(job: MergeJobOptions, { from, to }: KeyRange) {
    this.#job = job;
    this.#sync = job.sync ?? false;
    const memory = job.memories.acquire();
    this.#memory = memory;
    const runs = job.inputs.map((run) =>
      run.map((info) => new InputTable(job.disk, job.directory, info, this.#sync)),
    );
    const bounds = {
      reverse: false,
      seek: from === undefined ? undefined : { key: from, revision: Number.MAX_SAFE_INTEGER },
      stop: to,
      smallestRevision: 0,
      largestRevision: Number.MAX_SAFE_INTEGER,
      firstWindowBytes: WINDOW_BYTES,
      windowBytes: WINDOW_BYTES,
    };
    this.#cursor = new MergeCursor(memory, runs, bounds, (input) =>
      this.#sync ? input.fillSync() : input.fillAsync(),
    );
    this.#setRangesBelow();
    const { blockSizeBytes } = job.options;
    // Use the allocator. Placing the builder at the end of the memory would grow it with every job.
    const allocate = (bytes: number): number => memory.allocate(bytes);
    const builderAt = allocate(BlockBuilder.sizeBytes({ blockSizeBytes }));
    this.#builder = new BlockBuilder(memory.memory, memory.exports, builderAt, { blockSizeBytes, allocate });
  }

  async run(): Promise<TableInfo[]> {
    const { exports } = this.#memory;
    const { compactRevision, options } = this.#job;
    const { address } = this.#builder;
    const consume = (): number => {
      const status = exports.mergeInto(address, compactRevision, this.#bytesToStep());
      this.#mergedBytes += exports.mergedBytes();
      return status;
    };
    for (;;) {
      const running = this.#cursor.run(consume);
      const status = running instanceof Promise ? await running : running;
      if (status === TOO_LARGE) this.#builder.growToFit(exports.nextRecord());
      else if (status === OUT_FULL) await this.#write();
      else if (status === CUT || status === DONE) {
        await this.#write();
        await this.#finishTable();
      }
      if (status === DONE) return this.#outputs;
      if (this.#mergedBytes >= STEP_BYTES) await this.#step();
      // A cut by the size before compression would leave tables so small that they are merged again forever.
      if (options.compression === 'lz4' && this.#builder.pendingBytes > options.tableSizeBytes / 2)
        await this.#write();
      if (!this.#cutRequested && this.#tableBytes() >= options.tableSizeBytes) {
        this.#builder.requestCut();
        this.#cutRequested = true;
      }
    }
  }

  async removeOutputs(): Promise<void> {
    await this.#writer?.abandon();
    await removeTables(this.#job, this.#outputs);
  }

  close(): void {
    this.#cursor.close();
  }

  /**
   * Returns the working memory to the pool.
   * REQUIRES: the job succeeded.
   */
  releaseMemory(): void {
    this.#job.memories.release(this.#memory);
  }

  /** Returns how many bytes to merge before the next pacing or table size check. */
  #bytesToStep(): number {
    const toPace = STEP_BYTES - this.#mergedBytes;
    const toCut = this.#cutRequested ? toPace : this.#job.options.tableSizeBytes - this.#tableBytes();
    return Math.max(1, Math.min(toPace, toCut));
  }

  #tableBytes(): number {
    return (this.#writer?.fileBytes ?? 0) + this.#builder.pendingBytes;
  }

  async #step(): Promise<void> {
    const bytes = this.#mergedBytes;
    this.#mergedBytes = 0;
    const delay = this.#job.pace.step(bytes);
    if (delay !== undefined) await delay;
    if (this.#job.cancelled()) throw new KvError('CANCELLED', 'the compaction was cancelled');
  }

  /** Writes the finished blocks and the open one. */
  async #write(): Promise<void> {
    this.#builder.finishBlock();
    if (this.#builder.blockCount === 0) return;
    const { disk, directory, options, nextFileNumber } = this.#job;
    this.#writer ??= await TableWriter.create(disk, directory, nextFileNumber(), options, this.#sync);
    const written = this.#writer.writeBlocks(this.#builder);
    if (written !== undefined) await written;
  }

  async #finishTable(): Promise<void> {
    if (this.#writer !== undefined) this.#outputs.push(await this.#writer.finish());
    this.#writer = undefined;
    this.#builder.beginTable();
    this.#cutRequested = false;
  }

  /** Sorts and coalesces the `below` ranges and passes them to WebAssembly. */
  #setRangesBelow(): void {
    const memory = this.#memory;
    const ranges = coalesceRanges(this.#job.below);
    const list = memory.allocate(ranges.length * RANGE_BYTES);
    ranges.forEach(({ smallestKey, largestKey }, i) => {
      const smallestAt = memory.put(smallestKey);
      const largestAt = memory.put(largestKey);
      const at = (list + i * RANGE_BYTES) >>> 2;
      memory.words[at] = smallestAt;
      memory.words[at + 1] = smallestKey.length;
      memory.words[at + 2] = largestAt;
      memory.words[at + 3] = largestKey.length;
    });
    memory.exports.setRangesBelow(list, ranges.length);
  }
}

function coalesceRanges(ranges: readonly KeyBounds[]): KeyBounds[] {
  const joined: KeyBounds[] = [];
  for (const range of [...ranges].sort((a, b) => compareKeys(a.smallestKey, b.smallestKey))) {
    const last = joined.at(-1);
    if (last === undefined || compareKeys(last.largestKey, range.smallestKey) < 0) joined.push(range);
    else if (compareKeys(last.largestKey, range.largestKey) < 0)
      joined[joined.length - 1] = { smallestKey: last.smallestKey, largestKey: range.largestKey };
  }
  return joined;
}

/**
 * An input table of a compaction. It is open only while the merge reads it.
 *
 * Invariants:
 * - A file that does not match its `TableInfo` is reported as corrupt.
 * - The index is validated before any block is read.
 */
export class InputTable implements TableSource {
  readonly info: TableInfo;
  readonly #disk: Disk;
  readonly #path: string;
  readonly #sync: boolean;
  #file: ReadableFile | undefined;

  constructor(disk: Disk, directory: string, info: TableInfo, sync: boolean) {
    this.info = info;
    this.#disk = disk;
    this.#path = tablePath(directory, info.fileNumber);
    this.#sync = sync;
  }

  /** @throws KvError CORRUPT; DiskError when the file cannot be opened */
  async open(): Promise<ReadableTable> {
    const file = new TableFile(await this.#disk.open(this.#path, 'read'));
    this.#file = file;
    const { fileBytes, fileNumber } = this.info;
    const sizeBytes = file.sizeBytes();
    const footerAt = sizeBytes - FOOTER_BYTES;
    if (sizeBytes !== fileBytes || footerAt < 0)
      throw corruptFile(
        this.#path,
        sizeBytes,
        `file size mismatch: ${sizeBytes} bytes, expected ${fileBytes}`,
      );
    const footer = this.#unwrap(
      decodeFooter(await this.#read(file, footerAt, FOOTER_BYTES), sizeBytes),
      footerAt,
    );
    if (footer.fileNumber !== fileNumber)
      throw corruptFile(
        this.#path,
        footerAt,
        `file number mismatch: the footer says table ${footer.fileNumber}, expected ${fileNumber}`,
      );
    const section = await this.#read(file, footer.indexOffset, footer.indexLength);
    const index = this.#unwrap(decodeIndex(section, footer.filterOffset), footer.indexOffset);
    return { file, index };
  }

  close(): void {
    const file = this.#file;
    this.#file = undefined;
    // Ignore close errors: the file is read-only, and the descriptor is released either way.
    file?.close().then(undefined, () => undefined);
  }

  async #read(file: ReadableFile, offset: number, length: number): Promise<Uint8Array> {
    const bytes = new Uint8Array(length);
    const count = this.#sync ? file.readSync(bytes, offset) : await file.read(bytes, offset);
    if (count < length) throw corruptFile(this.#path, offset + count, 'unexpected end of file');
    return bytes;
  }

  #unwrap<T>(decoded: Decoded<T>, offset: number): T {
    return decodedOrThrow(this.#path, offset, decoded);
  }
}
