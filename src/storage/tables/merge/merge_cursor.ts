/**
 * Drives a merge of several sorted runs. It calls a consumer from assembly/merge.ts, refills input windows on
 * demand and converts the collected output to records.
 *
 * Invariants:
 * - Returned records own their bytes. Records of one batch share an allocation.
 * - Damage is thrown as KvError CORRUPT with the file and offset.
 * - After `close`, the caller owns the memory again.
 */

import { copyBytes } from '../../../foundation/encoding/byte_views.ts';
import { KvError } from '../../../foundation/errors.ts';
import type { MaybePromise, StoredRecord } from '../../../foundation/record.ts';
import { RecordList } from '../../record_list.ts';
import { DESCRIPTOR_BYTES, INPUT_BYTES, MAX_ENTRY_KEY_BYTES, MERGE_STATUS } from '../format/block_layout.ts';
import { collectedRecords } from '../format/collected_records.ts';
import { type MergeBounds, MergeInput, type TableSource } from './merge_input.ts';
import type { MergeMemory } from './merge_memory.ts';

export const { done: DONE, outFull: OUT_FULL, more: MORE } = MERGE_STATUS;

const LIST_CAPACITY = 2048;

/** Reads an input's next window of blocks. */
export type FillInput = (input: MergeInput) => MaybePromise<void>;

export class MergeCursor {
  readonly memory: MergeMemory;
  readonly inputs: readonly MergeInput[];
  readonly #fill: FillInput;
  #region = 0;
  #regionBytes = 0;
  #list = 0;

  /**
   * @param runs Sorted runs, newest first.
   * REQUIRES: no other merge is using `memory`.
   * @throws KvError UNAVAILABLE if out of memory.
   */
  constructor(
    memory: MergeMemory,
    runs: readonly (readonly TableSource[])[],
    bounds: MergeBounds,
    fill: FillInput,
  ) {
    this.memory = memory;
    this.#fill = fill;
    const table = memory.allocate(runs.length * INPUT_BYTES);
    const order = memory.allocate(runs.length * 4);
    const lastKey = memory.allocate(MAX_ENTRY_KEY_BYTES);
    this.inputs = runs.map(
      (run, rank) => new MergeInput(memory, table + rank * INPUT_BYTES, rank, run, bounds),
    );
    const { seek, stop, reverse } = bounds;
    const seekAt = seek === undefined ? 0 : memory.put(seek.key);
    const stopAt = stop === undefined ? 0 : memory.put(stop);
    memory.exports.beginMerge(
      table,
      runs.length,
      order,
      lastKey,
      reverse ? 1 : 0,
      seekAt,
      seek?.key.length ?? 0,
      seek?.revision ?? 0,
      stopAt,
      stop?.length ?? 0,
    );
  }

  /** Allocates the output region for collected records. */
  allocateOutput(regionBytes: number): void {
    const { memory } = this;
    if (this.#list === 0) this.#list = memory.allocate(LIST_CAPACITY * DESCRIPTOR_BYTES);
    this.#region = memory.allocate(regionBytes);
    this.#regionBytes = regionBytes;
    memory.exports.collectInto(this.#region, regionBytes, this.#list, LIST_CAPACITY);
  }

  /** Reads the first window of every input asynchronously and in parallel. */
  async prefetch(): Promise<void> {
    // Wait for all reads, so that none is still writing to the memory when an error is thrown.
    const results = await Promise.allSettled(this.inputs.map((input) => input.fillAsync()));
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  /**
   * Calls `consumer` and refills input windows until it returns a status other than `needWindow`.
   * @throws KvError CORRUPT with `file`, `offset` and `problem`.
   * @throws DiskError if a table cannot be opened.
   */
  run(consumer: () => number): MaybePromise<number> {
    for (;;) {
      const result = consumer();
      const status = result & 0xff;
      if (status !== MERGE_STATUS.needWindow) {
        if (status === MERGE_STATUS.damaged) throw this.#input(result).damaged('malformed block');
        if (status === MERGE_STATUS.disordered)
          throw this.#input(result).damaged('the records of a block are out of order');
        if (status === MERGE_STATUS.noValue)
          throw this.#input(result).damaged('a value table lacks the value that a record refers to');
        return status;
      }
      const pending = this.#fill(this.#input(result));
      if (pending !== undefined) return pending.then(() => this.run(consumer));
    }
  }

  /**
   * Like `run`, for consumers that collect records. `DONE` and `MORE` end the page. On `OUT_FULL`, the caller
   * must `take` the records and call again.
   */
  collect(consumer: () => number): MaybePromise<number> {
    const status = this.run(consumer);
    if (status instanceof Promise) return status.then((result) => this.#retryIfTooLarge(consumer, result));
    return this.#retryIfTooLarge(consumer, status);
  }

  #retryIfTooLarge(consumer: () => number, status: number): MaybePromise<number> {
    if (status !== MERGE_STATUS.tooLarge) return status;
    this.allocateOutput(Math.max(2 * this.#regionBytes, this.memory.exports.neededBytes()));
    return this.collect(consumer);
  }

  /**
   * Appends the collected records to `records`, with handles in place of separated values. Returns the total
   * size of their keys and values.
   */
  take(records: StoredRecord[], lengths = false): number {
    const { exports } = this.memory;
    const count = exports.collectedCount();
    if (count === 0) return 0;
    const length = exports.collectedEnd() - this.#region;
    // An unpooled buffer. It needs no zeroing because it is overwritten immediately.
    const slab = Buffer.allocUnsafeSlow(length);
    copyBytes(this.memory.bytes.subarray(this.#region, this.#region + length), slab, 0);
    const { words: u32, floats: f64, longs: i64 } = this.memory;
    collectedRecords({ u32, f64, i64 }, this.#list, count, this.#region, slab, records, lengths);
    exports.collectedTaken();
    return exports.collectedBytes();
  }

  /** Like `take`, but leaves the records in the memory, where they are valid until the next `collect`. */
  takeList(): RecordList {
    const { exports, bytes } = this.memory;
    const count = exports.collectedCount();
    const list = new RecordList(bytes, count, bytes.buffer, this.#list);
    list.length = count;
    exports.collectedTaken();
    return list;
  }

  close(): void {
    for (const input of this.inputs) input.close();
  }

  #input(result: number): MergeInput {
    const input = this.inputs[result >>> 8];
    if (input === undefined)
      throw new KvError('INTERNAL', `the merge iterator returned unknown input number ${result >>> 8}`);
    return input;
  }
}
