/**
 * The record encoding used in snapshot files.
 *
 *     record := modRevision:varint keyLength:varint valueLength:varint shape:u8
 *               createRevision:varint version:varint subRevision:varint
 *               [lease:i64le, if shape has LEASE] [expiresAtMs:varint, if shape has EXPIRES] key value
 *     shape  := the record's flags (0 to 63), ORed with LEASE and EXPIRES
 *     varint := 7-bit groups, least significant first, top bit set on all but the last; at most 53 bits
 *
 * The encoder's output is canonical. The decoder checks all lengths against the end of the buffer and all
 * numbers against MAX_SAFE_INTEGER.
 */
import { KvError } from '../../foundation/errors.ts';
import type { StoredRecord } from '../../foundation/record.ts';

const LEASE = 0x80;
const EXPIRES = 0x40;
const FLAG_MASK = 0x3f;
/** Multiplier of the last 7-bit group of a 53-bit varint. */
const MAX_FACTOR = 2 ** 49;

/** Size limits for a record. The key limit allows for the keyspace byte and the expiry index prefix. */
export const MAX_RECORD_KEY_BYTES = 64 * 1024 + 64;
export const MAX_RECORD_VALUE_BYTES = 8 * 1024 * 1024;
/** Maximum encoded size of the fields before the key. */
const MAX_RECORD_HEADER_BYTES = 8 + 3 + 4 + 1 + 8 + 8 + 8 + 8 + 8;
export const MAX_RECORD_BYTES = MAX_RECORD_HEADER_BYTES + MAX_RECORD_KEY_BYTES + MAX_RECORD_VALUE_BYTES;

/** Returns an upper bound on a record's encoded size. */
export function recordSizeBound(record: StoredRecord): number {
  return MAX_RECORD_HEADER_BYTES + record.key.length + record.value.length;
}

function writeVarint(target: Uint8Array, at: number, value: number): number {
  let rest = value;
  let offset = at;
  while (rest >= 0x10000000) {
    target[offset++] = (rest % 128) | 0x80;
    rest = Math.floor(rest / 128);
  }
  while (rest >= 0x80) {
    target[offset++] = (rest & 0x7f) | 0x80;
    rest >>>= 7;
  }
  target[offset++] = rest;
  return offset;
}

/**
 * Encodes a record at offset `at`.
 * REQUIRES: `target` has `recordSizeBound(record)` bytes available.
 * @returns The offset after the record.
 * @throws KvError INVALID_ARGUMENT if the key or value is too long, or a flag is unknown.
 */
export function encodeRecord(target: Uint8Array, at: number, record: StoredRecord): number {
  const { key, value } = record;
  if (
    key.length > MAX_RECORD_KEY_BYTES ||
    value.length > MAX_RECORD_VALUE_BYTES ||
    record.flags > FLAG_MASK
  ) {
    throw new KvError('INVALID_ARGUMENT', 'a record is larger than any limit allows, or has unknown flags');
  }
  let shape = record.flags;
  if (record.lease !== 0n) shape |= LEASE;
  if (record.expiresAtMs !== 0) shape |= EXPIRES;
  let offset = writeVarint(target, at, record.modRevision);
  offset = writeVarint(target, offset, key.length);
  offset = writeVarint(target, offset, value.length);
  target[offset++] = shape;
  offset = writeVarint(target, offset, record.createRevision);
  offset = writeVarint(target, offset, record.version);
  offset = writeVarint(target, offset, record.subRevision);
  if ((shape & LEASE) !== 0) {
    const low = Number(record.lease & 0xffffffffn);
    const high = Number((record.lease >> 32n) & 0xffffffffn);
    for (let i = 0; i < 4; i++) target[offset++] = (low >>> (8 * i)) & 0xff;
    for (let i = 0; i < 4; i++) target[offset++] = (high >>> (8 * i)) & 0xff;
  }
  if ((shape & EXPIRES) !== 0) offset = writeVarint(target, offset, record.expiresAtMs);
  target.set(key, offset);
  offset += key.length;
  target.set(value, offset);
  return offset + value.length;
}

/** Decodes records one by one without allocating. `record()` builds an object on demand. */
export class RecordReader {
  bytes: Uint8Array;
  /** The current record's byte range, [start, end). */
  start = 0;
  end = 0;
  modRevision = 0;
  keyStart = 0;
  keyLength = 0;
  valueLength = 0;
  shape = 0;
  createRevision = 0;
  version = 0;
  subRevision = 0;
  expiresAtMs = 0;
  #leaseAt = 0;
  #offset = 0;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }

  /** FLAG_ bits of the record. */
  get flags(): number {
    return this.shape & FLAG_MASK;
  }

  #varint(): number {
    const bytes = this.bytes;
    let offset = this.#offset;
    let byte = bytes[offset++];
    if (byte === undefined) throw truncatedRecordError();
    let value = byte & 0x7f;
    let factor = 128;
    while (byte >= 0x80) {
      // Bound the length. A long run of zero groups would pass the range check and eventually produce NaN.
      if (factor > MAX_FACTOR) throw new RangeError('a number is longer than allowed');
      byte = bytes[offset++];
      if (byte === undefined) throw truncatedRecordError();
      value += (byte & 0x7f) * factor;
      if (value > Number.MAX_SAFE_INTEGER) throw new RangeError('a number is out of range');
      factor *= 128;
    }
    this.#offset = offset;
    return value;
  }

  /**
   * Decodes the record at offset `at`.
   * @throws RangeError if the bytes are malformed. The output of `encodeRecord` never is.
   */
  read(at: number): void {
    this.start = at;
    this.#offset = at;
    this.modRevision = this.#varint();
    this.keyLength = this.#varint();
    this.valueLength = this.#varint();
    const shape = this.bytes[this.#offset++];
    if (shape === undefined) throw truncatedRecordError();
    this.shape = shape;
    this.createRevision = this.#varint();
    this.version = this.#varint();
    this.subRevision = this.#varint();
    this.#leaseAt = 0;
    if ((shape & LEASE) !== 0) {
      this.#leaseAt = this.#offset;
      this.#offset += 8;
    }
    this.expiresAtMs = (shape & EXPIRES) !== 0 ? this.#varint() : 0;
    this.keyStart = this.#offset;
    if (this.keyLength > MAX_RECORD_KEY_BYTES || this.valueLength > MAX_RECORD_VALUE_BYTES) {
      throw new RangeError('a key or value is longer than allowed');
    }
    this.end = this.#offset + this.keyLength + this.valueLength;
    if (this.end > this.bytes.length) throw truncatedRecordError();
  }

  /** Returns the last decoded record. Its key and value are views. */
  record(): StoredRecord {
    const valueStart = this.keyStart + this.keyLength;
    return {
      key: this.bytes.subarray(this.keyStart, valueStart),
      value: this.bytes.subarray(valueStart, this.end),
      modRevision: this.modRevision,
      createRevision: this.createRevision,
      version: this.version,
      subRevision: this.subRevision,
      flags: this.shape & FLAG_MASK,
      lease: this.#leaseAt === 0 ? 0n : this.#lease(),
      expiresAtMs: this.expiresAtMs,
    };
  }

  #lease(): bigint {
    let lease = 0n;
    for (let i = 7; i >= 0; i--) lease = (lease << 8n) | BigInt(this.bytes[this.#leaseAt + i]!);
    return BigInt.asIntN(64, lease);
  }
}

function truncatedRecordError(): RangeError {
  return new RangeError('a record ends too early');
}
