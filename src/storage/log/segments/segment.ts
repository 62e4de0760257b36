/**
 * One segment file of the log.
 *
 * Invariants:
 * - `end` is the offset after the last record and only grows.
 * - [end, zeroedEnd) is preallocated with zeros, so an append there needs no new disk space and its fdatasync
 *   writes no metadata.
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
  zeroedEnd: number;

  constructor(name: SegmentName, file: DiskFile, position = 0, end = HEADER_BYTES, zeroedEnd = 0) {
    this.name = name.name;
    this.sequence = name.sequence;
    this.seed = name.seed;
    this.file = file;
    this.position = position;
    this.end = end;
    this.zeroedEnd = zeroedEnd;
  }

  get endPosition(): number {
    return this.position + this.end;
  }

  /** Bytes that can be appended without new disk space. */
  get availableBytes(): number {
    return Math.max(0, this.zeroedEnd - this.end);
  }
}
