/**
 * One segment file of the log, and the errors that the log reports when its files fail.
 *
 * Invariants:
 * - `end` is the offset after the last record and only grows.
 * - [end, allocatedEnd) is preallocated, so an append there needs no new disk space and its fdatasync writes
 *   no metadata. It holds zeros.
 */

import { isError, KvError, messageOf } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { type Disk, DiskError, type DiskFile } from '../../disk/disk.ts';
import { HEADER_BYTES, type SegmentName, segmentName } from './format.ts';

export class Segment {
  readonly name: string;
  readonly sequence: number;
  readonly seed: number;
  readonly file: DiskFile;
  /** Log position of the file's first byte. Set when the segment becomes current. */
  position: number;
  end: number;
  allocatedEnd: number;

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
}

/** Creates an empty segment file with a unique, randomly salted name. */
export async function createSegmentFile(
  disk: Disk,
  path: string,
  sequence: number,
  ports: Ports,
): Promise<Segment> {
  const salt = ports.random.bytes(4).reduce((sum, byte) => sum * 256 + byte, 0);
  const name = segmentName(sequence, salt);
  return new Segment(name, await disk.open(`${path}/${name.name}`, 'create'));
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
