/**
 * The replicated lease table, identical on all nodes at the same log index.
 *
 * A lease is a TTL shared by several keys. It ends when it is revoked, or when store time has passed its
 * expiry and the leader's expire command is applied (leases.ts). Until then, a renew command resets the full
 * TTL. Expiry times are replicated in store time, so leader changes and restarts do not affect them.
 *
 * Invariants:
 * - IDs are non-zero signed 64-bit integers. A generated ID is never generated again.
 * - Leases are stored and captured in grant order, so equal states encode to equal bytes.
 * - `keys` is the number of a lease's live index rows (lease_rows.ts).
 *
 * The encoded rows are the only copy of the leases. They, their index and their deadlines lie in typed arrays
 * outside the JavaScript heap, which a million leases as objects would fill in a small container.
 *
 * A heap with one entry per lease finds the expired ones. A renewal does not move the entry; it is
 * rescheduled when its old expiry arrives. The heap is not replicated state.
 */

import { LeaseDeadlines } from './lease_deadlines.ts';
import { LeaseIndex } from './lease_index.ts';
import { EncodedLeases, type LeaseRow, type LeasesState, NO_LEASES } from './model/lease_state.ts';

/**
 * Generated IDs start just above this. It is far from hand-picked IDs and has 16 hex digits, like etcd's IDs.
 */
const FIRST_ID = 0x4b00_0000_0000_0000n;

/** A copy of a lease, which later changes do not affect. */
export type Lease = LeaseRow;

/** Removed rows are dropped once they exceed this share of the live ones by `GAP_SLACK`. */
const GAP_SHARE = 1 / 4;
const GAP_SLACK = 32;

export class LeaseTable {
  private readonly rows = new EncodedLeases();
  private readonly index = new LeaseIndex(this.rows);
  /** No entry is later than its lease's expiry. Removed leases are dropped when they reach the top. */
  private readonly deadlines = new LeaseDeadlines();
  private generatedIds = 0;

  get size(): number {
    return this.rows.length - this.rows.gaps;
  }

  get heldBytes(): number {
    return this.rows.heldBytes + this.index.heldBytes + this.deadlines.heldBytes;
  }

  get(id: bigint): Lease | undefined {
    const row = this.index.find(id);
    return row < 0 ? undefined : this.rows.at(row);
  }

  /** Returns all lease IDs in grant order. */
  ids(): bigint[] {
    return this.rows.ids();
  }

  /** Generates an ID that is not in use and was never generated before. */
  chooseId(): bigint {
    for (;;) {
      this.generatedIds++;
      const id = BigInt.asIntN(64, FIRST_ID + BigInt(this.generatedIds));
      if (this.index.find(id) < 0) return id;
    }
  }

  /** REQUIRES: `id` is non-zero and not in use. */
  grant(id: bigint, ttlMs: number, nowMs: number): Lease {
    const expiresAtMs = Math.min(nowMs + ttlMs, Number.MAX_SAFE_INTEGER);
    const row = this.rows.add(id, ttlMs, expiresAtMs, 0);
    this.index.add(row);
    this.deadlines.push(row, expiresAtMs);
    return { id, ttlMs, expiresAtMs, keys: 0 };
  }

  /** Resets a lease to its full TTL. Returns false if the lease does not exist. */
  renew(id: bigint, nowMs: number): boolean {
    const row = this.index.find(id);
    if (row < 0) return false;
    this.rows.setExpiry(row, Math.min(nowMs + this.rows.ttlMs(row), Number.MAX_SAFE_INTEGER));
    return true;
  }

  /**
   * Adds `delta`, which may be negative, to a lease's key count.
   * REQUIRES: the lease is in this table.
   */
  adjustKeyCount({ id }: Lease, delta: number): void {
    this.rows.addKeys(this.index.find(id), delta);
  }

  remove(id: bigint): void {
    const row = this.index.find(id);
    if (row < 0) return;
    this.rows.remove(row);
    if (this.rows.gaps > GAP_SHARE * this.size + GAP_SLACK) this.load(this.rows.capture());
  }

  /** No lease expires before this time. */
  get nextCheckMs(): number {
    return this.deadlines.firstMs;
  }

  /**
   * Returns up to `limit` expired leases. Later calls return them again until they are removed or renewed.
   */
  due(nowMs: number, limit: number): Lease[] {
    const { rows, deadlines } = this;
    const due: number[] = [];
    while (due.length < limit && deadlines.firstMs <= nowMs && deadlines.firstMs < Number.POSITIVE_INFINITY) {
      const row = deadlines.pop();
      if (rows.isRemoved(row)) continue;
      if (rows.expiresAtMs(row) <= nowMs) due.push(row);
      else deadlines.push(row, rows.expiresAtMs(row));
    }
    for (const row of due) deadlines.push(row, rows.expiresAtMs(row));
    return due.map((row) => rows.at(row));
  }

  /**
   * Returns a snapshot that later changes do not affect, or undefined if the table is in its initial state.
   */
  capture(): LeasesState | undefined {
    if (this.size === 0 && this.generatedIds === 0) return undefined;
    return { given: this.generatedIds, rows: this.rows.capture() };
  }

  restore(state: LeasesState = NO_LEASES): void {
    this.generatedIds = state.given;
    this.load(new Uint8Array(state.rows));
  }

  /** Takes over rows without gaps. That renumbers the leases. */
  private load(bytes: Uint8Array): void {
    const { rows } = this;
    rows.adopt(bytes);
    this.index.rebuild();
    this.deadlines.reset(rows.length, (row) => rows.expiresAtMs(row));
  }
}
