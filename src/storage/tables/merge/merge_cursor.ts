/**
 * Drives a merge of several sorted runs. It calls a consumer from assembly/merge.ts, refills input windows on
 * demand and converts the collected output to records.
 *
 * Invariants:
 * - Returned records own their bytes. Records of one batch share an allocation.
 * - Damage is thrown as KvError CORRUPT with the file and offset.
 * - After `close`, the caller owns the memory again.
 */

import { copyBytes } from '../../../foundation/byte_views.ts';
import { KvError } from '../../../foundation/errors.ts';
import type { MaybePromise, StoredRecord } from '../../../foundation/record.ts';
import { DESCRIPTOR_BYTES, MAX_ENTRY_KEY_BYTES } from '../format/block_layout.ts';
import { INPUT_BYTES, type MergeBounds, MergeInput, type TableSource } from './merge_input.ts';
import type { MergeMemory } from './merge_memory.ts';

// Status codes. Must match assembly/merge.ts.
export const DONE = 0;
const NEED_WINDOW = 1;
const DAMAGED = 2;
const DISORDERED = 3;
export const OUT_FULL = 4;
export const MORE = 5;
export const TOO_LARGE = 6;
export const CUT = 7;

const LIST_CAPACITY = 2048;
const NO_BYTES = new Uint8Array(0);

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
   * Calls `consumer` and refills input windows until it returns a status other than `NEED_WINDOW`.
   * @throws KvError CORRUPT with `file`, `offset` and `problem`.
   * @throws DiskError if a table cannot be opened.
   */
  run(consumer: () => number): MaybePromise<number> {
    for (;;) {
      const result = consumer();
      const status = result & 0xff;
      if (status !== NEED_WINDOW) {
        if (status === DAMAGED) throw this.#input(result).damaged('a block is malformed');
        if (status === DISORDERED)
          throw this.#input(result).damaged('the records of a block are out of order');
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
    if (status !== TOO_LARGE) return status;
    this.allocateOutput(Math.max(2 * this.#regionBytes, this.memory.exports.neededBytes()));
    return this.collect(consumer);
  }

  /** Appends the collected records to `records`. Returns the total size of their keys and values. */
  take(records: StoredRecord[]): number {
    const { exports } = this.memory;
    const count = exports.collectedCount();
    if (count === 0) return 0;
    const length = exports.collectedEnd() - this.#region;
    // An unpooled buffer. It needs no zeroing because it is overwritten immediately.
    const slab = Buffer.allocUnsafeSlow(length);
    copyBytes(this.memory.bytes.subarray(this.#region, this.#region + length), slab, 0);
    const { buffer } = slab;
    for (let i = 0; i < count; i++) records.push(this.#record(this.#list + i * DESCRIPTOR_BYTES, buffer));
    exports.collectedTaken();
    return length;
  }

  close(): void {
    for (const input of this.inputs) input.close();
  }

  #record(descriptor: number, slab: ArrayBufferLike): StoredRecord {
    const { words, floats } = this.memory;
    const word = descriptor >>> 2;
    const float = descriptor >>> 3;
    const valueLength = words[word + 3]!;
    const hasLease = words[word + 10] !== 0 || words[word + 11] !== 0;
    return {
      key: new Uint8Array(slab, words[word]! - this.#region, words[word + 1]!),
      value:
        valueLength === 0 ? NO_BYTES : new Uint8Array(slab, words[word + 2]! - this.#region, valueLength),
      modRevision: floats[float + 2]!,
      createRevision: floats[float + 3]!,
      version: floats[float + 4]!,
      subRevision: words[word + 14]!,
      flags: words[word + 15]!,
      lease: hasLease ? this.memory.longs[(descriptor + 40) >>> 3]! : 0n,
      expiresAtMs: floats[float + 6]!,
    };
  }

  #input(result: number): MergeInput {
    const input = this.inputs[result >>> 8];
    if (input === undefined) throw new KvError('INTERNAL', `a merge named input ${result >>> 8}`);
    return input;
  }
}
