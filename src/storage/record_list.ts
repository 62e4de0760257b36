/**
 * A page of records without an object for each: their keys and values lie in one byte array, and their other
 * fields in descriptors (assembly/entry.ts). Snapshots are encoded from such lists and decoded into them,
 * and tables are built from them, because objects would cost more than all other work on a record.
 *
 * Invariants:
 * - A descriptor's addresses are offsets in `bytes`, and its value follows its key directly.
 * - Every record fits the limits of a table.
 */
import { KvError } from '../foundation/errors.ts';
import { compareKeys, type StoredRecord } from '../foundation/record.ts';
import {
  DESCRIPTOR,
  DESCRIPTOR_BYTES,
  MAX_ENTRY_KEY_BYTES,
  MAX_ENTRY_VALUE_BYTES,
} from './tables/format/block_layout.ts';
import { collectedRecords } from './tables/format/collected_records.ts';
import { isCount } from './tables/format/format.ts';
import { FLAG_SEPARATED } from './tables/format/handle.ts';

/** Records in record order. */
export type RecordPage = readonly StoredRecord[] | RecordList;

type Fields = Omit<StoredRecord, 'key' | 'value'>;

const MAX_SUB_REVISION = 2 ** 32 - 1;
/** Keys up to this length are compared faster by a loop than through views. */
const SHORT_KEY_BYTES = 64;

export class RecordList {
  readonly bytes: Uint8Array;
  readonly u32: Uint32Array;
  readonly f64: Float64Array;
  readonly i64: BigInt64Array;
  length = 0;
  /** The records whose descriptors hold a handle, in order and with their values. Only tables fill it. */
  separated: StoredRecord[] = [];

  /** Starts empty, with space for `capacity` descriptors at the offset `at` of `memory`. */
  constructor(
    bytes: Uint8Array,
    capacity: number,
    memory: ArrayBufferLike = new ArrayBuffer(capacity * DESCRIPTOR_BYTES),
    at = 0,
  ) {
    this.bytes = bytes;
    this.u32 = new Uint32Array(memory, at, capacity * (DESCRIPTOR_BYTES / 4));
    this.f64 = new Float64Array(memory, at, capacity * (DESCRIPTOR_BYTES / 8));
    this.i64 = new BigInt64Array(memory, at, capacity * (DESCRIPTOR_BYTES / 8));
  }

  /** Copies an array of records, and returns a list as it is. @throws KvError INTERNAL */
  static from(page: RecordPage): RecordList {
    if (page instanceof RecordList) return page;
    const sizeBytes = page.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
    const list = new RecordList(Buffer.allocUnsafeSlow(sizeBytes), page.length);
    let at = 0;
    for (const record of page) {
      const { key, value, modRevision } = record;
      if (!list.push(record, at, key.length, value.length))
        throw new KvError('INTERNAL', `the record at revision ${modRevision} has a field out of range`);
      list.bytes.set(key, at);
      list.bytes.set(value, at + key.length);
      at += key.length + value.length;
    }
    return list;
  }

  /** Appends a record whose key is at `keyAt`. Returns false instead if a field is out of range. */
  push(fields: Fields, keyAt: number, keyLength: number, valueLength: number): boolean {
    if (keyLength === 0 || keyLength > MAX_ENTRY_KEY_BYTES || valueLength > MAX_ENTRY_VALUE_BYTES)
      return false;
    const { flags, subRevision, modRevision, createRevision, version, expiresAtMs } = fields;
    if (!isCount(flags) || flags >= FLAG_SEPARATED || !isCount(subRevision) || subRevision > MAX_SUB_REVISION)
      return false;
    if (!isCount(modRevision) || !isCount(createRevision) || !isCount(version) || !isCount(expiresAtMs))
      return false;
    writeDescriptor(this, this.length++ * DESCRIPTOR_BYTES, fields, keyAt, keyLength, valueLength);
    return true;
  }

  /** Reads a u32 field of a record. `field` is an offset from `DESCRIPTOR`. */
  word(index: number, field: number): number {
    return this.u32[(index * DESCRIPTOR_BYTES + field) >>> 2]!;
  }

  /** Reads an f64 field of a record. `field` is an offset from `DESCRIPTOR`. */
  float(index: number, field: number): number {
    return this.f64[(index * DESCRIPTOR_BYTES + field) >>> 3]!;
  }

  /** Returns a record as an object, whose key and value are views. */
  record(index: number): StoredRecord {
    const found: StoredRecord[] = [];
    collectedRecords(this, index * DESCRIPTOR_BYTES, 1, 0, this.bytes, found, false);
    return found[0]!;
  }

  *[Symbol.iterator](): Generator<StoredRecord, void, void> {
    for (let index = 0; index < this.length; index++) yield this.record(index);
  }
}

/** Writes the descriptor at the offset `at`, for a record whose value follows its key. */
export function writeDescriptor(
  { u32, f64, i64 }: Pick<RecordList, 'u32' | 'f64' | 'i64'>,
  at: number,
  fields: Fields,
  keyAt: number,
  keyLength: number,
  valueLength: number,
): void {
  u32[(at + DESCRIPTOR.key) >>> 2] = keyAt;
  u32[(at + DESCRIPTOR.keyLength) >>> 2] = keyLength;
  u32[(at + DESCRIPTOR.value) >>> 2] = keyAt + keyLength;
  u32[(at + DESCRIPTOR.valueLength) >>> 2] = valueLength;
  u32[(at + DESCRIPTOR.subRevision) >>> 2] = fields.subRevision;
  u32[(at + DESCRIPTOR.flags) >>> 2] = fields.flags;
  f64[(at + DESCRIPTOR.modRevision) >>> 3] = fields.modRevision;
  f64[(at + DESCRIPTOR.createRevision) >>> 3] = fields.createRevision;
  f64[(at + DESCRIPTOR.version) >>> 3] = fields.version;
  f64[(at + DESCRIPTOR.expiresAtMs) >>> 3] = fields.expiresAtMs;
  i64[(at + DESCRIPTOR.lease) >>> 3] = fields.lease;
}

/** Follows records through a sequence of lists, and compares each with the one before it. */
export class RecordOrder {
  /** The last key lies in these bytes. No record has the empty key that it starts as. */
  #bytes: Uint8Array = new Uint8Array(0);
  #keyAt = 0;
  #keyLength = 0;
  #modRevision = 0;

  /** Returns the index of the first record that is out of order, or -1. The list may change afterwards. */
  findDisorder(list: RecordList): number {
    for (let index = 0; index < list.length; index++) {
      const order = this.advance(list, index);
      const modRevision = list.float(index, DESCRIPTOR.modRevision);
      if (order > 0 || (order === 0 && modRevision >= this.#modRevision)) return index;
      this.#modRevision = modRevision;
    }
    this.#bytes = new Uint8Array(this.#bytes.subarray(this.#keyAt, this.#keyAt + this.#keyLength));
    this.#keyAt = 0;
    return -1;
  }

  /**
   * Compares the last key with a record's, which then takes its place.
   * REQUIRES: the list's bytes do not change before the next call.
   */
  advance(list: RecordList, index: number): number {
    const last = this.#bytes;
    const lastAt = this.#keyAt;
    const lastLength = this.#keyLength;
    const { bytes } = list;
    const at = list.word(index, DESCRIPTOR.key);
    const length = list.word(index, DESCRIPTOR.keyLength);
    this.#bytes = bytes;
    this.#keyAt = at;
    this.#keyLength = length;
    const shared = Math.min(lastLength, length);
    if (shared > SHORT_KEY_BYTES)
      return compareKeys(last.subarray(lastAt, lastAt + lastLength), bytes.subarray(at, at + length));
    for (let i = 0; i < shared; i++)
      if (last[lastAt + i] !== bytes[at + i]) return last[lastAt + i]! - bytes[at + i]!;
    return lastLength - length;
  }
}
