/**
 * Finds a lease's row (model/lease_state.ts) by its ID: a hash table with linear probing in a typed array.
 * A Map with bigint keys would take about a hundred bytes of the JavaScript heap for each lease.
 *
 * Invariants:
 * - A slot holds a row's index plus one, or 0 if it was never used.
 * - The slot of a removed row matches no ID, and the next insertion that passes it takes it.
 * - At most three quarters of the slots are used, so every search ends.
 */
import type { EncodedLeases } from './model/lease_state.ts';

const MIN_SLOTS = 32;
const MAX_LOAD = 3 / 4;

/** Splits an ID into its halves without allocating. */
const halves = new DataView(new ArrayBuffer(8));

/** The finalizer of MurmurHash3, because generated IDs differ only in their lowest bits. */
function hashOf(low: number, high: number): number {
  let hash = low ^ Math.imul(high, 0x9e3779b1);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

export class LeaseIndex {
  private readonly rows: EncodedLeases;
  private slots = new Uint32Array(MIN_SLOTS);

  constructor(rows: EncodedLeases) {
    this.rows = rows;
  }

  get heldBytes(): number {
    return this.slots.byteLength;
  }

  /** Returns the index of a lease's row, or -1. */
  find(id: bigint): number {
    if (id === 0n) return -1;
    halves.setBigInt64(0, id, true);
    const low = halves.getUint32(0, true);
    const high = halves.getUint32(4, true);
    const { rows, slots } = this;
    const mask = slots.length - 1;
    for (let at = hashOf(low, high) & mask; ; at = (at + 1) & mask) {
      const row = (slots[at] as number) - 1;
      if (row < 0) return -1;
      // The halves of an ID beyond 64 bits equal those of another.
      if (rows.idLow(row) === low && rows.idHigh(row) === high)
        return BigInt.asIntN(64, id) === id ? row : -1;
    }
  }

  /** REQUIRES: the row is the newest, and no other row has its ID. */
  add(row: number): void {
    if (this.rows.length > MAX_LOAD * this.slots.length) this.rebuild();
    else this.insert(row);
  }

  /** Indexes all rows anew, after they were renumbered. */
  rebuild(): void {
    const { rows } = this;
    let size = MIN_SLOTS;
    while (rows.length > MAX_LOAD * size) size *= 2;
    this.slots = new Uint32Array(size);
    for (let row = 0; row < rows.length; row++) if (!rows.isRemoved(row)) this.insert(row);
  }

  private insert(row: number): void {
    const { rows, slots } = this;
    const mask = slots.length - 1;
    let at = hashOf(rows.idLow(row), rows.idHigh(row)) & mask;
    while (slots[at] !== 0 && !rows.isRemoved((slots[at] as number) - 1)) at = (at + 1) & mask;
    slots[at] = row + 1;
  }
}
