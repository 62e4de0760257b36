/**
 * One segment file of the log, and the errors that the log reports when its files fail.
 *
 * Invariants:
 * - `end` is the offset after the last record and only grows.
 * - [end, allocatedEnd) is preallocated, so an append there needs no new disk space and its fdatasync writes
 *   no metadata. It holds zeros, or stale records if the file is recycled.
 */

import { isError, KvError, messageOf } from '../../../foundation/errors.ts';
import { DiskError, type DiskFile } from '../../disk/disk.ts';
import { HEADER_BYTES, type SegmentName } from './format.ts';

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
  /** In a recycled file, the end of the pages that appends have overwritten whole. */
  #overwrittenEnd = 0;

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
  return new KvError('STORAGE_FAILED', `the log failed: ${message}`, { cause: error, details });
}

/**
 * Converts a sync error to STORAGE_FAILED, never to the retryable NO_SPACE. Even if the cause is a full disk
 * or quota, written data may be lost, and a later sync may not report that.
 */
export function syncFailed(error: unknown): KvError {
  if (!isNoSpace(error)) return storageFailed(error);
  const { message, code, details } = storageFailed(error);
  const advice = 'what was written may be lost from the disk. Make room, and start the node again';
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
    return new KvError('NO_SPACE', `no room for the log: ${message}`, { cause: error });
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
