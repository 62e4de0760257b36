/**
 * Compaction job: merges sorted runs into new tables and drops obsolete records.
 *
 * A version is dropped if the inputs hold a newer version of its key at or below the compact revision. A
 * tombstone at or below the compact revision is dropped if no older table may hold its key (`below`). A
 * handle is copied, unless the job collects its value table: then the value moves to the output.
 *
 * Invariants:
 * - All versions of a key go to one output: tables are split only between different keys.
 * - Outputs are disjoint and in key order.
 * - A failed or cancelled job deletes everything it wrote.
 * - Outputs are synced and renamed to their final names. The directory is not synced.
 */
import { corruptFile, KvError } from '../../../foundation/errors.ts';
import {
  compareKeys,
  earlierKey,
  keyAfter,
  laterKey,
  type MaybePromise,
} from '../../../foundation/record.ts';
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
import { DONE, MergeCursor, OUT_FULL } from '../merge/merge_cursor.ts';
import type { ReadableTable, TableSource } from '../merge/merge_input.ts';
import type { MergeMemory, MergeMemoryPool } from '../merge/merge_memory.ts';
import { BlockBuilder } from '../writer/block_builder.ts';
import { removeTables, TableOutput } from '../writer/table_output.ts';

/** Bytes merged between calls to `pace.step`. */
const STEP_BYTES = 256 * 1024;
const WINDOW_BYTES = 256 * 1024;
/** If the inputs' windows would take more than this together, they are smaller. */
const ALL_WINDOWS_BYTES = 16 * 1024 * 1024;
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
  /** Value tables to which no output may refer. */
  readonly collected?: readonly TableInfo[] | undefined;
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
 * Runs a compaction. Returns the output tables in key order with the new value tables, or none if every
 * record was dropped.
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

/** Narrows a range to the keys of the inputs, because a value table may have many more. */
function withinInputs({ from, to }: KeyRange, inputs: readonly TableInfo[]): KeyRange {
  const first = inputs.map((info) => info.smallestKey).reduce(earlierKey);
  const end = keyAfter(inputs.map((info) => info.largestKey).reduce(laterKey));
  return { from: laterKey(from ?? first, first), to: earlierKey(to ?? end, end) };
}

async function mergeRange(job: MergeJobOptions, range: KeyRange): Promise<TableInfo[]> {
  const merge = new MergeJob(job, range);
  try {
    const tables = await merge.run();
    // Reuse the memory only on success. A failed job may still have I/O in flight on it.
    merge.releaseMemory();
    return tables;
  } catch (error) {
    await merge.output.discard();
    throw error;
  } finally {
    merge.close();
  }
}

class MergeJob {
  readonly output: TableOutput;
  readonly #job: MergeJobOptions;
  readonly #memory: MergeMemory;
  readonly #cursor: MergeCursor;
  readonly #builder: BlockBuilder;
  #mergedBytes = 0;

  constructor(job: MergeJobOptions, range: KeyRange) {
    this.#job = job;
    const { disk, directory, inputs, sync = false } = job;
    const memory = job.memories.acquire();
    this.#memory = memory;
    const collected = (job.collected ?? []).toSorted((a, b) => a.fileNumber - b.fileNumber);
    const runs = [...inputs, ...collected.map((info) => [info])].map((run) =>
      run.map((info) => new InputTable(disk, directory, info, sync)),
    );
    const { from, to } = collected.length === 0 ? range : withinInputs(range, inputs.flat());
    const windowBytes = runs.length * WINDOW_BYTES > ALL_WINDOWS_BYTES ? WINDOW_BYTES / 4 : WINDOW_BYTES;
    const bounds = {
      reverse: false,
      seek: from === undefined ? undefined : { key: from, revision: Number.MAX_SAFE_INTEGER },
      stop: to,
      smallestRevision: 0,
      largestRevision: Number.MAX_SAFE_INTEGER,
      firstWindowBytes: windowBytes,
      windowBytes,
    };
    this.#cursor = new MergeCursor(memory, runs, bounds, (input) =>
      sync ? input.fillSync() : input.fillAsync(),
    );
    this.#setRangesBelow();
    const fileNumbers = new Uint8Array(Float64Array.from(collected, (info) => info.fileNumber).buffer);
    memory.exports.setValueInputs(inputs.length, memory.put(fileNumbers), collected.length);
    const { blockSizeBytes } = job.options;
    // Use the allocator. Placing the builder at the end of the memory would grow it with every job.
    const allocate = (bytes: number): number => memory.allocate(bytes);
    const builderAt = allocate(BlockBuilder.sizeBytes({ blockSizeBytes }));
    this.#builder = new BlockBuilder(memory.memory, memory.exports, builderAt, { blockSizeBytes, allocate });
    // The merge is paced by what it reads.
    this.output = new TableOutput({ ...job, pace: undefined }, this.#builder);
  }

  async run(): Promise<TableInfo[]> {
    const { output } = this;
    const { exports } = this.#memory;
    const { compactRevision } = this.#job;
    const { address } = this.#builder;
    const consume = (): number => {
      const budget = output.budget(Math.max(1, STEP_BYTES - this.#mergedBytes));
      const status = exports.mergeInto(address, compactRevision, budget);
      this.#mergedBytes += exports.mergedBytes();
      return status;
    };
    for (;;) {
      const running = this.#cursor.run(consume);
      const status = running instanceof Promise ? await running : running;
      if (status === DONE) return output.finish();
      if (status === OUT_FULL) await output.makeRoom(exports.mergeRefusal());
      if (this.#mergedBytes >= STEP_BYTES) await this.#step();
      await output.writeIfDue();
    }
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

  async #step(): Promise<void> {
    const bytes = this.#mergedBytes;
    this.#mergedBytes = 0;
    const delay = this.#job.pace.step(bytes);
    if (delay !== undefined) await delay;
    if (this.#job.cancelled()) throw new KvError('CANCELLED', 'the compaction was cancelled');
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
