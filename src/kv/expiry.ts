/**
 * The expiry index: rows in the system keyspace, sorted by the expiry time of their key.
 *
 *     0x00 't' expiresAtMs:u64be storedKey -> (empty)
 *
 * Invariant: a key has a live row exactly when it is live and has `expiresAtMs > 0`. The row carries the
 * revision and subRevision of the write that set the expiry. A write that changes or removes the expiry
 * tombstones the row.
 */
import type { KeyRange } from '../foundation/record.ts';
import { SPACE_SYSTEM } from './model/keyspace.ts';

const ROW_TAG = 0x74;
const HEADER_BYTES = 10;
const TWO_32 = 0x1_0000_0000;

function writeHeader(row: Uint8Array, expiresAtMs: number): void {
  row[0] = SPACE_SYSTEM;
  row[1] = ROW_TAG;
  const high = Math.floor(expiresAtMs / TWO_32);
  const low = expiresAtMs % TWO_32;
  for (let at = 0; at < 4; at++) {
    row[2 + at] = high >>> (24 - 8 * at);
    row[6 + at] = low >>> (24 - 8 * at);
  }
}

/** Builds the key of the expiry index row for a stored key. */
export function expiryRowKey(expiresAtMs: number, key: Uint8Array): Uint8Array {
  const row = new Uint8Array(HEADER_BYTES + key.length);
  writeHeader(row, expiresAtMs);
  row.set(key, HEADER_BYTES);
  return row;
}

/** Returns the index range of keys that expire at or before `nowMs`. A scan yields the earliest first. */
export function dueKeysRange(nowMs: number): KeyRange {
  const start = Uint8Array.of(SPACE_SYSTEM, ROW_TAG);
  const end = new Uint8Array(HEADER_BYTES);
  writeHeader(end, Math.min(Math.max(0, Math.floor(nowMs)) + 1, Number.MAX_SAFE_INTEGER));
  return { start, end };
}

/** Returns the range of the whole expiry index. Its first row is the next key to expire. */
export function allExpiryRows(): KeyRange {
  return { start: Uint8Array.of(SPACE_SYSTEM, ROW_TAG), end: Uint8Array.of(SPACE_SYSTEM, ROW_TAG + 1) };
}

/** Decodes an expiry index row, or returns undefined if `row` is not one. The returned `key` is a copy. */
export function parseExpiryRow(row: Uint8Array): { expiresAtMs: number; key: Uint8Array } | undefined {
  if (row.length <= HEADER_BYTES || row[0] !== SPACE_SYSTEM || row[1] !== ROW_TAG) return undefined;
  let expiresAtMs = 0;
  for (let at = 2; at < HEADER_BYTES; at++) expiresAtMs = expiresAtMs * 256 + (row[at] as number);
  return { expiresAtMs, key: new Uint8Array(row.subarray(HEADER_BYTES)) };
}
