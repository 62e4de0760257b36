/**
 * A connection's growable output buffer. HTTP/2 frames, gRPC prefixes and protobuf messages are appended to
 * the same buffer, so all responses of an event loop turn need one write and no value is copied twice.
 *
 * Fixed-size integers are big-endian, as in HTTP/2. Varints use the protobuf encoding.
 */
import { putVarint } from '../../wire/bytes/varint.ts';

const MIN_CAPACITY = 1024;
const NEW_CAPACITY = 16 * 1024;
/** `takeFrom` copies smaller ranges, so that they do not retain a large buffer. */
const MIN_ZERO_COPY_BYTES = 256 * 1024;
/** Maximum encoded size of a uint64. */
const MAX_VARINT_BYTES = 10;
/** Up to this length, a byte loop is faster than `buffer.set`. */
const MAX_LOOP_COPY_BYTES = 24;
const halves = new DataView(new ArrayBuffer(8));

export class ByteOutput {
  /** Holds the written bytes in `[0, length)`. Growing replaces the buffer. */
  buffer: Buffer;
  length = 0;

  constructor(capacity = MIN_CAPACITY) {
    this.buffer = Buffer.allocUnsafe(Math.max(capacity, MIN_CAPACITY));
  }

  /** Ensures capacity for `size` more bytes. */
  ensure(size: number): void {
    const needed = this.length + size;
    if (needed <= this.buffer.length) return;
    const larger = Buffer.allocUnsafe(Math.max(needed, this.buffer.length * 2, MIN_CAPACITY));
    this.buffer.copy(larger, 0, 0, this.length);
    this.buffer = larger;
  }

  u8(value: number): void {
    this.ensure(1);
    this.buffer[this.length++] = value;
  }

  u16(value: number): void {
    this.ensure(2);
    this.length = this.buffer.writeUInt16BE(value, this.length);
  }

  u32(value: number): void {
    this.ensure(4);
    this.patchU32(this.length, value);
    this.length += 4;
  }

  /** Overwrites the four bytes at `at`. */
  patchU32(at: number, value: number): void {
    const { buffer } = this;
    buffer[at] = value >>> 24;
    buffer[at + 1] = value >>> 16;
    buffer[at + 2] = value >>> 8;
    buffer[at + 3] = value;
  }

  bytes(bytes: Uint8Array): void {
    this.ensure(bytes.length);
    const { buffer, length } = this;
    if (bytes.length > MAX_LOOP_COPY_BYTES) buffer.set(bytes, length);
    else for (let i = 0; i < bytes.length; i++) buffer[length + i] = bytes[i]!;
    this.length = length + bytes.length;
  }

  /** Like `latin1`, but faster for a few characters. */
  ascii(text: string): void {
    this.ensure(text.length);
    const { buffer, length } = this;
    for (let at = 0; at < text.length; at++) buffer[length + at] = text.charCodeAt(at);
    this.length = length + text.length;
  }

  /** REQUIRES: no character above 255. */
  latin1(text: string): void {
    this.ensure(text.length);
    this.buffer.latin1Write(text, this.length, text.length);
    this.length += text.length;
  }

  /** REQUIRES: `value` is a non-negative safe integer. */
  varint(value: number): void {
    this.ensure(MAX_VARINT_BYTES);
    if (value < 0x80) this.buffer[this.length++] = value;
    else this.length = putVarint(this.buffer, this.length, value);
  }

  /** Writes a safe integer as an int64 varint. Negative values take ten bytes. */
  varint64(value: number): void {
    if (value >= 0) this.varint(value);
    else this.bigVarint(BigInt(value));
  }

  /** Writes an int64 or uint64 as a varint. */
  bigVarint(value: bigint): void {
    this.ensure(MAX_VARINT_BYTES);
    // Split the value into two 32-bit halves, because every bigint operation allocates.
    halves.setBigUint64(0, value);
    let high = halves.getUint32(0);
    let low = halves.getUint32(4);
    while (high !== 0 || low >= 0x80) {
      this.buffer[this.length++] = low | 0x80;
      low = ((low >>> 7) | (high << 25)) >>> 0;
      high >>>= 7;
    }
    this.buffer[this.length++] = low;
  }

  /** Writes a UTF-8 string, prefixed with its byte length as a varint. */
  text(text: string): void {
    const size = Buffer.byteLength(text);
    this.varint(size);
    this.ensure(size);
    this.buffer.utf8Write(text, this.length, size);
    this.length += size;
  }

  /** Writes a UTF-8 string without a length prefix. */
  utf8(text: string): void {
    const size = Buffer.byteLength(text);
    this.ensure(size);
    this.buffer.utf8Write(text, this.length, size);
    this.length += size;
  }

  truncate(length: number): void {
    this.length = length;
  }

  /** Returns a copy of the bytes from `start` on. */
  copyFrom(start: number): Buffer {
    return Buffer.from(this.buffer.subarray(start, this.length));
  }

  /**
   * Removes and returns the bytes from `start` on. A large range takes over the buffer instead of being
   * copied.
   */
  takeFrom(start: number): Buffer {
    const taken = this.length - start < MIN_ZERO_COPY_BYTES ? this.copyFrom(start) : this.#splitAt(start);
    this.length = start;
    return taken;
  }

  #splitAt(start: number): Buffer {
    const taken = this.buffer.subarray(start, this.length);
    const before = this.buffer.subarray(0, start);
    this.buffer = Buffer.allocUnsafe(Math.max(start, NEW_CAPACITY));
    before.copy(this.buffer);
    return taken;
  }

  view(): Buffer {
    return this.buffer.subarray(0, this.length);
  }

  /** Clears the output and reuses the buffer. */
  reset(): void {
    this.length = 0;
  }

  /** Clears the output and allocates a new buffer, for when the old one has been handed off. */
  renew(capacity = NEW_CAPACITY): void {
    this.buffer = Buffer.allocUnsafe(capacity);
    this.length = 0;
  }
}
