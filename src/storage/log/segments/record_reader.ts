/**
 * Reads a segment's records through a buffered window, and searches for valid records after corruption.
 *
 * A 'record' result has passed its checksum. Its data is a view into the window and is valid until the next
 * load.
 */

import { crc32 } from '../../crc32.ts';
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

const WINDOW_BYTES = 1024 * 1024;
/** Records up to this size are checksummed directly instead of through `RangeChecksums`. */
const DIRECT_CRC_MAX_BYTES = 4096;

type ReadResult =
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
      if (!this.#covers(offset, found))
        return invalidRecord('short read: the file is smaller than its reported size');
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
    if (left < RECORD_HEADER_BYTES) return invalidRecord('truncated record header');
    const header = readRecordHeader(this.#view, at);
    if (header === undefined) return invalidRecord('invalid record header');
    const sizeBytes = recordBytes(header.length);
    if (sizeBytes > left) return invalidRecord('truncated record');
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
    for (let at = offset; at < this.#sizeBytes;) {
      if (!this.#covers(at, 1)) await this.#load(at, 1);
      if (!this.#covers(at, 1)) return true;
      if (!isZero(this.#window.subarray(at - this.#windowOffset))) return false;
      at = this.#windowOffset + this.#window.byteLength;
    }
    return true;
  }
}

const STRIDE_BYTES = 4096;
const READ_BYTES = 1024 * 1024;
/** The polynomial of CRC-32, bits reflected; x^0 is the highest bit. */
const POLYNOMIAL = 0xedb8_8320;
const X_0 = 0x8000_0000;
/** x^(2^n) modulo the polynomial. */
const POWERS = powers();

/** a * b modulo the polynomial. */
function multiply(a: number, b: number): number {
  let product = 0;
  let shifted = b;
  for (let bits = a; bits !== 0; bits <<= 1) {
    if (bits < 0) product ^= shifted;
    shifted = (shifted & 1) === 0 ? shifted >>> 1 : (shifted >>> 1) ^ POLYNOMIAL;
  }
  return product;
}

function powers(): Int32Array {
  const table = new Int32Array(32);
  table[0] = X_0 >>> 1;
  for (let n = 1; n < table.length; n++) table[n] = multiply(table[n - 1]!, table[n - 1]!);
  return table;
}

/**
 * Returns crc * x^(8 * bytes), the CRC register after feeding it that many zero bytes.
 * REQUIRES: `bytes` is below 2^31.
 */
function shift(crc: number, bytes: number): number {
  let factor = X_0 | 0;
  for (let left = bytes, n = 3; left > 0; left >>>= 1, n++)
    if ((left & 1) !== 0) factor = multiply(POWERS[n & 31]!, factor);
  return multiply(crc | 0, factor);
}

/**
 * Computes the CRC-32 of any range of a file with a constant amount of I/O.
 *
 * After a corrupt spot, a record may start at any multiple of 8. A client's value can be crafted to look like
 * many headers of long records, so checksumming each candidate directly would take quadratic time. This class
 * stores the prefix CRC F at every STRIDE_BYTES. A range's CRC is then F(end) xor F(start) * x^(8 * length),
 * as in zlib's crc32_combine, which reads at most two strides.
 *
 * REQUIRES: the file does not change while in use.
 */
export class RangeChecksums {
  readonly #file: DiskFile;
  /** Element i is the CRC of the first i * STRIDE_BYTES bytes. */
  readonly #prefixCrcs: Uint32Array;
  readonly #buffer = new Uint8Array(STRIDE_BYTES);

  private constructor(file: DiskFile, prefixCrcs: Uint32Array) {
    this.#file = file;
    this.#prefixCrcs = prefixCrcs;
  }

  /**
   * Reads the whole file once to compute the prefix CRCs.
   * @throws DiskError
   */
  static async read(file: DiskFile): Promise<RangeChecksums> {
    const sizeBytes = file.sizeBytes();
    const prefixCrcs = new Uint32Array(Math.floor(sizeBytes / STRIDE_BYTES) + 1);
    const window = new Uint8Array(Math.min(READ_BYTES, sizeBytes));
    let crc = 0;
    for (let at = 0; at < sizeBytes; at += READ_BYTES) {
      const count = await file.read(window, at);
      for (let from = 0; from < count; from += STRIDE_BYTES) {
        prefixCrcs[(at + from) / STRIDE_BYTES] = crc;
        crc = crc32(window.subarray(from, Math.min(from + STRIDE_BYTES, count)), crc);
      }
    }
    if (sizeBytes % STRIDE_BYTES === 0) prefixCrcs[sizeBytes / STRIDE_BYTES] = crc;
    return new RangeChecksums(file, prefixCrcs);
  }

  /**
   * Returns the CRC-32 of [start, end), starting from `seed`.
   * REQUIRES: 0 <= start <= end <= file size.
   * @throws DiskError
   */
  of(start: number, end: number, seed: number): number {
    return (this.#prefixCrc(end) ^ shift(this.#prefixCrc(start) ^ seed, end - start)) >>> 0;
  }

  #prefixCrc(end: number): number {
    const stride = Math.floor(end / STRIDE_BYTES);
    const known = this.#prefixCrcs[stride]!;
    const rest = end - stride * STRIDE_BYTES;
    if (rest === 0) return known;
    const bytes = this.#buffer.subarray(0, rest);
    const count = this.#file.readSync(bytes, stride * STRIDE_BYTES);
    return crc32(bytes.subarray(0, count), known);
  }
}
