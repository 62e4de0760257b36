/**
 * The lease index: rows in the system keyspace that map each lease to its attached keys.
 *
 *     0x00 'l' lease:u64be storedKey -> (empty)
 *
 * Lease IDs are signed 64-bit integers, stored in two's complement.
 *
 * Invariant: a key has a live row exactly when it is live and has a lease. The row carries the revision and
 * subRevision of the attaching write. A write that detaches or deletes the key tombstones the row
 * (key_writer.ts).
 */

import type { KeyRange } from '../../foundation/record.ts';
import type { IndexRange } from '../../storage/engine/engine_port.ts';
import { SPACE_SYSTEM } from './keyspace.ts';

const ROW_TAG = 0x6c;
const HEADER_BYTES = 10;

function leaseRowPrefix(lease: bigint): Uint8Array {
  const row = new Uint8Array(HEADER_BYTES);
  row[0] = SPACE_SYSTEM;
  row[1] = ROW_TAG;
  new DataView(row.buffer).setBigInt64(2, lease);
  return row;
}

/** Builds the key of the lease index row for a stored key. */
export function leaseRowKey(lease: bigint, key: Uint8Array): Uint8Array {
  const row = new Uint8Array(HEADER_BYTES + key.length);
  row.set(leaseRowPrefix(lease));
  row.set(key, HEADER_BYTES);
  return row;
}

/** Returns the range of a lease's index rows. */
export function leaseRows(lease: bigint): KeyRange {
  const start = leaseRowPrefix(lease);
  const end = start.slice();
  // Increment the ID. The largest ID carries into the tag byte, which is below 255 and cannot overflow.
  for (let at = HEADER_BYTES - 1; at > 0; at--) {
    end[at] = (end[at] as number) + 1;
    if (end[at] !== 0) break;
  }
  return { start, end };
}

/** Returns a view of the stored key in a lease index row, or undefined if `row` is not one. */
export function keyOfLeaseRow(row: Uint8Array): Uint8Array | undefined {
  if (row.length <= HEADER_BYTES || row[0] !== SPACE_SYSTEM || row[1] !== ROW_TAG) return undefined;
  return row.subarray(HEADER_BYTES);
}

/**
 * Returns the data to prefetch before ending these leases: their index rows and the keys that those
 * reference.
 */
export function leaseIndexLoads(leases: readonly bigint[]): IndexRange[] {
  return leases.map((id) => ({ ...leaseRows(id), keyOf: keyOfLeaseRow }));
}
