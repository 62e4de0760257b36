/**
 * The log's write path: a usually empty queue, the current segment, group commit and preallocation.
 *
 * Invariants: batches are written in submission order and never span segments. Only written entries get a
 * position. A write that hits a full disk is retried in place before any later one. Any other write error or
 * a failed sync stops all writing. The durable mark (durable_mark.ts) is updated on a new segment, on a term
 * or vote change, when idle, and on close.
 *
 * Only a cut overtakes batches that wait for space, because it may be what frees that space.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { Ports, TimerHandle } from '../../../foundation/ports.ts';
import type { MaybePromise } from '../../../foundation/record.ts';
import type { Entry, HardState } from '../../../raft/types.ts';
import { type Disk, DiskError, type DiskFile } from '../../disk/disk.ts';
import type { DurableMark } from '../segments/durable_mark.ts';
import {
  encodeHeader,
  HEADER_BYTES,
  KIND_CLOSE,
  KIND_CUT,
  KIND_HARD_STATE,
  KIND_WATERMARK,
  RecordEncoder,
  recordBytes,
  writeU64,
} from '../segments/format.ts';
import type { EntryPositions } from '../segments/segment.ts';
import { isNoSpace, type Segment, storageFailed } from '../segments/segment.ts';
import { GroupCommit, IdleSeal, type SealableLog } from './group_commit.ts';
import { type Durability, ObsoleteSegments, SegmentSpace, ZEROS } from './segment_space.ts';

/** In relaxed mode, the queue is written as soon as it reaches this size. */
const RELAXED_BATCH_BYTES = 1024 * 1024;
/** Entries are rejected once this many bytes wait for space. Hard states never are. */
export const SOFT_QUEUE_BYTES = 16 * 1024 * 1024;
/** A changed commit index is piggybacked on an append after this many bytes of entries. */
const COMMIT_EVERY_BYTES = 64 * 1024;
/** One roll may lead to a recycled spare, and others may meet appends that wait for space. */
const MAX_ROLLS = 8;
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
  /** A refused write that may have left whole records on the disk, which a shorter one would expose. */
  #debris: { readonly position: number } | undefined;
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
      if (this.#isTorn)
        throw new Error('the disk is full, and a partially written log entry cannot be rolled back');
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

  /** Writes a control record. Resolves when it and all records before it in the log are durable. */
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
      if (stuck !== undefined) {
        this.#queue.overtake(this.#writeIfCut);
        this.space.request(stuck.bytes + HARD_STATE_BYTES);
      }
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

  readonly #writeIfCut = (batch: Batch): boolean =>
    batch.mark?.kind === KIND_CUT && this.#debris?.position !== this.endPosition && this.#writeBatch(batch);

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
    const tailBytes = this.space.tailFor(total, entries.length === 0);
    const parts =
      tailBytes > 0
        ? [...encoder.finish(), ZEROS.subarray(0, tailBytes)]
        : segment.toWholePages(encoder.finish(), total, this.#options.preallocateBytes);
    const outcome = writeUnlessFull(segment.file, parts, segment.end);
    if (outcome !== 'written') {
      this.#isTorn = outcome === 'torn';
      if (this.#isTorn || withCommit || entries.length > 1) this.#noteDebris(outcome === 'erased');
      this.#commitPending ||= withCommit;
      this.space.onNoSpace(tailBytes === 0);
      return false;
    }
    recordWritten(this.#state, entries, segment.endPosition + (withCommit ? HARD_STATE_BYTES : 0));
    segment.end += total;
    if (tailBytes > 0) segment.allocatedEnd = segment.end + tailBytes;
    this.space.appended(total);
    this.#bytesSinceCommit = withCommit ? 0 : this.#bytesSinceCommit + bytes;
    if (segment.availableBytes < this.#options.preallocateBytes) this.space.preallocate();
    if (hardState) this.#markAtPosition = segment.endPosition;
    this.#seal.arm();
    return true;
  }

  #noteDebris(isErased: boolean): void {
    const debris = { position: this.endPosition };
    this.#debris = debris;
    if (!isErased) return;
    this.commit.durable().then(
      () => {
        if (this.#debris !== debris) return;
        this.#debris = undefined;
        this.drain();
      },
      (error) => this.fail(error),
    );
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
    return this.space.mayExtend(bytes) || this.#tryRoll(needed);
  }

  /** Ends the current segment early, unless the disk is full. The next one starts small. */
  async roll(): Promise<void> {
    await this.space.prepareSmallSpare();
    this.drain();
    if (this.failure !== undefined) throw this.failure;
    try {
      if (!this.isBusy && !this.space.overwritesFail) this.#tryRoll(this.space.reserveBytes);
    } catch (error) {
      throw this.fail(error);
    }
  }

  /** As `SegmentedLog.seal`. REQUIRES: no segment is removed meanwhile. */
  async rollToNewFile(): Promise<number | undefined> {
    await this.space.files.clear();
    await this.space.settled();
    // From here on, only the current segment and the spare can be recycled files.
    const { sequence } = this.#current;
    const isNew = (): boolean => this.#current.sequence > sequence && !this.#current.isRecycled;
    for (let rolls = 0; rolls < MAX_ROLLS && !isNew(); rolls++) await this.roll();
    if (!isNew()) return undefined;
    this.#obsolete.recyclesFrom = this.#current.sequence;
    return this.#current.sequence;
  }

  /** As `SegmentedLog.purge`. */
  async purge(sequence: number): Promise<boolean> {
    // A full disk may have refused earlier removals.
    await this.removeOldest(0);
    try {
      return await this.space.files.areGoneBefore(sequence);
    } catch (error) {
      throw this.fail(error);
    }
  }

  /** Continues in the spare segment if it has `needed` bytes. */
  #tryRoll(needed: number): boolean {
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
        throw new DiskError(
          'NO_SPACE',
          segment.file.path,
          `${segment.file.path}: no disk space for a segment header`,
        );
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
      new KvError('NO_SPACE', 'the Raft log was closed while the write was waiting for disk space', {
        maybeApplied: true,
      }),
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

/** The data of a hard state record is the vote. */
const HARD_STATE_BYTES = recordBytes(8);

/** A control record, as opposed to a Raft entry. */
interface ControlRecord {
  readonly kind: number;
  readonly index: number;
  readonly term: number;
  readonly data: Uint8Array;
}

/** The log starts after this entry. Segments below `lowestSequence` are obsolete. */
export interface LogStart {
  index: number;
  term: number;
  lowestSequence: number;
}

/** A group of records that goes to disk in a single write. */
interface Batch {
  /** Whether to write the current hard state before the entries. */
  readonly hardState: boolean;
  readonly entries: readonly Entry[];
  readonly mark: ControlRecord | undefined;
  bytes: number;
  /** Whether the batch must be durable before its waiter resolves. */
  readonly sync: boolean;
  readonly waiter: { resolve(): void; reject(error: unknown): void } | undefined;
}

interface WriterOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly durability: Durability;
  readonly relaxedFlushMs: number;
  readonly segmentSizeBytes: number;
  readonly preallocateBytes: number;
  readonly ports: Ports;
}

export interface WriterState {
  hardState: HardState;
  readonly start: LogStart;
  readonly positions: EntryPositions;
  /** The last entry that is written (not only queued). */
  readonly written: { index: number; term: number };
}

/** Returns the encoded size of a batch. */
function sizeOf(hardState: boolean, entries: readonly Entry[], mark: ControlRecord | undefined): number {
  let bytes = hardState ? HARD_STATE_BYTES : 0;
  for (let i = 0; i < entries.length; i++) bytes += recordBytes(entries[i]!.data.length);
  if (mark !== undefined) bytes += recordBytes(mark.data.length);
  return bytes;
}

/** Records the positions of entries that were written one after another from `firstPosition`. */
function recordWritten(
  { positions, written }: WriterState,
  entries: readonly Entry[],
  firstPosition: number,
): void {
  let position = firstPosition;
  for (let i = 0; i < entries.length; i++) {
    const { index, term, data } = entries[i]!;
    if (index !== positions.next) positions.truncate(index);
    positions.push(position, data.length);
    position += recordBytes(data.length);
    written.index = index;
    written.term = term;
  }
}

/**
 * A FIFO queue of unwritten batches that wait for space, for a reset to finish, or for the relaxed flush
 * timer.
 *
 * Invariant: `bytes` is the total size of the queued batches.
 */
class BatchQueue {
  bytes = 0;
  #batches: Batch[] = [];
  /** The last batch's entries, while more may be added to it. */
  #openEntries: Entry[] | undefined;

  get length(): number {
    return this.#batches.length;
  }

  push(batch: Batch): void {
    this.#openEntries = undefined;
    this.#batches.push(batch);
    this.bytes += batch.bytes;
  }

  /** Queues entries that have no waiter. Merges them into the last batch until it exceeds `limitBytes`. */
  add(entries: readonly Entry[], limitBytes: number): void {
    const bytes = sizeOf(false, entries, undefined);
    const last = this.#batches.at(-1);
    if (this.#openEntries === undefined || last === undefined || last.bytes > limitBytes) {
      const own = [...entries];
      this.push({ hardState: false, entries: own, mark: undefined, bytes, sync: false, waiter: undefined });
      this.#openEntries = own;
      return;
    }
    for (const entry of entries) this.#openEntries.push(entry);
    last.bytes += bytes;
    this.bytes += bytes;
  }

  /**
   * Dequeues batches in order until `tryWrite` returns false, and returns the rejected batch. That batch
   * stays queued, as does one for which `tryWrite` throws.
   */
  drain(tryWrite: (batch: Batch) => boolean): Batch | undefined {
    this.#openEntries = undefined;
    let done = 0;
    try {
      for (; done < this.#batches.length; done++) {
        const batch = this.#batches[done]!;
        if (!tryWrite(batch)) return batch;
        this.bytes -= batch.bytes;
      }
      return undefined;
    } finally {
      this.#batches.splice(0, done);
    }
  }

  /** Dequeues the first batch behind the head for which `tryWrite` returns true. */
  overtake(tryWrite: (batch: Batch) => boolean): void {
    const at = this.#batches.findIndex((batch, i) => i > 0 && tryWrite(batch));
    if (at > 0) this.bytes -= this.#batches.splice(at, 1)[0]!.bytes;
  }

  /** Removes and returns all batches. */
  takeAll(): Batch[] {
    const all = this.#batches;
    this.#batches = [];
    this.#openEntries = undefined;
    this.bytes = 0;
    return all;
  }
}

/**
 * Writes a segment's header from the log's `start`, its `last` entry and the durable position `synced`.
 * Returns false, leaving the segment unchanged, if the disk is full.
 * REQUIRES: `segment.position` is set.
 * @throws DiskError, or KvError STORAGE_FAILED.
 */
function beginSegment(
  segment: Segment,
  state: WriterState,
  start: LogStart,
  last: { readonly index: number; readonly term: number },
  synced: number,
): boolean {
  const header = encodeHeader(
    {
      sequence: segment.sequence,
      position: segment.position,
      synced,
      lowestSequence: start.lowestSequence,
      startIndex: start.index,
      startTerm: start.term,
      lastIndex: last.index,
      lastTerm: last.term,
      ...state.hardState,
    },
    segment.seed,
  );
  const { file } = segment;
  const outcome = writeUnlessFull(file, [header], 0);
  if (outcome === 'erased' || outcome === 'blanked') return false;
  // Recovery might accept the partial header as valid, so fail the log.
  if (outcome === 'torn') {
    const error = new DiskError(
      'NO_SPACE',
      file.path,
      `${file.path}: the disk is full, and a partially written segment header cannot be rolled back`,
    );
    throw storageFailed(error);
  }
  segment.end = HEADER_BYTES;
  return true;
}

/** Enough zeros to erase a segment header or a record header. */

/**
 * - written: the whole write succeeded.
 * - refused: the disk is full, and nothing remains that could parse as a record or header.
 * - torn: the disk is full, and the partial write could not be erased.
 */
/** Of a write that failed, nothing is left (`erased`), all but its start (`blanked`), or its start too. */
type WriteOutcome = 'written' | 'erased' | 'blanked' | 'torn';

/**
 * Handles log writes that unexpectedly hit a full disk.
 *
 * Such a write may be partly on disk, and zeros preallocated after it could complete it into a valid record.
 * It is therefore overwritten with zeros.
 *
 * Attempts a write. If it does not succeed, the caller must retry at the same offset before writing past it.
 * @throws DiskError
 */
function writeUnlessFull(file: DiskFile, parts: readonly Uint8Array[], offset: number): WriteOutcome {
  try {
    file.writeSync(parts, offset);
    return 'written';
  } catch (error) {
    if (!isNoSpace(error)) throw error;
    return erasePartialWrite(
      file,
      offset,
      parts.reduce((sum, { length }) => sum + length, 0),
    );
  }
}

function erasePartialWrite(file: DiskFile, offset: number, bytes: number): WriteOutcome {
  const span = new Uint8Array(Math.max(bytes, HEADER_BYTES));
  try {
    // Overwriting needs no free space, except on copy-on-write file systems.
    file.writeSync([span], offset);
  } catch (error) {
    // Ignore NO_SPACE, because the read below determines the result.
    if (!isNoSpace(error)) throw error;
  }
  file.readSync(span, offset);
  const left = span.findIndex((byte) => byte !== 0);
  return left < 0 ? 'erased' : left < HEADER_BYTES ? 'torn' : 'blanked';
}
