/**
 * The log's write path: a usually empty queue, the current segment, group commit and preallocation.
 *
 * Invariants: batches are written in submission order and never span segments. Only written entries get a
 * position. A write that hits a full disk is retried in place before any later one. Any other write error or
 * a failed sync stops all writing. The durable mark (durable_mark.ts) is updated on a new segment, on a term
 * or vote change, when idle, and on close.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { TimerHandle } from '../../../foundation/ports.ts';
import type { MaybePromise } from '../../../foundation/record.ts';
import type { Entry } from '../../../raft/types.ts';
import { DiskError } from '../../disk/disk.ts';
import type { DurableMark } from '../segments/durable_mark.ts';
import { KIND_CLOSE, KIND_HARD_STATE, KIND_WATERMARK, recordBytes, writeU64 } from '../segments/format.ts';
import { RecordEncoder } from '../segments/record_encoder.ts';
import type { Segment } from '../segments/segment.ts';
import { isNoSpace, storageFailed } from '../segments/storage_failure.ts';
import {
  type Batch,
  type ControlRecord,
  HARD_STATE_BYTES,
  type LogStart,
  recordWritten,
  sizeOf,
  type WriterOptions,
  type WriterState,
} from './batch.ts';
import { BatchQueue } from './batch_queue.ts';
import { beginSegment } from './begin_segment.ts';
import { GroupCommit } from './group_commit.ts';
import { IdleSeal, type SealableLog } from './idle_seal.ts';
import { ObsoleteSegments } from './obsolete_segments.ts';
import { SegmentSpace } from './segment_space.ts';
import { writeUnlessFull } from './write_unless_full.ts';

/** In relaxed mode, the queue is written as soon as it reaches this size. */
const RELAXED_BATCH_BYTES = 1024 * 1024;
/** Entries are rejected once this many bytes wait for space. Hard states never are. */
export const SOFT_QUEUE_BYTES = 16 * 1024 * 1024;
/** A changed commit index is piggybacked on an append after this many bytes of entries. */
const COMMIT_EVERY_BYTES = 64 * 1024;
const NO_ENTRIES: readonly Entry[] = [];
const NO_DATA = new Uint8Array(0);

export class LogWriter implements SealableLog {
  /** Oldest first. The last one is the current segment. */
  readonly segments: Segment[];
  readonly commit: GroupCommit;
  readonly space: SegmentSpace;
  failure: KvError | undefined;
  onFailure: ((error: KvError) => void) | undefined;
  onDrained: (() => void) | undefined;
  readonly #options: WriterOptions;
  readonly #state: WriterState;
  readonly #encoder = new RecordEncoder();
  /** One-element array that `tryWriteSync` reuses. */
  readonly #single: Entry[] = [];
  readonly #vote = new Uint8Array(8);
  readonly #voteView = new DataView(this.#vote.buffer);
  #current: Segment;
  readonly #obsolete: ObsoleteSegments;
  readonly #queue = new BatchQueue();
  #paused = false;
  /** True if the last write that ran out of space left partial data on disk. */
  #isTorn = false;
  #commitPending = false;
  #bytesSinceCommit = 0;
  #flushTimer: TimerHandle | undefined;
  readonly #seal: IdleSeal;
  readonly #mark: DurableMark;
  /** The durable mark is updated once the log is synced up to this position. */
  #markAtPosition = Number.POSITIVE_INFINITY;

  /** REQUIRES: the segments are durable, and the last one is the current one. */
  constructor(options: WriterOptions, state: WriterState, segments: Segment[], mark: DurableMark) {
    this.#options = options;
    this.#state = state;
    this.segments = segments;
    this.#mark = mark;
    const current = segments.at(-1)!;
    this.#current = current;
    const fail = (error: unknown): void => {
      this.fail(error);
    };
    this.commit = new GroupCommit(current, current.endPosition, fail, options.ports.clock);
    this.commit.onSynced = (position) => {
      if (position >= this.#markAtPosition) void this.markDurable();
    };
    this.#seal = new IdleSeal(this, options.ports.timers);
    this.space = new SegmentSpace(options, current, () => this.drain(), fail);
    this.#obsolete = new ObsoleteSegments(options.disk, options.path, this.space);
  }

  get queuedBytes(): number {
    return this.#queue.bytes;
  }

  get endPosition(): number {
    return this.#current.endPosition;
  }

  /** Record bytes that fit in the preallocated space. */
  get availableBytes(): number {
    if (this.space.overwritesFail) return 0;
    const preallocated = Math.max(this.#current.availableBytes, this.space.spareBytes);
    return Math.max(0, preallocated - this.space.reserveBytes - this.#queue.bytes);
  }

  hasSpace(bytes: number): boolean {
    if (this.failure !== undefined) return false;
    if (bytes <= this.availableBytes) return true;
    if (!this.space.skipsZeros(bytes + this.#queue.bytes)) this.space.request(bytes);
    if (!this.space.hasAmpleSpace(bytes + this.#queue.bytes)) return false;
    return this.#queue.bytes === 0 || this.#queue.bytes + bytes <= SOFT_QUEUE_BYTES;
  }

  /** Records that the commit index changed. It is piggybacked on a later write. */
  noteCommit(): void {
    this.#commitPending = true;
    this.#seal.arm();
  }

  get hasUnwrittenCommit(): boolean {
    return this.#commitPending;
  }

  get isBusy(): boolean {
    return this.#paused || this.#queue.length > 0;
  }

  durable(): Promise<void> {
    return this.commit.durable();
  }

  writeWatermark(): boolean {
    // A watermark must not use the space reserved for hard states.
    if (!this.#tryWriteControl({ kind: KIND_WATERMARK, index: 0, term: 0, data: NO_DATA }, false))
      return false;
    this.#markAtPosition = this.endPosition;
    this.commit.request();
    return true;
  }

  /** Writes the synced position to the durable mark. An error fails the log. */
  async markDurable(): Promise<void> {
    this.#markAtPosition = Number.POSITIVE_INFINITY;
    const position = this.commit.syncedPosition;
    const segment = this.segments.findLast((each) => each.position < position);
    if (segment === undefined) return;
    try {
      await this.#mark.write({ position, segment: segment.name, offset: position - segment.position });
    } catch (error) {
      this.fail(error);
    }
  }

  /** Submits a batch. `hardState` means that the term or vote changed. Returns as `RaftLog.append`. */
  submit(hardState: boolean, entries: readonly Entry[], mustSync: boolean): MaybePromise<void> {
    const { durability } = this.#options;
    if (durability === 'relaxed' && !hardState) return this.#submitRelaxed(entries);
    const bytes = sizeOf(hardState, entries, undefined);
    const sync = mustSync && durability === 'fsync';
    if (this.#queue.length > 0 && durability === 'relaxed') this.drain();
    if (this.#queue.length === 0 && !this.#paused) {
      try {
        if (this.#tryWrite(hardState, entries, undefined, bytes))
          return sync ? this.commit.durable() : undefined;
      } catch (error) {
        return Promise.reject(this.fail(error));
      }
    }
    return this.#enqueue(hardState, entries, undefined, sync);
  }

  /** Writes one entry now, or returns false if it would have to wait. Throws STORAGE_FAILED. */
  tryWriteSync(entry: Entry): boolean {
    if (this.failure !== undefined) throw this.failure;
    if (this.#queue.length > 0 || this.#paused) return false;
    this.#single[0] = entry;
    this.#isTorn = false;
    try {
      if (this.#tryWrite(false, this.#single, undefined, recordBytes(entry.data.length))) return true;
      // No retry overwrites the partial entry, so it could reappear after a restart.
      if (this.#isTorn) throw new Error('the disk is full, and part of an entry cannot be taken back');
      return false;
    } catch (error) {
      throw this.fail(error);
    }
  }

  #submitRelaxed(entries: readonly Entry[]): undefined {
    this.#queue.add(entries, RELAXED_BATCH_BYTES / 4);
    if (this.#queue.bytes >= RELAXED_BATCH_BYTES) {
      this.drain();
    } else {
      this.#flushTimer ??= this.#options.ports.timers.after(this.#options.relaxedFlushMs, () => {
        this.#flushTimer = undefined;
        this.drain();
      });
    }
    return undefined;
  }

  #enqueue(
    hardState: boolean,
    entries: readonly Entry[],
    mark: ControlRecord | undefined,
    sync: boolean,
  ): Promise<void> {
    if (this.failure !== undefined) return Promise.reject(this.failure);
    const bytes = sizeOf(hardState, entries, mark);
    return new Promise((resolve, reject) => {
      this.#queue.push({ hardState, entries, mark, bytes, sync, waiter: { resolve, reject } });
      this.drain();
    });
  }

  /** Writes a control record. Resolves when it and all earlier records are durable. */
  mark(mark: ControlRecord): Promise<void> {
    return this.#enqueue(this.#commitPending, NO_ENTRIES, mark, true);
  }

  /** Resolves when everything submitted so far is durable. */
  flush(): Promise<void> {
    return this.#enqueue(this.#commitPending, NO_ENTRIES, undefined, true);
  }

  /** Writes queued batches until the queue is empty or space runs out. */
  drain(): void {
    if (this.failure !== undefined || this.#paused) return;
    try {
      const stuck = this.#queue.drain(this.#writeBatch);
      if (stuck !== undefined) this.space.request(stuck.bytes + HARD_STATE_BYTES);
    } catch (error) {
      this.fail(error);
      return;
    }
    if (this.#queue.length > 0) return;
    this.space.clearRequest();
    this.onDrained?.();
  }

  readonly #writeBatch = (batch: Batch): boolean => {
    if (!this.#tryWrite(batch.hardState, batch.entries, batch.mark, batch.bytes)) return false;
    this.#settle(batch);
    return true;
  };

  #settle(batch: Batch): void {
    const waiter = batch.waiter;
    if (waiter === undefined) return;
    if (batch.sync) this.commit.durable().then(waiter.resolve, waiter.reject);
    else waiter.resolve();
  }

  /** Returns false if there is no space yet. Other disk errors propagate. */
  #tryWrite(
    hardState: boolean,
    entries: readonly Entry[],
    mark: ControlRecord | undefined,
    bytes: number,
  ): boolean {
    if (bytes === 0) return true;
    const withCommit = hardState || (this.#commitPending && this.#bytesSinceCommit >= COMMIT_EVERY_BYTES);
    const total = withCommit && !hardState ? bytes + HARD_STATE_BYTES : bytes;
    if (!this.#ensureSpace(total, entries.length === 0)) return false;
    const segment = this.#current;
    const encoder = this.#encoder;
    encoder.begin(segment.seed, this.commit.syncedPosition);
    if (withCommit) this.#encodeHardState();
    for (let i = 0; i < entries.length; i++) encoder.entry(entries[i]!);
    if (mark !== undefined) encoder.record(mark.kind, mark.index, mark.term, mark.data);
    const parts = segment.toWholePages(encoder.finish(), total, this.#options.preallocateBytes);
    const outcome = writeUnlessFull(segment.file, parts, segment.end);
    if (outcome !== 'written') {
      this.#isTorn = outcome === 'torn';
      this.#commitPending ||= withCommit;
      this.space.onNoSpace(segment.end + total <= segment.allocatedEnd);
      return false;
    }
    recordWritten(this.#state, entries, segment.endPosition + (withCommit ? HARD_STATE_BYTES : 0));
    segment.end += total;
    if (segment.end > segment.allocatedEnd) segment.allocatedEnd = segment.end;
    this.space.appended(total);
    this.#bytesSinceCommit = withCommit ? 0 : this.#bytesSinceCommit + bytes;
    if (segment.availableBytes < this.#options.preallocateBytes) this.space.preallocate();
    if (hardState) this.#markAtPosition = segment.endPosition;
    this.#seal.arm();
    return true;
  }

  #encodeHardState(): void {
    const { term, vote, commit } = this.#state.hardState;
    writeU64(this.#voteView, 0, vote);
    this.#encoder.record(KIND_HARD_STATE, commit, term, this.#vote);
    this.#commitPending = false;
  }

  /** Returns true if `bytes` fit in the current segment, rolling to the spare one if needed. */
  #ensureSpace(bytes: number, mayUseReserve: boolean): boolean {
    const needed = mayUseReserve ? bytes : bytes + this.space.reserveBytes;
    if (this.space.overwritesFail) return false;
    if (needed <= this.#current.availableBytes) return true;
    if (this.space.mayExtend(bytes)) return true;
    const segment = this.space.spare;
    if (segment === undefined || needed > segment.availableBytes) return false;
    segment.position = this.#current.endPosition;
    const { start, written } = this.#state;
    if (!beginSegment(segment, this.#state, start, written, this.commit.syncedPosition)) {
      this.space.onNoSpace(true);
      return false;
    }
    this.space.takeSpare();
    this.#current = segment;
    this.segments.push(segment);
    this.#markAtPosition = segment.endPosition;
    this.commit.roll(segment);
    this.commit.request();
    return true;
  }

  /** Removes the oldest segments. The cut record that drops them must already be durable. */
  async removeOldest(count: number): Promise<void> {
    try {
      await this.#obsolete.remove(this.segments.splice(0, count));
    } catch (error) {
      throw this.fail(error);
    }
  }

  /**
   * Atomically starts a new log after `start`, calls `adopt` once it is durable, then removes the old
   * segments and discards their queued batches. On a full disk, throws the disk error and changes nothing.
   */
  async reset(start: { index: number; term: number }, adopt: (start: LogStart) => void): Promise<void> {
    this.#paused = true;
    let segment: Segment;
    let newStart: LogStart;
    try {
      await this.space.stop();
      await this.commit.idle();
      segment = this.space.spare ?? (await this.space.create());
      this.space.spare = segment;
      segment.position = this.#current.endPosition;
      newStart = { ...start, lowestSequence: segment.sequence };
      if (!beginSegment(segment, this.#state, newStart, start, segment.position)) {
        throw new DiskError('NO_SPACE', segment.file.path, `${segment.file.path}: no room for a header`);
      }
    } catch (error) {
      if (!isNoSpace(error)) throw this.fail(error);
      this.#resume();
      throw error;
    }
    const discarded = this.#queue.takeAll();
    try {
      this.space.takeSpare();
      await segment.file.sync();
      if (this.failure !== undefined) throw this.failure;
      const old = this.segments.splice(0, this.segments.length, segment);
      this.#current = segment;
      this.commit.reset(segment, segment.endPosition);
      this.#seal.reset();
      adopt(newStart);
      await this.markDurable();
      if (this.failure !== undefined) throw this.failure;
      await this.#obsolete.remove(old);
    } catch (error) {
      // The new header may be on disk, so the old log is unusable even if the error is NO_SPACE.
      const failure = this.fail(error);
      for (const batch of discarded) batch.waiter?.reject(failure);
      throw failure;
    }
    for (const batch of discarded) batch.waiter?.resolve();
    this.#resume();
  }

  #resume(): void {
    this.#paused = false;
    this.space.resume(this.#current);
    this.drain();
  }

  /** Fails the log permanently and rejects all pending appends. */
  fail(error: unknown): KvError {
    if (this.failure !== undefined) return this.failure;
    const failure = storageFailed(error);
    this.failure = failure;
    this.stopTimers();
    void this.space.stop();
    this.commit.fail(failure);
    for (const batch of this.#queue.takeAll()) batch.waiter?.reject(failure);
    this.onFailure?.(failure);
    return failure;
  }

  stopTimers(): void {
    this.#seal.stop();
    this.#flushTimer?.cancel();
    this.#flushTimer = undefined;
  }

  /**
   * Drains the queue, syncs and writes a close record, unless the log has failed. Batches that still lack
   * space reject with NO_SPACE.
   */
  async finish(): Promise<void> {
    for (this.drain(); this.#queue.length > 0 && !this.space.full; this.drain()) await this.space.settled();
    this.#rejectQueued(
      new KvError('NO_SPACE', 'the log was closed before there was room', { maybeApplied: true }),
    );
    if (this.failure !== undefined) return;
    await this.commit.durable();
    this.#tryWriteControl({ kind: KIND_CLOSE, index: 0, term: 0, data: NO_DATA }, true);
    await this.commit.durable();
    await this.markDurable();
    await this.space.stop();
    await this.space.trim().catch((error: unknown) => this.fail(error));
    if (this.failure !== undefined) throw this.failure;
  }

  /** Writes an optional control record. Returns false if it does not fit. */
  #tryWriteControl(mark: ControlRecord, mayUseReserve: boolean): boolean {
    const withHardState = this.#commitPending;
    const bytes = sizeOf(withHardState, NO_ENTRIES, mark);
    if (bytes + (mayUseReserve ? 0 : this.space.reserveBytes) > this.#current.availableBytes) return false;
    try {
      return this.#tryWrite(withHardState, NO_ENTRIES, mark, bytes);
    } catch (error) {
      throw this.fail(error);
    }
  }

  async closeFiles(): Promise<void> {
    this.stopTimers();
    await this.space.stop();
    await this.commit.waitForIo();
    await this.#mark.idle();
    if (this.space.spare !== undefined) await this.space.spare.file.close();
    await this.#obsolete.close();
    for (const segment of this.segments) await segment.file.close();
  }

  /** Rejects all queued batches. */
  #rejectQueued(error: KvError): void {
    for (const batch of this.#queue.takeAll()) batch.waiter?.reject(error);
  }
}
