/**
 * Reads a segment's records through a buffered window, and searches for valid records after corruption.
 *
 * A 'record' result has passed its checksum. Its data is a view into the window and is valid until the next
 * load.
 */
import type { DiskFile } from '../../disk/disk.ts';
import {
  HEADER_BYTES,
  RECORD_HEADER_BYTES,
  type RecordHeader,
  readRecordHeader,
  recordBytes,
  recordIsValid,
  zeroCrc,
} from './format.ts';
import { RangeChecksums } from './range_checksums.ts';

const WINDOW_BYTES = 1024 * 1024;
/** Records up to this size are checksummed directly instead of through `RangeChecksums`. */
const DIRECT_CRC_MAX_BYTES = 4096;

export type ReadResult =
  | {
      readonly type: 'record';
      readonly header: RecordHeader;
      readonly data: Uint8Array;
      readonly sizeBytes: number;
    }
  /** Zeros where a record's header would be, or the end of the file. */
  | { readonly type: 'blank' }
  /** `unverified` is the header of a record whose checksum is wrong. */
  | { readonly type: 'bad'; readonly problem: string; readonly unverified?: RecordHeader };

const BLANK: ReadResult = { type: 'blank' };

function invalidRecord(problem: string): ReadResult {
  return { type: 'bad', problem };
}

function isZero(bytes: Uint8Array): boolean {
  for (let i = 0; i < bytes.length; i++) if (bytes[i] !== 0) return false;
  return true;
}

export class RecordReader {
  readonly #file: DiskFile;
  readonly #seed: number;
  readonly #sizeBytes: number;
  #window = new Uint8Array(0);
  #view = new DataView(this.#window.buffer);
  #windowOffset = 0;
  #ranges: RangeChecksums | undefined;

  constructor(file: DiskFile, seed: number) {
    this.#file = file;
    this.#seed = seed;
    this.#sizeBytes = file.sizeBytes();
  }

  async #load(offset: number, needBytes: number): Promise<void> {
    const wanted = Math.min(Math.max(needBytes, WINDOW_BYTES), this.#sizeBytes - offset);
    const window = new Uint8Array(wanted);
    const count = await this.#file.read(window, offset);
    this.#window = window.subarray(0, count);
    this.#view = new DataView(window.buffer, 0, count);
    this.#windowOffset = offset;
  }

  #covers(offset: number, bytes: number): boolean {
    return offset >= this.#windowOffset && offset + bytes <= this.#windowOffset + this.#window.byteLength;
  }

  /** Like `at`, but returns undefined if the bytes are not buffered. Saves a promise per record. */
  peek(offset: number): ReadResult | undefined {
    const found = this.#inspect(offset);
    return typeof found === 'number' ? undefined : found;
  }

  async at(offset: number): Promise<ReadResult> {
    for (;;) {
      const found = this.#inspect(offset);
      if (typeof found !== 'number') return found;
      await this.#load(offset, found);
      if (!this.#covers(offset, found)) return invalidRecord('the file ends before its length');
    }
  }

  /** Parses the record at `offset`, or returns the number of bytes that must be buffered first. */
  #inspect(offset: number): ReadResult | number {
    const left = this.#sizeBytes - offset;
    if (left <= 0) return BLANK;
    const headBytes = Math.min(RECORD_HEADER_BYTES, left);
    if (!this.#covers(offset, headBytes)) return headBytes;
    const at = offset - this.#windowOffset;
    if (isZero(this.#window.subarray(at, at + headBytes))) return BLANK;
    if (left < RECORD_HEADER_BYTES) return invalidRecord('the file ends within a record header');
    const header = readRecordHeader(this.#view, at);
    if (header === undefined) return invalidRecord('no record header here');
    const sizeBytes = recordBytes(header.length);
    if (sizeBytes > left) return invalidRecord('the file ends within a record');
    if (!this.#covers(offset, sizeBytes)) return sizeBytes;
    const bytes = this.#window.subarray(at, at + sizeBytes);
    if (!recordIsValid(bytes, this.#seed))
      return { type: 'bad', problem: 'checksum mismatch', unverified: header };
    const data = bytes.subarray(RECORD_HEADER_BYTES, RECORD_HEADER_BYTES + header.length);
    return { type: 'record', header, data, sizeBytes };
  }

  /**
   * Returns the offset of the next valid record whose `synced` exceeds `syncedAbove`, or -1. Tries every
   * multiple of 8 from `offset` on, because record boundaries are unknown after corruption.
   */
  async nextValid(offset: number, syncedAbove: number): Promise<number> {
    let at = Math.max(HEADER_BYTES, Math.ceil(offset / 8) * 8);
    for (; at + RECORD_HEADER_BYTES <= this.#sizeBytes; at += 8) {
      if (!this.#covers(at, RECORD_HEADER_BYTES)) {
        await this.#load(at, RECORD_HEADER_BYTES);
        if (!this.#covers(at, RECORD_HEADER_BYTES)) return -1;
      }
      const header = readRecordHeader(this.#view, at - this.#windowOffset);
      if (header === undefined || header.synced <= syncedAbove) continue;
      if (await this.#validAt(at, header)) return at;
    }
    return -1;
  }

  /**
   * Verifies the checksum of a candidate record. Long records cost no more than short ones, because every
   * offset may hold a candidate.
   */
  async #validAt(offset: number, header: RecordHeader): Promise<boolean> {
    const sizeBytes = recordBytes(header.length);
    if (sizeBytes > this.#sizeBytes - offset) return false;
    if (sizeBytes <= DIRECT_CRC_MAX_BYTES) return (await this.at(offset)).type === 'record';
    this.#ranges ??= await RangeChecksums.read(this.#file);
    return this.#ranges.of(offset + 4, offset + sizeBytes, zeroCrc(this.#seed)) === header.crc;
  }

  /** Returns true if the file is all zeros from `offset` to its end. */
  async isBlankFrom(offset: number): Promise<boolean> {
    for (let at = offset; at < this.#sizeBytes; ) {
      if (!this.#covers(at, 1)) await this.#load(at, 1);
      if (!this.#covers(at, 1)) return true;
      if (!isZero(this.#window.subarray(at - this.#windowOffset))) return false;
      at = this.#windowOffset + this.#window.byteLength;
    }
    return true;
  }
}
