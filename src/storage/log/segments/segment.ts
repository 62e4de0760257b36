/**
 * What the log keeps in memory about its files: the segments, and the position and term of each entry. Also
 * the errors that it reports when a file fails.
 *
 * Invariants:
 * - `end` is the offset after the last record and only grows.
 * - [end, allocatedEnd) is preallocated, so an append there needs no new disk space and its fdatasync writes
 *   no metadata. It holds zeros, or stale records if the file is recycled.
 */
import { isError, KvError, messageOf } from '../../../foundation/errors.ts';
import { DiskError, type DiskFile } from '../../disk/disk.ts';
import { decodeHeader, HEADER_BYTES, type SegmentName } from './format.ts';

const PAGE_BYTES = 4096;
/** Appends below a page add this many zeros at a time, because a write of several buffers costs more. */
const ZEROS = new Uint8Array(8 * PAGE_BYTES);

export class Segment {
  readonly name: string;
  readonly sequence: number;
  readonly seed: number;
  readonly file: DiskFile;
  /** Log position of the file's first byte. Set when the segment becomes current. */
  position: number;
  end: number;
  allocatedEnd: number;
  isRecycled = false;
  /** The sync of new zeros, while it runs or if it has failed. */
  zerosSync: Promise<void> | undefined;
  /** In a recycled file, the end of the pages that appends have overwritten whole. */
  #overwrittenEnd = 0;
  /** The value of `end` when the header was last found intact. */
  #checkedEnd = 0;

  constructor(name: SegmentName, file: DiskFile, position = 0, end = HEADER_BYTES, allocatedEnd = 0) {
    this.name = name.name;
    this.sequence = name.sequence;
    this.seed = name.seed;
    this.file = file;
    this.position = position;
    this.end = end;
    this.allocatedEnd = allocatedEnd;
  }

  get endPosition(): number {
    return this.position + this.end;
  }

  /** Bytes that can be appended without new disk space. */
  get availableBytes(): number {
    return Math.max(0, this.allocatedEnd - this.end);
  }

  /** Whether another program has truncated the file. An append may restore its size, but not its header. */
  wasTruncated(): boolean {
    const sizeBytes = this.file.actualSizeBytes?.();
    if (sizeBytes === undefined) return false;
    if (sizeBytes < Math.max(this.end, this.allocatedEnd)) return true;
    if (this.end === this.#checkedEnd) return false;
    const header = new Uint8Array(HEADER_BYTES);
    this.file.readSync(header, 0);
    if (typeof decodeHeader(header, this.seed) !== 'object') return true;
    this.#checkedEnd = this.end;
    return false;
  }

  /**
   * Returns the buffers to write for an append of `bytes`. In a recycled file, zeros fill up its last page:
   * before it overwrites part of a page, the kernel reads that page from the disk unless it is cached.
   */
  toWholePages(parts: readonly Uint8Array[], bytes: number, maxZeros: number): readonly Uint8Array[] {
    const end = this.end + bytes;
    if (!this.isRecycled || end <= this.#overwrittenEnd || end >= this.allocatedEnd) return parts;
    const step = Math.min(bytes < PAGE_BYTES ? ZEROS.length : PAGE_BYTES, maxZeros);
    this.#overwrittenEnd = Math.min(Math.ceil(end / step) * step, this.allocatedEnd);
    return [...parts, ZEROS.subarray(0, this.#overwrittenEnd - end)];
  }
}

/** Wraps any non-KvError as STORAGE_FAILED, keeping the original as the cause and in the message. */
export function storageFailed(error: unknown): KvError {
  if (error instanceof KvError) return error;
  const message = messageOf(error);
  const details = error instanceof DiskError ? { file: error.path, diskError: error.code } : {};
  return new KvError('STORAGE_FAILED', `Raft log I/O failed: ${message}`, { cause: error, details });
}

/**
 * Converts a sync error to STORAGE_FAILED, never to the retryable NO_SPACE. Even if the cause is a full disk
 * or quota, written data may be lost, and a later sync may not report that.
 */
export function syncFailed(error: unknown): KvError {
  if (!isNoSpace(error)) return storageFailed(error);
  const { message, code, details } = storageFailed(error);
  const advice = 'unsynced writes may be lost. Free disk space, then restart the node';
  return new KvError(code, `${message}; ${advice}`, { cause: error, details });
}

export function isNoSpace(error: unknown): boolean {
  return error instanceof DiskError && error.code === 'NO_SPACE';
}

/**
 * Converts errors of retryable calls (open, reset). A full disk becomes NO_SPACE, and other disk errors
 * become STORAGE_FAILED.
 */
export function asOpenError(error: unknown): KvError {
  if (isNoSpace(error)) {
    const message = isError(error) ? error.message : 'no space left';
    return new KvError('NO_SPACE', `no disk space for the Raft log: ${message}`, { cause: error });
  }
  return storageFailed(error);
}

/** Awaits a sync. Even NO_SPACE becomes a permanent failure. */
export async function awaitSync(sync: Promise<void>): Promise<void> {
  try {
    await sync;
  } catch (error) {
    throw syncFailed(error);
  }
}

/**
 * Maps the index of each written entry to its log position and data length, using 12 bytes per entry.
 *
 * Invariants:
 * - The table covers the indexes [first, next) without gaps.
 * - Positions increase with the index, because a replacing entry is written later and truncates all higher
 *   indexes.
 */
export class EntryPositions {
  #positions = new Float64Array(1024);
  #lengths = new Uint32Array(1024);
  /** Slot of `first`; the slots before it belong to dropped entries. */
  #head = 0;
  #tail = 0;
  #first = 1;

  get first(): number {
    return this.#first;
  }

  /** The index that the next push is for. */
  get next(): number {
    return this.#first + this.#tail - this.#head;
  }

  reset(first: number): void {
    this.#head = 0;
    this.#tail = 0;
    this.#first = first;
  }

  push(position: number, length: number): void {
    if (this.#tail === this.#positions.length) this.#growOrCompact();
    this.#positions[this.#tail] = position;
    this.#lengths[this.#tail] = length;
    this.#tail++;
  }

  #growOrCompact(): void {
    const count = this.#tail - this.#head;
    const capacity = count * 2 > this.#positions.length ? this.#positions.length * 2 : this.#positions.length;
    const positions = new Float64Array(capacity);
    const lengths = new Uint32Array(capacity);
    positions.set(this.#positions.subarray(this.#head, this.#tail));
    lengths.set(this.#lengths.subarray(this.#head, this.#tail));
    this.#positions = positions;
    this.#lengths = lengths;
    this.#head = 0;
    this.#tail = count;
  }

  /** Drops the entries from `index` on. If `index` is below `first`, the table restarts empty at `index`. */
  truncate(index: number): void {
    if (index < this.#first) this.reset(index);
    else if (index < this.next) this.#tail = this.#head + (index - this.#first);
  }

  dropBefore(index: number): void {
    if (index >= this.next) {
      this.reset(index);
    } else if (index > this.#first) {
      this.#head += index - this.#first;
      this.#first = index;
    }
  }

  /** REQUIRES: first <= index < next. */
  position(index: number): number {
    return this.#positions[this.#head + index - this.#first]!;
  }

  length(index: number): number {
    return this.#lengths[this.#head + index - this.#first]!;
  }

  /** Returns the first index whose entry is at or after `position`, or `next` if there is none. */
  firstAtOrAfter(position: number): number {
    let low = this.#head;
    let high = this.#tail;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#positions[middle]! < position) low = middle + 1;
      else high = middle;
    }
    return this.#first + low - this.#head;
  }
}

/**
 * Run-length encodes the terms of log entries. Terms rarely change, so millions of entries need only a few
 * runs.
 *
 * Invariant: `#firstIndexes` and `#terms` are strictly increasing. Run i covers the indexes from its first up
 * to, but excluding, the first of run i + 1.
 */
export class TermRuns {
  #firstIndexes: number[] = [];
  #terms: number[] = [];

  clear(): void {
    this.#firstIndexes = [];
    this.#terms = [];
  }

  /**
   * Records the term of the entry at `index`.
   * REQUIRES: `index` directly follows the current last entry.
   */
  push(index: number, term: number): void {
    const last = this.#terms.length - 1;
    if (last >= 0 && this.#terms[last] === term) return;
    this.#firstIndexes.push(index);
    this.#terms.push(term);
  }

  /** Drops the entries from `index` on. */
  truncate(index: number): void {
    while (this.#firstIndexes.length > 0 && this.#firstIndexes[this.#firstIndexes.length - 1]! >= index) {
      this.#firstIndexes.pop();
      this.#terms.pop();
    }
  }

  /** Drops the runs that end before `index`. */
  dropBefore(index: number): void {
    let runs = 0;
    while (runs + 1 < this.#firstIndexes.length && this.#firstIndexes[runs + 1]! <= index) runs++;
    if (runs > 0) {
      this.#firstIndexes.splice(0, runs);
      this.#terms.splice(0, runs);
    }
  }

  /** REQUIRES: the entry at `index` was pushed and neither truncated nor dropped. */
  at(index: number): number {
    let low = 0;
    let high = this.#firstIndexes.length - 1;
    // Fast path: almost all lookups hit the newest run.
    if (high >= 0 && this.#firstIndexes[high]! <= index) return this.#terms[high]!;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if (this.#firstIndexes[middle]! <= index) low = middle;
      else high = middle - 1;
    }
    return this.#terms[low] ?? 0;
  }
}
