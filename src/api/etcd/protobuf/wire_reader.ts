/**
 * Reads the protobuf wire format from untrusted bytes.
 *
 *     message := field*       field := tag:varint value       tag := number << 3 | type
 *     type 0: varint, 1: 8 bytes, 2: length:varint bytes, 5: 4 bytes; 3 and 4 (groups) are rejected
 *
 * The reader never reads past the end of the current message. Byte fields are views of the input.
 */
import { KvError } from '../../../foundation/errors.ts';
import { tooManyValues, VALUES_PER_ITEM } from '../../../wire/bytes/request_size.ts';

export const WIRE_VARINT = 0;
export const WIRE_FIXED64 = 1;
export const WIRE_BYTES = 2;
export const WIRE_FIXED32 = 5;

const TWO_32 = 2 ** 32;
const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export function malformedMessage(what: string): KvError {
  return new KvError('PROTOCOL', `malformed message: ${what}`);
}

export class WireReader {
  at: number;
  end: number;
  readonly #bytes: Uint8Array;
  /** The low and high 32 bits of the last varint read. */
  #low = 0;
  #high = 0;
  #valuesLeft: number;
  #itemsLeft: number;

  constructor(bytes: Uint8Array, maxValues = Number.POSITIVE_INFINITY) {
    this.#valuesLeft = maxValues;
    this.#itemsLeft = maxValues / VALUES_PER_ITEM;
    this.#bytes = bytes;
    this.at = 0;
    this.end = bytes.length;
  }

  /** Counts a field. @throws KvError TOO_MANY_OPERATIONS */
  countValue(): void {
    if (--this.#valuesLeft < 0) throw tooManyValues();
  }

  /** Counts an item of a list. @throws KvError TOO_MANY_OPERATIONS */
  countItem(): void {
    if (--this.#itemsLeft < 0) throw tooManyValues();
  }

  /** Reads a tag or a length: a varint of at most 32 bits. */
  varint32(): number {
    const first = this.#bytes[this.at];
    if (first !== undefined && first < 128 && this.at < this.end) {
      this.at++;
      return first;
    }
    this.#varint();
    if (this.#high !== 0) throw malformedMessage('length exceeds 32 bits');
    return this.#low;
  }

  bool(): boolean {
    this.#varint();
    return this.#low !== 0 || this.#high !== 0;
  }

  /** Reads a varint as a signed 32-bit value, for int32 and enum fields. */
  int32(): number {
    this.#varint();
    return this.#low | 0;
  }

  uint32(): number {
    this.#varint();
    return this.#low;
  }

  /** Reads an int64, clamped to the safe integer range. No real revision or count reaches that limit. */
  int64(): number {
    this.#varint();
    const value = (this.#high | 0) * TWO_32 + this.#low;
    return Math.max(Number.MIN_SAFE_INTEGER, Math.min(Number.MAX_SAFE_INTEGER, value));
  }

  bigInt64(): bigint {
    this.#varint();
    return (BigInt(this.#high | 0) << 32n) | BigInt(this.#low);
  }

  bigUint64(): bigint {
    this.#varint();
    return (BigInt(this.#high) << 32n) | BigInt(this.#low);
  }

  bytes(): Uint8Array {
    const length = this.#length();
    const start = this.at;
    this.at = start + length;
    const { buffer, byteOffset } = this.#bytes;
    // Buffer.subarray would be much slower.
    return new Uint8Array(buffer, byteOffset + start, length);
  }

  text(): string {
    const bytes = this.bytes();
    try {
      return strictUtf8.decode(bytes);
    } catch (cause) {
      throw new KvError('PROTOCOL', 'malformed message: invalid UTF-8', { cause });
    }
  }

  /** Enters a length-delimited field. Returns the outer end offset to pass to `leave`. */
  enter(): number {
    const length = this.#length();
    const outer = this.end;
    this.end = this.at + length;
    return outer;
  }

  leave(outer: number): void {
    this.at = this.end;
    this.end = outer;
  }

  /** Skips an unknown field. */
  skip(type: number): void {
    if (type === WIRE_VARINT) this.#varint();
    else if (type === WIRE_BYTES) {
      // Read the length in a separate statement, because doing so advances `this.at`.
      const length = this.#length();
      this.at += length;
    } else if (type === WIRE_FIXED64) this.#skipBytes(8);
    else if (type === WIRE_FIXED32) this.#skipBytes(4);
    else throw malformedMessage(`unsupported wire type ${type}`);
  }

  #length(): number {
    const length = this.varint32();
    if (length > this.end - this.at) throw malformedMessage('unexpected end of input');
    return length;
  }

  #skipBytes(size: number): void {
    if (size > this.end - this.at) throw malformedMessage('unexpected end of input');
    this.at += size;
  }

  #varint(): void {
    let low = 0;
    let high = 0;
    for (let shift = 0; shift < 70; shift += 7) {
      if (this.at >= this.end) throw malformedMessage('unexpected end of input');
      const byte = this.#bytes[this.at++]!;
      const bits = byte & 127;
      if (shift < 28) low |= bits << shift;
      else if (shift === 28) {
        low |= bits << 28;
        high = bits >>> 4;
      } else high |= bits << (shift - 32);
      if (byte < 128) {
        this.#low = low >>> 0;
        this.#high = high >>> 0;
        return;
      }
    }
    throw malformedMessage('varint exceeds 10 bytes');
  }
}
