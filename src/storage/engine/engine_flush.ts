/**
 * Flushes frozen memtables into the tree in the background, one at a time and oldest first.
 *
 * Invariants:
 * - A memtable counts as flushed only after the tree has stored all of it with its AppliedState.
 * - NO_SPACE is retried indefinitely, with a pause between attempts.
 * - Any other failure is permanent and is reported once.
 */
import { asError, KvError } from '../../foundation/errors.ts';
import { exponentialBounds, Histogram } from '../../foundation/observability/metrics/instruments.ts';
import type { Clock, TimerHandle, Timers } from '../../foundation/ports.ts';
import { compareKeys, type StoredRecord } from '../../foundation/record.ts';
import { DiskError } from '../disk/disk.ts';
import type { Memtable } from '../memtable/memtable.ts';
import type { Run, Tree } from '../tree.ts';
import type { WasmMemory } from '../wasm_module.ts';
import type { Layer, Layers } from './engine_layers.ts';

const RETRY_MS = 500;

/**
 * Returns true if the disk is full, or the memory for table indexes is exhausted (UNAVAILABLE). Both may be
 * temporary.
 */
export function isNoSpace(error: unknown): boolean {
  if (error instanceof DiskError) return error.code === 'NO_SPACE';
  return error instanceof KvError && (error.code === 'NO_SPACE' || error.code === 'UNAVAILABLE');
}

export interface FlushQueueOptions {
  readonly layers: Layers;
  readonly tree: Tree;
  readonly timers: Timers;
  readonly maxFrozenMemtables: number;
  readonly onFailure: (error: Error) => void;
  readonly clock: Clock;
  /** Called after a memtable is flushed, with the duration of the flush. */
  readonly onFlushed: (layer: Layer, elapsedMs: number) => void;
}

interface Waiter {
  readonly condition: () => boolean;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/** Histogram buckets from 10 ms to 41 s. */
const FLUSH_BOUNDS = exponentialBounds(0.01, 4, 7);

export class FlushQueue {
  readonly flushSeconds = new Histogram(FLUSH_BOUNDS);
  readonly #options: FlushQueueOptions;
  #running: Promise<void> | undefined;
  #retry: { timer: TimerHandle; wake: () => void } | undefined;
  #suspended = false;
  #noSpace = false;
  #behind = false;
  #failure: Error | undefined;
  #waiters: Waiter[] = [];

  constructor(options: FlushQueueOptions) {
    this.#options = options;
  }

  /** True while writes must stall because too many memtables await a flush. */
  get behind(): boolean {
    return this.#behind;
  }

  get noSpace(): boolean {
    return this.#noSpace;
  }

  /** Starts flushing unless it is already running. Call this after freezing a memtable. */
  start(): void {
    const idle = this.#options.layers.awaitingFlush.length === 0;
    if (idle) this.#noSpace = false;
    this.#update();
    if (idle || this.#running !== undefined || this.#suspended || this.#failure !== undefined) return;
    this.#running = this.#run();
  }

  /**
   * Resolves once `condition` returns true, checking after every flush. Rejects if flushing fails
   * permanently.
   */
  until(condition: () => boolean): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    if (condition()) return Promise.resolve();
    return new Promise((resolve, reject) => this.#waiters.push({ condition, resolve, reject }));
  }

  /** Waits for the running flush and starts no new one until `resume`. */
  async suspend(): Promise<void> {
    this.#suspended = true;
    this.#retry?.wake();
    await this.#running;
  }

  resume(): void {
    this.#suspended = false;
    this.start();
  }

  /** Stops flushing permanently and rejects all waiters. */
  fail(error: Error): void {
    if (this.#failure !== undefined) return;
    this.#failure = error;
    for (const waiter of this.#waiters.splice(0)) waiter.reject(error);
  }

  /** REQUIRES: at least one memtable awaits a flush. */
  async #run(): Promise<void> {
    for (;;) {
      const layer = this.#options.layers.awaitingFlush[0];
      if (layer === undefined || this.#suspended || this.#failure !== undefined) break;
      const { clock } = this.#options;
      const startedMs = clock.monotonicMs();
      try {
        await this.#options.tree.flush(
          new CompactedRun(layer.memtable, layer.compactRevision),
          layer.applied!,
        );
      } catch (error) {
        if (!(await this.#handleFlushError(error))) break;
        continue;
      }
      layer.flushed = true;
      this.#noSpace = false;
      const elapsedMs = clock.monotonicMs() - startedMs;
      this.flushSeconds.observe(elapsedMs / 1_000);
      this.#options.onFlushed(layer, elapsedMs);
      this.#update();
    }
    // Clear this in the same turn that exits the loop, so that the next freeze starts a new one.
    this.#running = undefined;
  }

  /** Handles a failed flush. Returns true if it should be retried. */
  async #handleFlushError(error: unknown): Promise<boolean> {
    if (this.#failure !== undefined) return false;
    if (isNoSpace(error)) {
      this.#noSpace = true;
      this.#update();
      if (!this.#suspended) await this.#waitBeforeRetry();
      return true;
    }
    const failure = asError(error);
    this.fail(failure);
    this.#options.onFailure(failure);
    return false;
  }

  #waitBeforeRetry(): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        this.#retry?.timer.cancel();
        this.#retry = undefined;
        resolve();
      };
      this.#retry = { timer: this.#options.timers.after(RETRY_MS, wake), wake };
    });
  }

  #update(): void {
    this.#behind = this.#options.layers.awaitingFlush.length >= this.#options.maxFrozenMemtables;
    const waiters = this.#waiters;
    this.#waiters = waiters.filter((waiter) => !waiter.condition());
    for (const waiter of waiters) if (!this.#waiters.includes(waiter)) waiter.resolve();
  }
}

/**
 * A view of a memtable that omits versions superseded at or below `compactRevision`. Its counts are upper
 * bounds.
 */
export class CompactedRun implements Run {
  readonly source: { readonly memory: WasmMemory; readonly compactRevision: number };
  readonly #run: Run;
  readonly #compactRevision: number;

  constructor(memtable: Memtable, compactRevision: number) {
    // Link all records first, because the flush reads the skiplist through another WASM instance.
    memtable.linkAll();
    this.#run = memtable;
    this.#compactRevision = compactRevision;
    this.source = { memory: memtable.sharedMemory, compactRevision };
  }

  get recordCount(): number {
    return this.#run.recordCount;
  }

  get dataBytes(): number {
    return this.#run.dataBytes;
  }

  records(): IterableIterator<StoredRecord> {
    const records = this.#run.records();
    return this.#compactRevision === 0 ? records : new CompactedRecords(records, this.#compactRevision);
  }
}

class CompactedRecords implements IterableIterator<StoredRecord> {
  readonly #records: IterableIterator<StoredRecord>;
  readonly #compactRevision: number;
  /**
   * The last key for which a version at or below the compact revision was emitted. Its older versions are
   * skipped.
   */
  #key = new Uint8Array(256);
  #keyLength = -1;

  constructor(records: IterableIterator<StoredRecord>, compactRevision: number) {
    this.#records = records;
    this.#compactRevision = compactRevision;
  }

  [Symbol.iterator](): this {
    return this;
  }

  next(): IteratorResult<StoredRecord, undefined> {
    for (;;) {
      const step = this.#records.next();
      if (step.done === true) return { done: true, value: undefined };
      const record = step.value;
      if (record.modRevision > this.#compactRevision) return { done: false, value: record };
      if (this.#isSuperseded(record.key)) continue;
      if (record.key.length > this.#key.length) this.#key = new Uint8Array(record.key.length * 2);
      this.#key.set(record.key);
      this.#keyLength = record.key.length;
      return { done: false, value: record };
    }
  }

  #isSuperseded(key: Uint8Array): boolean {
    return key.length === this.#keyLength && compareKeys(key, this.#key.subarray(0, this.#keyLength)) === 0;
  }
}
