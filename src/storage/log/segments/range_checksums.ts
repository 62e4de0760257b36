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
import { crc32 } from '../../crc32.ts';
import type { DiskFile } from '../../disk/disk.ts';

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
