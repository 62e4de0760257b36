/**
 * The encoded lease table. Every change updates its rows in place, so capturing the state is a plain memory
 * copy even with many leases.
 *
 *     row := lease:u64 ttlMs:u64 expiresAtMs:u64 keys:u32          little-endian; 28 bytes
 *
 * Invariants:
 * - Rows are in grant order.
 * - A removed lease's row has the invalid ID 0 until `compact` drops it.
 * - `capture` returns an independent copy without removed rows.
 */

export const LEASE_ROW_BYTES = 28;
const TTL_OFFSET = 8;
const EXPIRY_OFFSET = 16;
const KEY_COUNT_OFFSET = 24;
const TWO_32 = 0x1_0000_0000;
const INITIAL_ROWS = 16;

/** Snapshot of the lease table, serialized by wire/commands/lease_codec.ts. */
export interface LeasesState {
  /** Number of lease IDs generated so far. */
  readonly given: number;
  readonly rows: Uint8Array;
}

export const NO_LEASES: LeasesState = Object.freeze({ given: 0, rows: new Uint8Array(0) });

export interface LeaseRow {
  readonly id: bigint;
  readonly ttlMs: number;
  readonly expiresAtMs: number;
  readonly keys: number;
}

/**
 * Decodes the row at index `at`.
 * REQUIRES: the index is in bounds.
 */
export function leaseRowAt(rows: Uint8Array, at: number): LeaseRow {
  const view = new DataView(rows.buffer, rows.byteOffset + at * LEASE_ROW_BYTES, LEASE_ROW_BYTES);
  return {
    id: view.getBigInt64(0, true),
    ttlMs: getU64(view, TTL_OFFSET),
    expiresAtMs: getU64(view, EXPIRY_OFFSET),
    keys: view.getUint32(KEY_COUNT_OFFSET, true),
  };
}

/**
 * Encodes leases as rows.
 * REQUIRES: all numbers are safe integers, and `keys` fits in 32 bits.
 */
export function leaseRowsOf(leases: readonly LeaseRow[]): Uint8Array {
  const rows = new EncodedLeases();
  for (const { id, ttlMs, expiresAtMs, keys } of leases) rows.add(id, ttlMs, expiresAtMs, keys);
  return rows.capture();
}

export class EncodedLeases {
  private bytes = new Uint8Array(INITIAL_ROWS * LEASE_ROW_BYTES);
  private view = new DataView(this.bytes.buffer);
  private used = 0;
  private removedRows = 0;

  /** Number of removed rows that are not yet compacted. */
  get gaps(): number {
    return this.removedRows;
  }

  /**
   * Appends a row and returns its index. A row added with ID 0 does not count as a gap until it is removed.
   */
  add(id: bigint, ttlMs: number, expiresAtMs: number, keys: number): number {
    const rowIndex = this.used++;
    const at = rowIndex * LEASE_ROW_BYTES;
    if (at + LEASE_ROW_BYTES > this.bytes.length) this.grow(2 * this.bytes.length);
    const { view } = this;
    view.setBigInt64(at, id, true);
    putU64(view, at + TTL_OFFSET, ttlMs);
    putU64(view, at + EXPIRY_OFFSET, expiresAtMs);
    view.setUint32(at + KEY_COUNT_OFFSET, keys, true);
    return rowIndex;
  }

  setExpiry(rowIndex: number, expiresAtMs: number): void {
    putU64(this.view, rowIndex * LEASE_ROW_BYTES + EXPIRY_OFFSET, expiresAtMs);
  }

  setKeyCount(rowIndex: number, keys: number): void {
    this.view.setUint32(rowIndex * LEASE_ROW_BYTES + KEY_COUNT_OFFSET, keys, true);
  }

  remove(rowIndex: number): void {
    this.view.setBigInt64(rowIndex * LEASE_ROW_BYTES, 0n, true);
    this.removedRows++;
  }

  /** Returns a copy of the live rows. */
  capture(): Uint8Array {
    if (this.removedRows === 0) return this.bytes.slice(0, this.used * LEASE_ROW_BYTES);
    const rows = new Uint8Array((this.used - this.removedRows) * LEASE_ROW_BYTES);
    let to = 0;
    let start = 0;
    for (let rowIndex = 0; rowIndex <= this.used; rowIndex++) {
      if (rowIndex < this.used && !this.isRemoved(rowIndex)) continue;
      const run = this.bytes.subarray(start * LEASE_ROW_BYTES, rowIndex * LEASE_ROW_BYTES);
      rows.set(run, to);
      to += run.length;
      start = rowIndex + 1;
    }
    return rows;
  }

  /** Drops removed rows. The others keep their order and are renumbered from 0. */
  compact(): void {
    const rows = this.capture();
    this.used = rows.length / LEASE_ROW_BYTES;
    this.removedRows = 0;
    this.bytes = new Uint8Array(Math.max(INITIAL_ROWS * LEASE_ROW_BYTES, rows.length));
    this.bytes.set(rows);
    this.view = new DataView(this.bytes.buffer);
  }

  clear(): void {
    this.used = 0;
    this.removedRows = 0;
  }

  private isRemoved(rowIndex: number): boolean {
    const at = rowIndex * LEASE_ROW_BYTES;
    return this.view.getUint32(at, true) === 0 && this.view.getUint32(at + 4, true) === 0;
  }

  private grow(sizeBytes: number): void {
    const bytes = new Uint8Array(sizeBytes);
    bytes.set(this.bytes);
    this.bytes = bytes;
    this.view = new DataView(bytes.buffer);
  }
}

function putU64(view: DataView, at: number, value: number): void {
  view.setUint32(at, value % TWO_32, true);
  view.setUint32(at + 4, Math.floor(value / TWO_32), true);
}

function getU64(view: DataView, at: number): number {
  return view.getUint32(at + 4, true) * TWO_32 + view.getUint32(at, true);
}
