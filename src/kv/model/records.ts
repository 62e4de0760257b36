/** Size accounting for stored records. */
import type { StoredRecord } from '../../foundation/record.ts';

export const EMPTY_BYTES: Uint8Array = new Uint8Array(0);

/** Returns a record's size for byte limits: key, value and a fixed overhead. */
export function recordBytes(record: StoredRecord): number {
  return record.key.length + record.value.length + RECORD_OVERHEAD_BYTES;
}

export const RECORD_OVERHEAD_BYTES = 64;

/** Returns the bytes that deleting a key writes: one tombstone for the key and one per index row. */
export function tombstoneBytes({ key, expiresAtMs, lease }: StoredRecord): number {
  const rows = 1 + (expiresAtMs === 0 ? 0 : 1) + (lease === 0n ? 0 : 1);
  return rows * (key.length + RECORD_OVERHEAD_BYTES);
}
