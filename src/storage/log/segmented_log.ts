/**
 * The on-disk Raft log, which is the store's only write-ahead log. See docs/internals/formats/log.md.
 *
 * Invariants:
 * - Appended entries are readable immediately. Appends resolve in order, once the durability mode is met.
 * - The term never decreases, and indexes have no gaps.
 * - A failed write or sync is permanent: `onFailure` is called once, and later appends reject with
 *   STORAGE_FAILED. A full disk is not a failure (see `hasSpace`).
 */
import { KvError } from '../../foundation/errors.ts';
import type { Histogram } from '../../foundation/observability/metrics/instruments.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import {
  ENTRY_COMMAND,
  ENTRY_CONFIGURATION,
  ENTRY_NOOP,
  type Entry,
  type EntryKind,
  type HardState,
  type RaftLog,
} from '../../raft/types.ts';
import type { Disk } from '../disk/disk.ts';
import { openLog } from './open_log.ts';
import { corruptLogError } from './recovery/recovery.ts';
import {
  KIND_CUT,
  RECORD_HEADER_BYTES,
  readRecordHeader,
  recordBytes,
  recordIsValid,
  writeU64,
} from './segments/format.ts';
import type { EntryPositions, Segment, TermRuns } from './segments/segment.ts';
import { asOpenError } from './segments/segment.ts';
import type { LogStart, WriterState } from './writer/log_writer.ts';
import { LogWriter } from './writer/log_writer.ts';
import type { Durability } from './writer/segment_space.ts';

/** The newest entries stay cached for backups and for the next leader. */
const MIN_CACHED_BYTES = 256 * 1024;

export interface SegmentedLogOptions {
  readonly disk: Disk;
  /** The log's directory. It is created if missing. */
  readonly path: string;
  readonly durability: Durability;
  /** In 'relaxed' mode, the maximum delay before entries are written. */
  readonly relaxedFlushMs: number;
  /** Segments rotate at about this size. A single larger append produces a larger segment. */
  readonly segmentSizeBytes: number;
  readonly preallocateBytes: number;
  /** Size limit of the cache of recent entries. */
  readonly cacheBytes: number;
  readonly ports: Ports;
}

export class SegmentedLog implements RaftLog {
  readonly #writer: LogWriter;
  readonly #state: WriterState;
  readonly #start: LogStart;
  readonly #terms: TermRuns;
  readonly #cache = new EntryCache();
  readonly #cacheBytes: number;
  readonly #durability: Durability;
  #lastIndex: number;
  #lastTerm: number;
  /** Tail of the promise chain that serializes `cut`, `roll`, `reset` and `close`. */
  #maintenanceTail: Promise<void> = Promise.resolve();
  /** Number of pending resets. */
  #pendingResets = 0;
  #closed = false;
  #closing: Promise<void> | undefined;

  private constructor(options: SegmentedLogOptions, state: WriterState, terms: TermRuns, writer: LogWriter) {
    this.#writer = writer;
    this.#state = state;
    this.#start = state.start;
    this.#terms = terms;
    this.#durability = options.durability;
    this.#cacheBytes = options.cacheBytes;
    this.#lastIndex = state.written.index;
    this.#lastTerm = state.written.term;
    this.#cache.reset(this.#lastIndex + 1);
    writer.onDrained = () => this.#cache.evict(this.#cacheBytes);
  }

  /**
   * Opens or creates the log, truncating any unacknowledged torn tail.
   * @throws KvError CORRUPT (details: file, offset, problem), UNSUPPORTED_VERSION, NO_SPACE or
   * STORAGE_FAILED.
   */
  static async open(options: SegmentedLogOptions): Promise<SegmentedLog> {
    try {
      const { replay, segments, mark } = await openLog(options.disk, options.path, options.ports);
      const { hardState, positions, lastIndex, lastTerm } = replay;
      const state: WriterState = {
        // The commit index is a hint: with a lost tail it may be ahead of the log.
        hardState: { ...hardState, commit: Math.min(hardState.commit, lastIndex) },
        start: { index: replay.startIndex, term: replay.startTerm, lowestSequence: replay.lowestSequence },
        positions,
        written: { index: lastIndex, term: lastTerm },
      };
      const writer = new LogWriter(options, state, segments, mark);
      const log = new SegmentedLog(options, state, replay.terms, writer);
      // The caller relies on every recovered entry, so record them all as durable.
      await writer.markDurable();
      // Preallocate now, so that space is ready for the first append.
      await writer.space.measure();
      writer.space.preallocate();
      await writer.space.settled();
      if (writer.failure !== undefined) {
        await writer.closeFiles();
        throw writer.failure;
      }
      return log;
    } catch (error) {
      throw asOpenError(error);
    }
  }

  /** Called once, with STORAGE_FAILED, when the log has failed. */
  get onFailure(): ((error: KvError) => void) | undefined {
    return this.#writer.onFailure;
  }

  set onFailure(listener: ((error: KvError) => void) | undefined) {
    this.#writer.onFailure = listener;
  }

  /** The last hard state passed to `append`, initially the one recovered from disk. */
  get hardState(): HardState {
    return this.#state.hardState;
  }

  firstIndex(): number {
    return this.#start.index + 1;
  }

  lastIndex(): number {
    return this.#lastIndex;
  }

  term(index: number): number | undefined {
    if (index === this.#lastIndex) return this.#lastTerm;
    if (index > this.#start.index && index < this.#lastIndex) return this.#terms.at(index);
    return index === this.#start.index ? this.#start.term : undefined;
  }

  /** Returns the size of the data that `entries` would return, without reading it. */
  sizeOfEntries(from: number, to: number, maxBytes: number): number {
    let bytes = 0;
    for (let index = from; index < to; index++) {
      const isCached = index >= this.#cache.first;
      const length = isCached ? this.#cache.get(index)!.data.length : this.#state.positions.length(index);
      if (index > from && bytes + length > maxBytes) break;
      bytes += length;
    }
    return bytes;
  }

  /** Throws CORRUPT if an entry on disk is damaged, or STORAGE_FAILED if the read fails. */
  entries(from: number, to: number, maxBytes: number): Entry[] {
    if (from <= this.#start.index || from >= to || to > this.#lastIndex + 1) {
      throw new KvError(
        'INTERNAL',
        `requested entries [${from}, ${to}) are outside the log's range [${this.firstIndex()}, ${this.#lastIndex + 1})`,
      );
    }
    const result: Entry[] = [];
    let bytes = 0;
    let index = from;
    const cached = this.#cache.first;
    try {
      while (index < to && index < cached && (index === from || bytes < maxBytes)) {
        const { positions } = this.#state;
        if (index > from && bytes + positions.length(index) > maxBytes) return result;
        const end = Math.min(to, cached);
        bytes += readEntries(this.#writer.segments, positions, index, end, maxBytes - bytes, result);
        index = from + result.length;
      }
    } catch (error) {
      throw asOpenError(error);
    }
    for (; index >= cached && index < to; index++) {
      const entry = this.#cache.get(index)!;
      bytes += entry.data.length;
      if (bytes > maxBytes && index > from) break;
      result.push(entry);
    }
    return result;
  }

  /**
   * Appends entries and an optional new hard state. A first entry at or below the last index replaces the log
   * from there on. A commit-only change is written with a later append, or within about a second.
   * @returns Undefined if no wait is needed ('os': written, 'relaxed': buffered, or `mustSync` is false).
   * Otherwise a promise for durability, which rejects with STORAGE_FAILED if the log fails.
   * @throws KvError INTERNAL if the entries are inconsistent with the log.
   */
  append(hardState: HardState | undefined, entries: readonly Entry[], mustSync: boolean): MaybePromise<void> {
    const writer = this.#writer;
    if (writer.failure !== undefined) return Promise.reject(writer.failure);
    if (this.#closed) return Promise.reject(new KvError('CLOSED', 'the Raft log is closed'));
    this.#validateAppend(hardState, entries);
    let newTermOrVote = false;
    if (hardState !== undefined) {
      const before = this.#state.hardState;
      newTermOrVote = hardState.term !== before.term || hardState.vote !== before.vote;
      this.#state.hardState = hardState;
      if (hardState.commit !== before.commit) writer.noteCommit();
    }
    for (let i = 0; i < entries.length; i++) this.#trackEntry(entries[i]!);
    if (entries.length === 0 && !newTermOrVote) return this.#nothingToWrite(mustSync);
    const done = writer.submit(newTermOrVote, entries, mustSync);
    if (writer.queuedBytes === 0) this.#cache.evict(this.#cacheBytes);
    return done;
  }

  get cachedBytes(): number {
    return this.#cache.bytes;
  }

  /** Drops cached entries up to `index`. Buffers that stay cached for long cause full garbage collections. */
  releaseCached(index: number, keptBytes = MIN_CACHED_BYTES): void {
    if (this.#writer.queuedBytes === 0) this.#cache.evict(keptBytes, index);
  }

  /**
   * Appends one entry synchronously, by writing it to the OS ('os') or copying it ('relaxed'). The caller may
   * then reuse its data. Returns false with no effect in 'fsync' mode, if earlier writes are queued, or if
   * space is lacking. Use `append` in that case.
   * @throws KvError STORAGE_FAILED, or INTERNAL if the entry does not follow the last one.
   */
  tryAppendSync(entry: Entry): boolean {
    const writer = this.#writer;
    if (this.#durability === 'fsync' || this.#closed || this.#pendingResets > 0) return false;
    const { index, term } = entry;
    if (index !== this.#lastIndex + 1 || term < this.#lastTerm) {
      throw new KvError(
        'INTERNAL',
        `cannot append entry ${index} of term ${term} after entry ${this.#lastIndex}: out of sequence`,
      );
    }
    if (this.#durability === 'relaxed') return this.#appendCopy(entry);
    if (!writer.tryWriteSync(entry)) return false;
    this.#terms.push(index, term);
    this.#cache.skipTo(index + 1);
    this.#lastIndex = index;
    this.#lastTerm = term;
    return true;
  }

  /** Whether the durability mode allows `tryAppendSync`. */
  get supportsSyncAppend(): boolean {
    return this.#durability !== 'fsync';
  }

  #appendCopy(entry: Entry): boolean {
    const { failure } = this.#writer;
    if (failure !== undefined) throw failure;
    if (!this.hasSpace(entry.data.length)) return false;
    this.append(undefined, [{ ...entry, data: new Uint8Array(entry.data) }], true);
    if (this.#writer.failure !== undefined) throw this.#writer.failure;
    return true;
  }

  #nothingToWrite(mustSync: boolean): MaybePromise<void> {
    const writer = this.#writer;
    if (!mustSync || this.#durability !== 'fsync') return undefined;
    if (writer.queuedBytes > 0) return writer.flush();
    return writer.commit.syncedPosition === writer.endPosition ? undefined : writer.commit.durable();
  }

  /** Rejects an invalid append before any state changes. */
  #validateAppend(hardState: HardState | undefined, entries: readonly Entry[]): void {
    if (hardState !== undefined && hardState.term < this.#state.hardState.term) {
      throw new KvError(
        'INTERNAL',
        `the hard state term must not decrease: from ${this.#state.hardState.term} to ${hardState.term}`,
      );
    }
    if (entries.length === 0) return;
    if (this.#pendingResets > 0)
      throw new KvError('INTERNAL', 'cannot append entries while the log is being reset');
    const first = entries[0]!.index;
    if (first <= this.#start.index || first > this.#lastIndex + 1) {
      throw new KvError(
        'INTERNAL',
        `cannot append entry ${first} to a log with range [${this.firstIndex()}, ${this.#lastIndex}]: out of sequence`,
      );
    }
    let term = this.term(first - 1) ?? 0;
    for (let i = 0; i < entries.length; i++) {
      const entry = entries[i]!;
      if (entry.index !== first + i || entry.term < term) {
        throw new KvError('INTERNAL', `entry ${entry.index} of term ${entry.term} is out of order`);
      }
      term = entry.term;
    }
  }

  #trackEntry(entry: Entry): void {
    const { index, term } = entry;
    if (index <= this.#lastIndex) {
      this.#terms.truncate(index);
      this.#cache.truncate(index);
    }
    this.#terms.push(index, term);
    this.#cache.push(entry);
    this.#lastIndex = index;
    this.#lastTerm = term;
  }

  /** Returns how many record bytes can be appended without allocating disk space. */
  availableBytes(): number {
    return this.#writer.availableBytes;
  }

  /**
   * Returns true if `entryCount` entries with `bytes` of data may be appended. False if the disk is full
   * (retried about once a second) or too much is queued. Hard states always fit in reserved space.
   */
  hasSpace(bytes: number, entryCount = 1): boolean {
    return !this.#closed && this.#writer.hasSpace(bytes + entryCount * recordBytes(8) + recordBytes(8));
  }

  /** Resolves when preallocation has progressed, so that `hasSpace` is worth checking again. */
  waitForSpace(): Promise<void> {
    return this.#writer.space.waitForProgress();
  }

  /** True if an allocation recently failed. Otherwise any missing space is being preallocated. */
  get diskFull(): boolean {
    return this.#writer.space.full;
  }

  /** Returns the unwritten bytes that wait for space, for a reset, or for the relaxed flush timer. */
  queuedBytes(): number {
    return this.#writer.queuedBytes;
  }

  /** Histograms of sync durations and append sizes. */
  get syncSeconds(): Histogram {
    return this.#writer.commit.syncSeconds;
  }

  get appendSizes(): Histogram {
    return this.#writer.space.appendSizes;
  }

  get segmentCount(): number {
    return this.#writer.segments.length;
  }

  /** Whether other programs can reach the log's files. */
  get hasRealFiles(): boolean {
    return this.#writer.segments[0]!.file.actualSizeBytes !== undefined;
  }

  /** Returns the path of a segment that another program has truncated, if any. */
  findTruncated(): string | undefined {
    return this.#writer.segments.find((segment) => segment.wasTruncated())?.file.path;
  }

  /** Bytes of the records from the log's first segment to its end. */
  sizeBytes(): number {
    return this.#writer.endPosition - this.#writer.segments[0]!.position;
  }

  /** Bytes of the written records after the entry at `index`. */
  bytesAfter(index: number): number {
    const { positions } = this.#state;
    const next = Math.max(index + 1, positions.first);
    return next < positions.next ? this.#writer.endPosition - positions.position(next) : 0;
  }

  /** Makes everything appended so far durable, whatever the mode. */
  async sync(): Promise<void> {
    if (this.#writer.failure !== undefined) throw this.#writer.failure;
    await this.#writer.flush();
  }

  /** Like `sync`, and records the position, so that a start can tell damage before it from a torn write. */
  async syncAndMark(): Promise<void> {
    await this.sync();
    await this.#writer.markDurable();
  }

  /** Gives the operating system what the mode `relaxed` has buffered. */
  drain(): void {
    this.#writer.drain();
  }

  /** Identifies the sync in progress, if any. */
  get runningSync(): object | undefined {
    return this.#writer.commit.running;
  }

  /** Runs maintenance operations one at a time. */
  #serialize<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#maintenanceTail.then(work);
    // Keep the chain alive after a failure. The caller gets the error through `done`.
    this.#maintenanceTail = done.then(
      () => undefined,
      () => undefined,
    );
    return done;
  }

  /**
   * Removes leading segments whose entries are all at or below `index`. `firstIndex` advances before the
   * files are removed. Resolves when their space is freed.
   */
  cut(index: number): Promise<void> {
    return this.#serialize(() => this.#cut(index));
  }

  /** Starts a new segment, so that `cut` can remove all entries so far. Does nothing on a full disk. */
  roll(): Promise<void> {
    return this.#serialize(async () => {
      if (!this.#closed) await this.#writer.roll();
    });
  }

  /**
   * Starts a segment whose file holds nothing of the entries so far, and neither will any later one. Returns
   * its sequence number, or undefined on a full disk.
   */
  seal(): Promise<number | undefined> {
    return this.#serialize(() => this.#openWriter.rollToNewFile());
  }

  /** Returns the index that `cut` needs to remove the segments before `sequence`, a result of `seal`. */
  lastIndexBefore(sequence: number): number {
    const { segments } = this.#writer;
    const at = segments.findIndex((segment) => segment.sequence >= sequence);
    return at <= 0 ? this.#start.index : this.#state.positions.firstAtOrAfter(segments[at]!.position) - 1;
  }

  /** Returns whether the files of the segments before `sequence` are gone for good. Call `cut` first. */
  purge(sequence: number): Promise<boolean> {
    return this.#serialize(() => this.#openWriter.purge(sequence));
  }

  get #openWriter(): LogWriter {
    if (this.#writer.failure !== undefined) throw this.#writer.failure;
    if (this.#closed) throw new KvError('CLOSED', 'the Raft log is closed');
    return this.#writer;
  }

  async #cut(index: number): Promise<void> {
    const { segments } = this.#openWriter;
    const { positions } = this.#state;
    let count = 0;
    let startIndex = this.#start.index;
    while (count + 1 < segments.length) {
      const last = positions.firstAtOrAfter(segments[count + 1]!.position) - 1;
      if (last > index) break;
      startIndex = last;
      count++;
    }
    if (count === 0) return;
    const startTerm = this.term(startIndex) ?? 0;
    const lowestSequence = segments[count]!.sequence;
    Object.assign(this.#start, { index: startIndex, term: startTerm, lowestSequence });
    positions.dropBefore(startIndex + 1);
    this.#terms.dropBefore(startIndex + 1);
    this.#cache.dropBefore(startIndex + 1);
    const data = new Uint8Array(8);
    writeU64(new DataView(data.buffer), 0, lowestSequence);
    await this.#writer.mark({ kind: KIND_CUT, index: startIndex, term: startTerm, data });
    await this.#writer.removeOldest(count);
  }

  /**
   * Empties the log and restarts it after the snapshot at (index, term). A crash leaves either the old log or
   * the new one. On NO_SPACE nothing changes.
   * REQUIRES: no entries are appended until it resolves. Hard states are allowed.
   */
  reset(index: number, term: number): Promise<void> {
    this.#pendingResets++;
    return this.#serialize(() => this.#reset(index, term)).finally(() => {
      this.#pendingResets--;
    });
  }

  async #reset(index: number, term: number): Promise<void> {
    if (this.#writer.failure !== undefined) throw this.#writer.failure;
    if (this.#closed) throw new KvError('CLOSED', 'the Raft log is closed');
    try {
      await this.#writer.reset({ index, term }, (start) => {
        Object.assign(this.#start, start);
        Object.assign(this.#state.written, { index, term });
        this.#lastIndex = index;
        this.#lastTerm = term;
        this.#terms.clear();
        this.#state.positions.reset(index + 1);
        this.#cache.reset(index + 1);
      });
    } catch (error) {
      throw asOpenError(error);
    }
  }

  /**
   * Syncs the log, writes a close record and closes the files. Appends that still wait for space reject with
   * NO_SPACE.
   */
  close(): Promise<void> {
    this.#closed = true;
    this.#closing ??= this.#serialize(() => this.#close());
    return this.#closing;
  }

  async #close(): Promise<void> {
    try {
      await this.#writer.finish();
    } finally {
      await this.#writer.closeFiles();
    }
  }
}

/** Estimated memory overhead per entry, excluding its data. */
const ENTRY_OVERHEAD_BYTES = 128;

/**
 * A byte-bounded cache of the newest log entries. It serves followers that are up to date.
 *
 * It holds the contiguous indexes [first, next) in a ring whose size is a power of two. The owner decides
 * when to `evict`, because an unwritten entry can only be read from here.
 */
export class EntryCache {
  #ring: (Entry | undefined)[] = new Array<Entry | undefined>(1024).fill(undefined);
  #mask = 1023;
  #first = 1;
  #next = 1;
  #bytes = 0;

  get bytes(): number {
    return this.#bytes;
  }

  get first(): number {
    return this.#first;
  }

  reset(next: number): void {
    this.#ring.fill(undefined);
    this.#first = next;
    this.#next = next;
    this.#bytes = 0;
  }

  /** REQUIRES: the entry's index is the next one. */
  push(entry: Entry): void {
    if (this.#next - this.#first > this.#mask) this.#grow();
    this.#ring[this.#next & this.#mask] = entry;
    this.#next++;
    this.#bytes += entry.data.length + ENTRY_OVERHEAD_BYTES;
  }

  /**
   * Skips uncached entries so that the next push is for `next`. Clears the cache, because it cannot have
   * gaps.
   */
  skipTo(next: number): void {
    if (this.#first !== this.#next) this.reset(next);
    this.#first = next;
    this.#next = next;
  }

  #grow(): void {
    const ring = new Array<Entry | undefined>(this.#ring.length * 2).fill(undefined);
    const mask = ring.length - 1;
    for (let i = this.#first; i < this.#next; i++) ring[i & mask] = this.#ring[i & this.#mask];
    this.#ring = ring;
    this.#mask = mask;
  }

  #forget(index: number): void {
    const slot = index & this.#mask;
    this.#bytes -= (this.#ring[slot]?.data.length ?? 0) + ENTRY_OVERHEAD_BYTES;
    this.#ring[slot] = undefined;
  }

  /** Drops the entries from `index` on. The next push is for `index`. */
  truncate(index: number): void {
    if (index <= this.#first) {
      this.reset(index);
      return;
    }
    while (this.#next > index) this.#forget(--this.#next);
  }

  dropBefore(index: number): void {
    if (index > this.#next) this.reset(index);
    else while (this.#first < index) this.#forget(this.#first++);
  }

  /** Drops the oldest entries until at most `limitBytes` are held. Keeps entries after `lastIndex`. */
  evict(limitBytes: number, lastIndex = this.#next): void {
    while (this.#bytes > limitBytes && this.#first < this.#next && this.#first <= lastIndex)
      this.#forget(this.#first++);
  }

  get(index: number): Entry | undefined {
    return index >= this.#first && index < this.#next ? this.#ring[index & this.#mask] : undefined;
  }
}

const KINDS: readonly (EntryKind | undefined)[] = [undefined, ENTRY_COMMAND, ENTRY_NOOP, ENTRY_CONFIGURATION];
/** A batched read stops at a larger gap between entries (superseded entries, control records). */
const MAX_GAP_BYTES = 64 * 1024;

/**
 * Returns the segment that contains `position`.
 * REQUIRES: such a segment exists.
 */
function segmentAt(segments: readonly Segment[], position: number): Segment {
  let low = 0;
  let high = segments.length - 1;
  while (low < high) {
    const middle = (low + high + 1) >>> 1;
    if (segments[middle]!.position <= position) low = middle;
    else high = middle - 1;
  }
  return segments[low]!;
}

/**
 * Reads uncached entries from their segments, batching many entries per read.
 *
 * Every returned entry has a valid checksum and the requested index. Bit rot throws CORRUPT here and never
 * reaches followers or the state machine.
 *
 * Appends entries from [from, to) to `into` with a single read, and returns their data size. Reads at least
 * one entry, and otherwise stays within `maxBytes` of data.
 * REQUIRES: `positions` covers [from, to).
 */
function readEntries(
  segments: readonly Segment[],
  positions: EntryPositions,
  from: number,
  to: number,
  maxBytes: number,
  into: Entry[],
): number {
  const segment = segmentAt(segments, positions.position(from));
  const start = positions.position(from);
  let dataBytes = positions.length(from);
  let end = start + recordBytes(dataBytes);
  let next = from + 1;
  for (; next < to; next++) {
    const position = positions.position(next);
    const length = positions.length(next);
    if (position >= segment.endPosition || position - end > MAX_GAP_BYTES) break;
    if (dataBytes + length > maxBytes) break;
    dataBytes += length;
    end = position + recordBytes(length);
  }
  const span = new Uint8Array(end - start);
  const offset = start - segment.position;
  const count = segment.file.readSync(span, offset);
  if (count < span.byteLength) {
    throw corruptLogError(segment.file.path, offset + count, 'unexpected end of file in a log entry');
  }
  for (let index = from; index < next; index++) {
    const position = positions.position(index);
    into.push(
      decode(segment, span, position - start, offset + position - start, positions.length(index), index),
    );
  }
  return dataBytes;
}

function decode(
  segment: Segment,
  span: Uint8Array,
  at: number,
  offset: number,
  length: number,
  index: number,
): Entry {
  const bytes = span.subarray(at, at + recordBytes(length));
  const header = readRecordHeader(new DataView(span.buffer, span.byteOffset), at);
  const kind = header === undefined ? undefined : KINDS[header.kind];
  if (header === undefined || kind === undefined || header.index !== index || header.length !== length) {
    throw corruptLogError(
      segment.file.path,
      offset,
      `the record header does not match the expected entry ${index}`,
    );
  }
  if (!recordIsValid(bytes, segment.seed)) {
    throw corruptLogError(segment.file.path, offset, `checksum mismatch in entry ${index}`);
  }
  const data = bytes.subarray(RECORD_HEADER_BYTES, RECORD_HEADER_BYTES + length);
  return { index, term: header.term, kind, data };
}
