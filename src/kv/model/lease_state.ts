/**
 * The encoded lease table. Every change updates its rows in place, so capturing the state is a plain memory
 * copy even with many leases.
 *
 *     row := lease:u64 ttlMs:u64 expiresAtMs:u64 keys:u32          little-endian; 28 bytes
 *
 * Invariants:
 * - Rows are in grant order.
 * - A removed lease's row has the invalid ID 0 until the table drops it.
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
  /** The granted TTL. Each renewal restarts it. */
  readonly ttlMs: number;
  /** Expiry time on the store's clock. */
  readonly expiresAtMs: number;
  /** Number of attached keys. */
  readonly keys: number;
}

/**
 * Decodes the row at index `at`.
 * REQUIRES: the index is in bounds.
 */
export function leaseRowAt(rows: Uint8Array, at: number): LeaseRow {
  return decodeRow(new DataView(rows.buffer, rows.byteOffset + at * LEASE_ROW_BYTES, LEASE_ROW_BYTES), 0);
}

function decodeRow(view: DataView, offset: number): LeaseRow {
  return {
    id: view.getBigInt64(offset, true),
    ttlMs: getU64(view, offset + TTL_OFFSET),
    expiresAtMs: getU64(view, offset + EXPIRY_OFFSET),
    keys: view.getUint32(offset + KEY_COUNT_OFFSET, true),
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
  private bytes: Uint8Array = new Uint8Array(INITIAL_ROWS * LEASE_ROW_BYTES);
  private view: DataView = new DataView(this.bytes.buffer);
  private used = 0;
  private removedRows = 0;

  /** Number of rows, including the removed ones. */
  get length(): number {
    return this.used;
  }

  get heldBytes(): number {
    return this.bytes.length;
  }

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
    if (at + LEASE_ROW_BYTES > this.bytes.length) this.grow(Math.max(INITIAL_ROWS * LEASE_ROW_BYTES, 2 * at));
    const { view } = this;
    view.setBigInt64(at, id, true);
    putU64(view, at + TTL_OFFSET, ttlMs);
    putU64(view, at + EXPIRY_OFFSET, expiresAtMs);
    view.setUint32(at + KEY_COUNT_OFFSET, keys, true);
    return rowIndex;
  }

  at(rowIndex: number): LeaseRow {
    return decodeRow(this.view, rowIndex * LEASE_ROW_BYTES);
  }

  idLow(rowIndex: number): number {
    return this.view.getUint32(rowIndex * LEASE_ROW_BYTES, true);
  }

  idHigh(rowIndex: number): number {
    return this.view.getUint32(rowIndex * LEASE_ROW_BYTES + 4, true);
  }

  ttlMs(rowIndex: number): number {
    return getU64(this.view, rowIndex * LEASE_ROW_BYTES + TTL_OFFSET);
  }

  expiresAtMs(rowIndex: number): number {
    return getU64(this.view, rowIndex * LEASE_ROW_BYTES + EXPIRY_OFFSET);
  }

  isRemoved(rowIndex: number): boolean {
    return this.idLow(rowIndex) === 0 && this.idHigh(rowIndex) === 0;
  }

  /** Returns the IDs of the live rows. */
  ids(): bigint[] {
    const ids = new Array<bigint>(this.used - this.removedRows);
    for (let rowIndex = 0, to = 0; rowIndex < this.used; rowIndex++)
      if (!this.isRemoved(rowIndex)) ids[to++] = this.view.getBigInt64(rowIndex * LEASE_ROW_BYTES, true);
    return ids;
  }

  setExpiry(rowIndex: number, expiresAtMs: number): void {
    putU64(this.view, rowIndex * LEASE_ROW_BYTES + EXPIRY_OFFSET, expiresAtMs);
  }

  addKeys(rowIndex: number, delta: number): void {
    const at = rowIndex * LEASE_ROW_BYTES + KEY_COUNT_OFFSET;
    this.view.setUint32(at, this.view.getUint32(at, true) + delta, true);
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

  /** Replaces the rows with those of a `capture`, and keeps the array. */
  adopt(rows: Uint8Array): void {
    this.bytes = rows;
    this.view = new DataView(rows.buffer, rows.byteOffset, rows.length);
    this.used = rows.length / LEASE_ROW_BYTES;
    this.removedRows = 0;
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
