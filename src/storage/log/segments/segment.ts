/**
 * One segment file of the log.
 *
 * Invariants:
 * - `end` is the offset after the last record and only grows.
 * - [end, allocatedEnd) is preallocated, so an append there needs no new disk space and its fdatasync writes
 *   no metadata. It holds zeros, or stale records if the file is recycled.
 */
import type { DiskFile } from '../../disk/disk.ts';
import { HEADER_BYTES, type SegmentName } from './format.ts';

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
