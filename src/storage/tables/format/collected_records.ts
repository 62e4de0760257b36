/** Turns the page that a merge has collected (assembly/merge_collect.ts) into records. */
import { type StoredRecord, withLength } from '../../../foundation/record.ts';
import { DESCRIPTOR_BYTES } from './block_layout.ts';

const NO_BYTES = new Uint8Array(0);

interface MemoryViews {
  readonly u32: Uint32Array;
  readonly f64: Float64Array;
  readonly i64: BigInt64Array;
}

/**
 * Appends the records of `count` descriptors at `list` to `records`.
 * @param copy The bytes from the address `region` on. Keys and values become views of it.
 * @param lengths Sets `omittedBytes`. REQUIRES: only keys were collected.
 */
export function collectedRecords(
  { u32, f64, i64 }: MemoryViews,
  list: number,
  count: number,
  region: number,
  copy: Uint8Array,
  records: StoredRecord[],
  lengths: boolean,
): void {
  const { buffer } = copy;
  const shift = copy.byteOffset - region;
  for (let at = list, end = list + count * DESCRIPTOR_BYTES; at < end; at += DESCRIPTOR_BYTES) {
    const word = at >>> 2;
    const float = at >>> 3;
    const valueLength = u32[word + 3]!;
    const record = {
      key: new Uint8Array(buffer, u32[word]! + shift, u32[word + 1]!),
      value: valueLength === 0 ? NO_BYTES : new Uint8Array(buffer, u32[word + 2]! + shift, valueLength),
      modRevision: f64[float + 2]!,
      createRevision: f64[float + 3]!,
      version: f64[float + 4]!,
      subRevision: u32[word + 14]!,
      flags: u32[word + 15]!,
      // Most keys have no lease, and reading a bigint allocates.
      lease: u32[word + 10] === 0 && u32[word + 11] === 0 ? 0n : i64[float + 5]!,
      expiresAtMs: f64[float + 6]!,
    };
    records.push(lengths ? withLength(record, record.key, u32[word + 2]!) : record);
  }
}
