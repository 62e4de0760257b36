/**
 * Preallocates log space in the background: writes zeros ahead in the current segment and prepares a spare
 * segment.
 *
 * If appends are large or unsynced and the disk has ample space, zeroing costs more than it saves. Appends
 * then extend the file past `allocatedEnd`. Recycled segments need no zeros either. With ample space the
 * zeros also grow with the log, so that a small store stays small.
 *
 * Invariants:
 * - Zeroing never overlaps an append. Zeros go past `allocatedEnd`, and appends go there only while that
 *   segment is not being zeroed.
 * - Some preallocated space follows the last entry, even where appends extend the file. A log whose disk
 *   fills without warning can thus still save a vote, and record the cut that frees its old segments.
 * - A spare segment's directory entry is durable before the segment is used.
 * - A full disk is retried every second. Any other error fails the log, as does a sync that fails with
 *   NO_SPACE.
 */

import { exponentialBounds, Histogram } from '../../../foundation/observability/metrics/instruments.ts';
import { sleep } from '../../../foundation/pacing/sleep.ts';
import type { Ports, TimerHandle } from '../../../foundation/ports.ts';
import type { Disk } from '../../disk/disk.ts';
import { removeFile } from '../recovery/recovery.ts';
import { HEADER_BYTES } from '../segments/format.ts';
import { awaitSync, isNoSpace, type Segment } from '../segments/segment.ts';
import { SegmentFiles } from './segment_files.ts';

const RETRY_MS = 1000;
/** Poll interval for callers that wait for space while no preallocation runs, as during a reset. */
const IDLE_POLL_MS = 10;
/** Maximum zeros written and synced per step. Bounds the delay that they add to an append's fdatasync. */
const MAX_STEP_BYTES = 1024 * 1024;
export const ZEROS = new Uint8Array(MAX_STEP_BYTES);
const RESERVE_BYTES = 64 * 1024;
/** The part of the reserve that an append which extends the file writes itself: 42 hard states or cuts. */
const TAIL_BYTES = 2 * 1024;
const SPARE_SLACK_BYTES = 4096;
const MIN_AHEAD_BYTES = 2 * RESERVE_BYTES;
/** The zeros ahead take at most the free space divided by this. */
const SPACE_DIVISOR = 4;
/** From this append size on, writing every byte twice costs more than preallocation saves. */
const LARGE_APPEND_BYTES = 64 * 1024;
/** From this append size on, segments fill fast enough for recycling, which spares them the zeros. */
const RECYCLING_APPEND_BYTES = 8 * 1024;
/** With this much free space, the disk is assumed not to fill up before the next check a second later. */
const AMPLE_FREE_BYTES = 256 * 1024 * 1024;
/** The log recycles files only if the disk has ample space beyond this many segments. */
const RECYCLING_SEGMENTS = 8;
/**
 * Small unsynced appends extend the file by this many zeros at a time. The kernel then allocates their pages
 * together, which saves more than the zeros cost.
 */
const PADDING_BYTES = 128 * 1024;
/** Bytes that may be appended between clock reads. Must be far below `AMPLE_FREE_BYTES`. */
const CLOCK_CHECK_BYTES = 1024 * 1024;
/** Histogram buckets from 256 bytes to 16 MiB. */
const APPEND_BOUNDS = exponentialBounds(256, 4, 9);

/**
 * When an append is acknowledged: after fsync, after the write to the OS, or once it is buffered in memory.
 */
export type Durability = 'fsync' | 'os' | 'relaxed';

interface SpaceOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly ports: Ports;
  readonly segmentSizeBytes: number;
  readonly preallocateBytes: number;
  readonly durability: Durability;
}

export class SegmentSpace {
  /** Space reserved for hard states, so that elections still work when entries no longer fit. */
  readonly reserveBytes: number;
  spare: Segment | undefined;
  readonly files: SegmentFiles;
  #current: Segment;
  #nextSequence: number;
  #wantedBytes = 0;
  /** The zeros to keep ahead of the appends. Updated with each measurement of the free space. */
  #aheadBytes: number;
  /** The log position from which appends count towards `#aheadBytes`. */
  #grownFrom: number;
  /** Whether a spare of at most `#aheadBytes` is wanted, although the current segment has room. */
  #wantsSmallSpare = false;
  #work: Promise<void> | undefined;
  /** The running step of zeroing. */
  #extending: { readonly segment: Segment; readonly ended: Promise<void> } | undefined;
  #stopped = false;
  #full = false;
  /** True while even overwriting zeros fails, as on a full copy-on-write file system. */
  #overwritesFail = false;
  #retryAtMs = 0;
  #retry: TimerHandle | undefined;
  #stepWaiters: (() => void)[] = [];
  /** Free disk space as of `#measuredAtMs`. Zero until the first measurement. */
  #spaceLeftBytes = 0;
  #measuredAtMs = 0;
  #measuring = false;
  /** Bytes left to append before the age of the free space measurement is checked. */
  #bytesUntilClockCheck = 0;
  /** Histogram of append sizes in bytes. */
  readonly appendSizes = new Histogram(APPEND_BOUNDS);
  /** Moving average of the append size. */
  #averageAppendBytes = 0;
  readonly #largeBytes: number;
  readonly #stepBytes: number;
  readonly #paddingBytes: number;
  readonly #tailBytes: number;
  readonly #options: SpaceOptions;
  readonly #onSpace: () => void;
  readonly #onFailure: (error: unknown) => void;

  constructor(
    options: SpaceOptions,
    current: Segment,
    onSpace: () => void,
    onFailure: (error: unknown) => void,
  ) {
    const { preallocateBytes, segmentSizeBytes } = options;
    this.#options = options;
    this.#current = current;
    this.#aheadBytes = preallocateBytes;
    this.#grownFrom = current.position;
    this.#nextSequence = current.sequence + 1;
    this.#onSpace = onSpace;
    this.#onFailure = onFailure;
    this.files = new SegmentFiles(options, onFailure);
    this.#stepBytes = Math.max(1024, Math.min(MAX_STEP_BYTES, Math.floor(preallocateBytes / 4)));
    // Without an fdatasync per append, zeros only reserve space, so treat every append as large.
    this.#largeBytes = options.durability === 'fsync' ? Math.min(LARGE_APPEND_BYTES, preallocateBytes) : 0;
    this.#paddingBytes = options.durability === 'os' ? Math.min(PADDING_BYTES, preallocateBytes) : 0;
    this.reserveBytes = Math.floor(Math.min(RESERVE_BYTES, preallocateBytes / 4, segmentSizeBytes / 8));
    this.#tailBytes = Math.min(TAIL_BYTES, this.reserveBytes);
  }

  get spareBytes(): number {
    return this.spare?.availableBytes ?? 0;
  }

  /** True when the disk is full. */
  get full(): boolean {
    return this.#full;
  }

  /** True while writes fail even in preallocated space. */
  get overwritesFail(): boolean {
    return this.#overwritesFail;
  }

  /**
   * Records that an append hit NO_SPACE. `overZeros` means that it was within preallocated space. Queued
   * writes are retried once space is available.
   */
  onNoSpace(overZeros: boolean): void {
    this.#spaceLeftBytes = 0;
    this.#measuredAtMs = this.#options.ports.clock.monotonicMs();
    if (!overZeros) return;
    this.#overwritesFail = true;
    this.#scheduleRetry();
  }

  #scheduleRetry(): void {
    const { clock, timers } = this.#options.ports;
    this.#full = true;
    this.#retryAtMs = clock.monotonicMs() + RETRY_MS;
    if (!this.#stopped) this.#retry ??= timers.after(RETRY_MS, () => this.#tryAgain());
  }

  #tryAgain(): void {
    this.#retry = undefined;
    // The timer may fire before the clock reaches this time, and no other timer would follow.
    this.#retryAtMs = 0;
    if (this.#overwritesFail) {
      this.#overwritesFail = false;
      this.#full = false;
      this.#onSpace();
    }
    this.preallocate();
  }

  /**
   * Returns true if the last measurement showed ample free space beyond `bytes`. Refreshes a measurement
   * older than a second, checking its age every `CLOCK_CHECK_BYTES` of appends.
   */
  hasAmpleSpace(bytes: number): boolean {
    if (this.#bytesUntilClockCheck <= 0) {
      this.#bytesUntilClockCheck = CLOCK_CHECK_BYTES;
      if (this.#options.ports.clock.monotonicMs() - this.#measuredAtMs >= RETRY_MS) void this.measure();
    }
    return !this.#full && this.#spaceLeftBytes > bytes + AMPLE_FREE_BYTES;
  }

  /** Refreshes the free disk space measurement. */
  async measure(): Promise<void> {
    if (this.#measuring || this.#stopped) return;
    const { disk, path, ports, preallocateBytes } = this.#options;
    this.#measuring = true;
    try {
      this.#spaceLeftBytes = await disk.spaceLeftBytes(path);
      this.#measuredAtMs = ports.clock.monotonicMs();
      const grownBytes = Math.max(MIN_AHEAD_BYTES, this.#current.endPosition - this.#grownFrom);
      const isAmple = this.#spaceLeftBytes > AMPLE_FREE_BYTES;
      // A step that does not fit gains nothing, and a flush needs space too.
      const fittingBytes = Math.floor((this.#spaceLeftBytes + this.#current.availableBytes) / SPACE_DIVISOR);
      this.#aheadBytes = Math.min(
        preallocateBytes,
        isAmple ? grownBytes : Math.max(MIN_AHEAD_BYTES, fittingBytes),
      );
    } catch (error) {
      this.#onFailure(error);
    } finally {
      this.#measuring = false;
    }
  }

  /** Updates the append size statistics. */
  appended(bytes: number): void {
    this.appendSizes.observe(bytes);
    this.#averageAppendBytes += (bytes - this.#averageAppendBytes) / 16;
    this.#bytesUntilClockCheck -= bytes;
  }

  #appendsAreLarge(): boolean {
    return this.#averageAppendBytes >= this.#largeBytes && this.hasAmpleSpace(0);
  }

  /** Returns true if an append of `bytes` would extend the file and so needs no preallocation. */
  skipsZeros(bytes: number): boolean {
    return this.#appendsAreLarge() && this.hasAmpleSpace(bytes);
  }

  /** Returns true if `bytes` may be written past the current segment's zeros right now. */
  mayExtend(bytes: number): boolean {
    const current = this.#current;
    if (this.#extending?.segment === current) return false;
    if (current.end + bytes > this.#options.segmentSizeBytes) return false;
    if (!this.#appendsAreLarge() || !this.hasAmpleSpace(bytes)) return false;
    this.#spaceLeftBytes -= bytes;
    return 2 * bytes > this.#paddingBytes || this.#pad(current, current.end + bytes);
  }

  /** Returns the zeros that must follow an append of `bytes`, which are none unless it extends the file. */
  tailFor(bytes: number, mayUseReserve: boolean): number {
    const neededBytes = mayUseReserve ? bytes : bytes + this.#tailBytes;
    return neededBytes > this.#current.availableBytes ? this.#tailBytes : 0;
  }

  /** Writes zeros up to the first multiple of the padding from `end` on. Returns false on a full disk. */
  #pad(segment: Segment, end: number): boolean {
    const padded = Math.min(
      Math.ceil(end / this.#paddingBytes) * this.#paddingBytes,
      this.#options.segmentSizeBytes,
    );
    if (padded <= segment.allocatedEnd) return true;
    try {
      segment.file.writeSync([ZEROS.subarray(0, padded - segment.allocatedEnd)], segment.allocatedEnd);
    } catch (error) {
      if (!isNoSpace(error)) throw error;
      this.onNoSpace(false);
      return false;
    }
    segment.allocatedEnd = padded;
    return true;
  }

  /** True if the log should recycle the next obsolete segment instead of deleting it. */
  get recycles(): boolean {
    const heldBytes = RECYCLING_SEGMENTS * this.#options.segmentSizeBytes;
    if (this.#averageAppendBytes < Math.min(this.#largeBytes, RECYCLING_APPEND_BYTES)) return false;
    return !this.#stopped && this.files.canKeep && this.hasAmpleSpace(heldBytes);
  }

  /** Requests space for a pending append of `bytes`. */
  request(bytes: number): void {
    this.#wantedBytes = Math.max(this.#wantedBytes, bytes);
    this.preallocate();
  }

  /** Clears the space request once no append is waiting. */
  clearRequest(): void {
    this.#wantedBytes = 0;
  }

  /** Starts background preallocation if any is needed. Otherwise this call is cheap. */
  preallocate(): void {
    if (this.#work !== undefined || this.#stopped) return;
    if (this.#full && this.#options.ports.clock.monotonicMs() < this.#retryAtMs) return;
    if (this.#nextStep() === undefined) return;
    this.#work = this.#run();
  }

  /**
   * Resolves after the next preallocation step, or after a short delay if none is running. The caller then
   * checks for space again.
   */
  waitForProgress(): Promise<void> {
    if (this.#work === undefined) {
      return sleep(this.#options.ports, IDLE_POLL_MS);
    }
    return new Promise((resolve) => this.#stepWaiters.push(resolve));
  }

  #stepEnded(): void {
    for (const resolve of this.#stepWaiters.splice(0)) resolve();
  }

  /** Resolves when background preallocation has finished or run out of space. */
  async settled(): Promise<void> {
    await this.#work;
  }

  /** Prepares a spare that is as small as a new log's segment. There is none afterwards on a full disk. */
  async prepareSmallSpare(): Promise<void> {
    await this.#work;
    this.#grownFrom = this.#current.endPosition;
    await this.files.clear();
    await this.measure();
    this.#wantsSmallSpare = true;
    this.preallocate();
    await this.#work;
    this.#wantsSmallSpare = false;
  }

  /**
   * Makes the spare segment the current one.
   * REQUIRES: a spare exists.
   */
  takeSpare(): Segment {
    const spare = this.spare;
    if (spare === undefined) throw new Error('no preallocated log segment is available');
    this.spare = undefined;
    this.#wantsSmallSpare = false;
    this.#current = spare;
    return spare;
  }

  /** Waits for the running step and suspends preallocation until `resume`. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#retry?.cancel();
    this.#retry = undefined;
    await this.#work;
  }

  /**
   * Truncates the stale records of recycled segments, which the next start would take for a torn write.
   * REQUIRES: `stop` has resolved, and the writer has made its last append.
   */
  async trim(): Promise<void> {
    for (const segment of [this.#current, this.spare]) {
      if (!segment?.isRecycled) continue;
      try {
        const tailBytes = segment === this.spare ? 0 : Math.min(this.#tailBytes, segment.availableBytes);
        await segment.file.write([ZEROS.subarray(0, tailBytes)], segment.end);
        await segment.file.truncate(segment.end + tailBytes);
      } catch (error) {
        // Recovery truncates them instead.
        if (!isNoSpace(error)) throw error;
      }
      await awaitSync(segment.file.sync());
    }
  }

  resume(current: Segment): void {
    this.#current = current;
    this.#stopped = false;
    // Retry immediately: `stop` cancelled the retry timer, and removed segments may have freed space.
    this.#full = false;
    this.#overwritesFail = false;
    this.preallocate();
  }

  /**
   * Creates a segment file with a durable directory entry and some zeros. Removes it again if the disk is
   * full.
   */
  async create(): Promise<Segment> {
    const { disk, path, segmentSizeBytes } = this.#options;
    const segment = await this.files.next(this.#nextSequence);
    try {
      await awaitSync(disk.syncDirectory(path));
      if (!segment.isRecycled)
        await this.#resize(segment, Math.min(this.#aheadBytes, segmentSizeBytes, this.#stepBytes));
    } catch (error) {
      if (isNoSpace(error)) {
        await segment.file.close();
        await disk.remove(`${path}/${segment.name}`);
        // The sequence number will be reused, so this file must not reappear after a crash.
        await awaitSync(disk.syncDirectory(path));
      }
      throw error;
    }
    this.#nextSequence++;
    return segment;
  }

  async #run(): Promise<void> {
    try {
      while (!this.#stopped) {
        await this.measure();
        // Choose the step after measuring, because the segments may have changed during the await.
        const step = this.#nextStep();
        if (step === undefined) break;
        await (step === 'createSpare' ? this.#createSpare() : this.#resize(step.segment, step.bytes));
        this.#full = false;
        // `#work` is still set here, so appends made by the callback cannot start a second run.
        this.#onSpace();
        this.#stepEnded();
      }
      this.#work = undefined;
      this.#stepEnded();
    } catch (error) {
      this.#work = undefined;
      this.#stepEnded();
      if (!isNoSpace(error)) {
        this.#onFailure(error);
        return;
      }
      this.#scheduleRetry();
    }
  }

  /** Negative `bytes` shorten the segment. */
  #nextStep(): { readonly segment: Segment; readonly bytes: number } | 'createSpare' | undefined {
    const { segmentSizeBytes, preallocateBytes } = this.#options;
    const { spare } = this;
    const current = this.#current;
    const aheadBytes = this.#aheadBytes;
    const wanted = this.#wantedBytes > 0 ? this.#wantedBytes + this.reserveBytes : 0;
    if (this.#wantsSmallSpare && wanted === 0) {
      if (spare === undefined) return 'createSpare';
      const bytes = Math.min(aheadBytes, segmentSizeBytes) - spare.allocatedEnd;
      // The target follows the free space, which each step changes, so an exact fit may never be reached.
      if (bytes <= 0 && bytes > -SPARE_SLACK_BYTES) return undefined;
      return { segment: spare, bytes: Math.min(bytes, this.#stepBytes) };
    }
    const fitsCurrent = current.end + wanted <= segmentSizeBytes;
    const available = current.availableBytes;
    if (current.allocatedEnd < segmentSizeBytes && fitsCurrent) {
      const isLow = available + Math.min(this.#stepBytes, aheadBytes / 4) <= aheadBytes;
      if (available < wanted || (isLow && !this.#appendsAreLarge())) {
        const step = this.#stepSize(wanted - available, aheadBytes - available);
        return { segment: current, bytes: Math.min(step, segmentSizeBytes - current.allocatedEnd) };
      }
      // Create the spare early if appends are large. They could fill the segment during its directory sync.
      const leadBytes = Math.max(preallocateBytes, this.#appendsAreLarge() ? segmentSizeBytes / 2 : 0);
      if (segmentSizeBytes - current.end >= leadBytes) return undefined;
    }
    // The current segment is nearly full, or too small for the pending append.
    if (spare === undefined) return 'createSpare';
    const ahead = this.#appendsAreLarge() ? 0 : Math.min(aheadBytes, segmentSizeBytes);
    const size = Math.max(ahead, HEADER_BYTES + wanted);
    if (spare.allocatedEnd >= size) return undefined;
    const step = this.#stepSize(HEADER_BYTES + wanted - spare.allocatedEnd, size);
    return { segment: spare, bytes: Math.min(step, size - spare.allocatedEnd) };
  }

  /** Returns the size of the next step: large if an append waits for space, otherwise small. */
  #stepSize(missingBytes: number, usefulBytes: number): number {
    return Math.max(Math.min(this.#stepBytes, usefulBytes), Math.min(missingBytes, MAX_STEP_BYTES));
  }

  async #createSpare(): Promise<void> {
    this.spare = await this.create();
  }

  #resize(segment: Segment, bytes: number): Promise<void> {
    if (bytes < 0) segment.allocatedEnd += bytes;
    const step = bytes < 0 ? segment.file.truncate(segment.allocatedEnd) : this.#writeZeros(segment, bytes);
    this.#extending = { segment, ended: step.then(ignore, ignore) };
    return step.finally(() => {
      this.#extending = undefined;
    });
  }

  async #writeZeros(segment: Segment, bytes: number): Promise<void> {
    await segment.file.write([ZEROS.subarray(0, bytes)], segment.allocatedEnd);
    // Sync the zeros, so that a later fdatasync has no metadata to write.
    if (this.#options.durability === 'fsync') {
      segment.zerosSync = segment.file.sync();
      await awaitSync(segment.zerosSync);
      segment.zerosSync = undefined;
    }
    segment.allocatedEnd += bytes;
  }

  /** Waits until zeroing of an old segment has finished, so that its file can be closed. */
  async release(segment: Segment): Promise<void> {
    if (this.#extending?.segment === segment) await this.#extending.ended;
  }
}

/** Ignores the outcome of a promise whose error is handled elsewhere. */
function ignore(): void {}

/**
 * Deletes or recycles segments that are no longer part of the log.
 *
 * Invariants:
 * - Segments are removed oldest first, and each removal is durable before the next, so a crash leaves no gap.
 * - A removal that fails with NO_SPACE is retried with the next removal or at the next start.
 */
export class ObsoleteSegments {
  /** Segments with a lower sequence number are deleted, because their entries must leave the disk. */
  recyclesFrom = 0;
  readonly #disk: Disk;
  readonly #path: string;
  readonly #space: SegmentSpace;
  readonly #segments: Segment[] = [];

  /** @param path the log's directory */
  constructor(disk: Disk, path: string, space: SegmentSpace) {
    this.#disk = disk;
    this.#path = path;
    this.#space = space;
  }

  /**
   * REQUIRES: the record or header that makes these segments obsolete is durable.
   * @throws DiskError
   */
  async remove(segments: readonly Segment[]): Promise<void> {
    this.#segments.push(...segments);
    try {
      for (let segment = this.#segments[0]; segment !== undefined; segment = this.#segments[0]) {
        await this.#space.release(segment);
        if (segment.sequence >= this.recyclesFrom && this.#space.recycles)
          await this.#space.files.keep(segment);
        else await removeFile(this.#disk, this.#path, segment.file.path, segment.file);
        this.#segments.shift();
      }
    } catch (error) {
      if (!isNoSpace(error)) throw error;
    }
  }

  async close(): Promise<void> {
    for (const segment of this.#segments) await segment.file.close();
    await this.#space.files.clear();
  }
}
