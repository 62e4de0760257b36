/**
 * Encodes records as RocksDB rows.
 *
 *   state row    key   := 0x00
 *                value := format u8 (1), flushId u64, index u64, term u64, state byte[...], crc u32
 *   record row   key   := 0x01, escaped stored key, 0x00 0x01, inverted modRevision u64be,
 *                         inverted flushId u64be, flags u8
 *                value := crc u32, shape u8, subRevision u32, createRevision u64, version u64,
 *                         [lease i64], [expiresAtMs u64], value byte[...]
 *   escaped      := each 0x00 as 0x00 0xff, other bytes unchanged
 *   inverted n   := 2^53 - 1 - n, so that larger numbers sort first
 *   shape        := bit 0: lease is present; bit 1: expiresAtMs is present
 *
 * Numbers are little-endian, except in keys. A record's CRC covers the row key and the rest of the value,
 * because this binding does not verify block checksums on reads.
 *
 * Invariants:
 * - RocksDB's bytewise row order equals record order for any key. The terminator 0x00 0x01 sorts before any
 *   continuation (0x00 0xff, or a nonzero byte), so a prefix sorts before longer keys.
 * - Among the rows of one version, the newest flush sorts first.
 * - No two flushes write the same row.
 */

import { KvError } from '../../foundation/errors.ts';
import {
  type AppliedState,
  FLAG_TOMBSTONE,
  type ScanRequest,
  type StoredRecord,
  withLength,
} from '../../foundation/record.ts';
import { crc32 } from '../crc32.ts';

const FORMAT = 1;
const RECORD_PREFIX = 1;
const TWO_32 = 0x1_0000_0000;
/** Sizes of the fields that follow the escaped key. */
const TERMINATOR_BYTES = 2;
const SUFFIX_BYTES = TERMINATOR_BYTES + 8 + 8 + 1;
const SHAPE_LEASE = 1;
const SHAPE_EXPIRES = 2;
const FIXED_VALUE_BYTES = 4 + 1 + 4 + 8 + 8;
const STATE_HEADER_BYTES = 1 + 8 + 8 + 8;

export const STATE_KEY: Buffer = Buffer.of(0);
/** [RECORDS_START, RECORDS_END) holds every record row. */
export const RECORDS_START: Buffer = Buffer.of(RECORD_PREFIX);
export const RECORDS_END: Buffer = Buffer.of(RECORD_PREFIX + 1);

/** Returns the row bound for a stored key, usable as an inclusive start or an exclusive end. */
export function boundOf(key: Uint8Array): Buffer {
  const bound = Buffer.allocUnsafe(1 + escapedBytes(key));
  bound[0] = RECORD_PREFIX;
  putEscaped(bound, 1, key);
  return bound;
}

/** Returns a bound just before the rows of `key` whose modRevision is at most `revision`. */
export function boundOfVersion(key: Uint8Array, revision: number): Buffer {
  return keyWithSuffix(key, 8, (bound, at) => putInverted(bound, at, revision));
}

/** Returns a bound just after the rows of `key` whose modRevision is at least `revision`. */
export function boundAfterVersion(key: Uint8Array, revision: number): Buffer {
  return keyWithSuffix(key, 16, (bound, at) => bound.fill(0xff, putInverted(bound, at, revision)));
}

/** Returns a bound after all rows of this row's key and before any greater key. */
export function boundAfterKey(row: Row): Buffer {
  const bound = Buffer.from(row.bytes.subarray(0, row.escapedEnd + TERMINATOR_BYTES));
  bound[bound.length - 1] = 2;
  return bound;
}

export function encodeRowKey(record: StoredRecord, flushId: number): Buffer {
  return keyWithSuffix(record.key, 17, (bound, at) => {
    const flagsAt = putInverted(bound, putInverted(bound, at, record.modRevision), flushId);
    bound[flagsAt] = record.flags;
  });
}

/** Encodes a record's row value, using `scratch` if it is large enough. */
export function encodeRowValue(record: StoredRecord, rowKey: Buffer, scratch: Buffer): Buffer {
  const hasLease = record.lease !== 0n;
  const expires = record.expiresAtMs !== 0;
  const size = FIXED_VALUE_BYTES + (hasLease ? 8 : 0) + (expires ? 8 : 0) + record.value.length;
  const target = size <= scratch.length ? scratch.subarray(0, size) : Buffer.allocUnsafe(size);
  let at = 4;
  target[at++] = (hasLease ? SHAPE_LEASE : 0) | (expires ? SHAPE_EXPIRES : 0);
  at = target.writeUInt32LE(record.subRevision, at);
  at = putU64(target, at, record.createRevision);
  at = putU64(target, at, record.version);
  if (hasLease) at = target.writeBigInt64LE(record.lease, at);
  if (expires) at = putU64(target, at, record.expiresAtMs);
  target.set(record.value, at);
  target.writeUInt32LE(rowCrc(rowKey, target), 0);
  return target;
}

/** A parsed record row key. Instances are reused throughout an iteration. */
export class Row {
  bytes: Buffer = STATE_KEY;
  escapedEnd = 0;
  modRevision = 0;
  flushId = 0;
  flags = 0;

  /** @throws KvError CORRUPT */
  parse(bytes: Buffer): void {
    const suffix = bytes.length - SUFFIX_BYTES;
    if (suffix < 1 || bytes[0] !== RECORD_PREFIX || bytes[suffix] !== 0 || bytes[suffix + 1] !== 1)
      throw corruptTreeError('malformed row key');
    this.bytes = bytes;
    this.escapedEnd = suffix;
    this.modRevision = readInverted(bytes, suffix + TERMINATOR_BYTES);
    this.flushId = readInverted(bytes, suffix + TERMINATOR_BYTES + 8);
    this.flags = bytes[bytes.length - 1]!;
  }

  get isTombstone(): boolean {
    return (this.flags & FLAG_TOMBSTONE) !== 0;
  }

  /** Returns true if another parsed row has the same stored key. */
  hasKeyOf(other: Row): boolean {
    return (
      this.escapedEnd === other.escapedEnd &&
      this.bytes.compare(other.bytes, 0, other.escapedEnd, 0, this.escapedEnd) === 0
    );
  }

  /** Returns the unescaped stored key. It is a view if the key contains no zero byte. */
  storedKey(): Uint8Array {
    const { bytes, escapedEnd } = this;
    let zero = bytes.indexOf(0, 1);
    if (zero === escapedEnd) return bytes.subarray(1, escapedEnd);
    const key = Buffer.allocUnsafe(escapedEnd - 1);
    let length = 0;
    let from = 1;
    while (zero < escapedEnd) {
      if (bytes[zero + 1] !== 0xff) throw corruptTreeError('invalid escape sequence in a row key');
      length += bytes.copy(key, length, from, zero + 1);
      from = zero + 2;
      zero = bytes.indexOf(0, from);
    }
    length += bytes.copy(key, length, from, escapedEnd);
    return key.subarray(0, length);
  }

  /**
   * Decodes the record from this row's key and `value`.
   * @throws KvError CORRUPT on a checksum mismatch.
   */
  record(value: Buffer, keysOnly = false): StoredRecord {
    if (value.length < FIXED_VALUE_BYTES || value.readUInt32LE(0) !== rowCrc(this.bytes, value))
      throw corruptTreeError('record checksum mismatch');
    const shape = value[4]!;
    const hasLease = (shape & SHAPE_LEASE) !== 0;
    const expires = (shape & SHAPE_EXPIRES) !== 0;
    const expiresAt = FIXED_VALUE_BYTES + (hasLease ? 8 : 0);
    const valueAt = expiresAt + (expires ? 8 : 0);
    return {
      key: this.storedKey(),
      value: keysOnly ? value.subarray(0, 0) : value.subarray(valueAt),
      modRevision: this.modRevision,
      createRevision: readU64(value, 9),
      version: readU64(value, 17),
      subRevision: value.readUInt32LE(5),
      flags: this.flags,
      lease: hasLease ? value.readBigInt64LE(FIXED_VALUE_BYTES) : 0n,
      expiresAtMs: expires ? readU64(value, expiresAt) : 0,
    };
  }

  /** As `record`, in the form that a scan asks for. */
  scanned(value: Buffer, { keysOnly, lengths }: ScanRequest): StoredRecord {
    if (!keysOnly || lengths !== true) return this.record(value, keysOnly);
    const record = this.record(value);
    return withLength(record, record.key, record.value.length);
  }
}

export interface TreeState {
  /** ID of the last completed flush. */
  readonly flushId: number;
  readonly applied: AppliedState;
}

export function encodeState(state: TreeState): Buffer {
  const { applied, flushId } = state;
  const target = Buffer.allocUnsafe(STATE_HEADER_BYTES + applied.state.length + 4);
  target[0] = FORMAT;
  let at = putU64(target, 1, flushId);
  at = putU64(target, at, applied.index);
  at = putU64(target, at, applied.term);
  target.set(applied.state, at);
  target.writeUInt32LE(crc32(target.subarray(0, target.length - 4)), target.length - 4);
  return target;
}

/** @throws KvError CORRUPT, UNSUPPORTED_VERSION */
export function decodeState(value: Buffer): TreeState {
  const end = value.length - 4;
  if (end < STATE_HEADER_BYTES || value.readUInt32LE(end) !== crc32(value.subarray(0, end)))
    throw corruptTreeError('applied state checksum mismatch');
  if (value[0] !== FORMAT)
    throw new KvError(
      'UNSUPPORTED_VERSION',
      `unsupported format version ${value[0]} of the RocksDB data, expected ${FORMAT}`,
    );
  return {
    flushId: readU64(value, 1),
    applied: {
      index: readU64(value, 9),
      term: readU64(value, 17),
      state: new Uint8Array(value.subarray(STATE_HEADER_BYTES, end)),
    },
  };
}

function corruptTreeError(what: string): KvError {
  return new KvError('CORRUPT', `the RocksDB data is damaged: ${what}`);
}

function rowCrc(rowKey: Buffer, value: Buffer): number {
  return crc32(value.subarray(4), crc32(rowKey));
}

function escapedBytes(key: Uint8Array): number {
  let size = key.length;
  for (let i = 0; i < key.length; i++) if (key[i] === 0) size++;
  return size;
}

function putEscaped(target: Buffer, at: number, key: Uint8Array): number {
  let offset = at;
  for (let i = 0; i < key.length; i++) {
    const byte = key[i]!;
    target[offset++] = byte;
    if (byte === 0) target[offset++] = 0xff;
  }
  return offset;
}

function keyWithSuffix(
  key: Uint8Array,
  suffixBytes: number,
  putSuffix: (target: Buffer, at: number) => void,
): Buffer {
  const target = Buffer.allocUnsafe(1 + escapedBytes(key) + TERMINATOR_BYTES + suffixBytes);
  target[0] = RECORD_PREFIX;
  let at = putEscaped(target, 1, key);
  target[at++] = 0;
  target[at++] = 1;
  putSuffix(target, at);
  return target;
}

function putInverted(target: Buffer, at: number, value: number): number {
  const complement = Number.MAX_SAFE_INTEGER - value;
  target.writeUInt32BE(Math.floor(complement / TWO_32), at);
  return target.writeUInt32BE(complement % TWO_32, at + 4);
}

function readInverted(bytes: Buffer, at: number): number {
  const value = Number.MAX_SAFE_INTEGER - (bytes.readUInt32BE(at) * TWO_32 + bytes.readUInt32BE(at + 4));
  if (value < 0) throw corruptTreeError('the revision in a row key is out of range');
  return value;
}

function putU64(target: Buffer, at: number, value: number): number {
  target.writeUInt32LE(value % TWO_32, at);
  return target.writeUInt32LE(Math.floor(value / TWO_32), at + 4);
}

function readU64(bytes: Buffer, at: number): number {
  const value = bytes.readUInt32LE(at + 4) * TWO_32 + bytes.readUInt32LE(at);
  if (value > Number.MAX_SAFE_INTEGER) throw corruptTreeError('integer out of range: above 2^53 - 1');
  return value;
}
