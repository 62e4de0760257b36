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
 * A heap with one entry per lease finds the expired ones. A renewal does not move the entry; it is
 * rescheduled when its old expiry arrives. The heap is not replicated state.
 */

import { LinkedMap } from '../foundation/linked_map.ts';
import {
  EncodedLeases,
  LEASE_ROW_BYTES,
  type LeasesState,
  leaseRowAt,
  NO_LEASES,
} from './model/lease_state.ts';

/**
 * Generated IDs start just above this. It is far from hand-picked IDs and has 16 hex digits, like etcd's IDs.
 */
const FIRST_ID = 0x4b00_0000_0000_0000n;

export interface Lease {
  readonly id: bigint;
  /** The granted TTL. Each renewal restarts it. */
  readonly ttlMs: number;
  /** Expiry time on the store's clock. */
  expiresAtMs: number;
  /** Number of attached keys. */
  keys: number;
  /** Heap key: when to check this lease next. Never later than `expiresAtMs`. */
  checkAtMs: number;
  /** Index of the lease's row in the encoded state. */
  place: number;
}

/** Stale heap entries or rows may outnumber the live leases by this many before they are cleaned up. */
const STALE_ENTRY_SLACK = 32;

export class LeaseTable {
  private readonly leases = new LinkedMap<bigint, Lease>();
  /** Binary min-heap on `checkAtMs`. Removed leases are dropped lazily when they reach the top. */
  private heap: Lease[] = [];
  /**
   * The encoded state for `capture`. Updated incrementally, because encoding many leases at once is too slow.
   */
  private readonly rows = new EncodedLeases();
  private generatedIds = 0;

  get size(): number {
    return this.leases.size;
  }

  get(id: bigint): Lease | undefined {
    return this.leases.get(id);
  }

  /** Returns all lease IDs in grant order. */
  ids(): bigint[] {
    return this.leases.keys();
  }

  /** Generates an ID that is not in use and was never generated before. */
  chooseId(): bigint {
    for (;;) {
      this.generatedIds++;
      const id = BigInt.asIntN(64, FIRST_ID + BigInt(this.generatedIds));
      if (!this.leases.has(id)) return id;
    }
  }

  /** REQUIRES: `id` is non-zero and not in use. */
  grant(id: bigint, ttlMs: number, nowMs: number): Lease {
    const expiresAtMs = Math.min(nowMs + ttlMs, Number.MAX_SAFE_INTEGER);
    const rowIndex = this.rows.add(id, ttlMs, expiresAtMs, 0);
    const lease: Lease = { id, ttlMs, expiresAtMs, keys: 0, checkAtMs: expiresAtMs, place: rowIndex };
    this.leases.set(id, lease);
    this.push(lease);
    return lease;
  }

  /** Resets a lease to its full TTL. Returns false if the lease does not exist. */
  renew(id: bigint, nowMs: number): boolean {
    const lease = this.leases.get(id);
    if (lease === undefined) return false;
    lease.expiresAtMs = Math.min(nowMs + lease.ttlMs, Number.MAX_SAFE_INTEGER);
    this.rows.setExpiry(lease.place, lease.expiresAtMs);
    return true;
  }

  /**
   * Adds `delta`, which may be negative, to a lease's key count.
   * REQUIRES: the lease belongs to this table.
   */
  adjustKeyCount(lease: Lease, delta: number): void {
    lease.keys += delta;
    this.rows.setKeyCount(lease.place, lease.keys);
  }

  remove(id: bigint): void {
    const lease = this.leases.get(id);
    if (lease === undefined) return;
    this.leases.delete(id);
    this.rows.remove(lease.place);
    if (this.rows.gaps > this.leases.size + STALE_ENTRY_SLACK) this.compactRows();
    if (this.heap.length > 2 * this.leases.size + STALE_ENTRY_SLACK) this.rebuild();
  }

  /** No lease expires before this time. */
  get nextCheckMs(): number {
    return this.heap[0]?.checkAtMs ?? Number.POSITIVE_INFINITY;
  }

  /**
   * Returns up to `limit` expired leases. Later calls return them again until they are removed or renewed.
   */
  due(nowMs: number, limit: number): Lease[] {
    const due: Lease[] = [];
    while (due.length < limit) {
      const top = this.heap[0];
      if (top === undefined || top.checkAtMs > nowMs) break;
      this.pop();
      if (this.leases.get(top.id) !== top) continue;
      if (top.expiresAtMs <= nowMs) {
        due.push(top);
        continue;
      }
      top.checkAtMs = top.expiresAtMs;
      this.push(top);
    }
    for (const lease of due) this.push(lease);
    return due;
  }

  /**
   * Returns a snapshot that later changes do not affect, or undefined if the table is in its initial state.
   */
  capture(): LeasesState | undefined {
    if (this.leases.size === 0 && this.generatedIds === 0) return undefined;
    return { given: this.generatedIds, rows: this.rows.capture() };
  }

  restore(state: LeasesState = NO_LEASES): void {
    this.leases.clear();
    this.rows.clear();
    this.generatedIds = state.given;
    const count = state.rows.length / LEASE_ROW_BYTES;
    for (let at = 0; at < count; at++) {
      const { id, ttlMs, expiresAtMs, keys } = leaseRowAt(state.rows, at);
      const rowIndex = this.rows.add(id, ttlMs, expiresAtMs, keys);
      this.leases.set(id, { id, ttlMs, expiresAtMs, keys, checkAtMs: expiresAtMs, place: rowIndex });
    }
    this.rebuild();
  }

  /** Compacts the rows and renumbers the leases. The map and the rows are both in grant order. */
  private compactRows(): void {
    this.rows.compact();
    let rowIndex = 0;
    for (const lease of this.leases.values()) lease.place = rowIndex++;
  }

  private rebuild(): void {
    this.heap = this.leases.values();
    for (const lease of this.heap) lease.checkAtMs = lease.expiresAtMs;
    for (let at = (this.heap.length >> 1) - 1; at >= 0; at--) this.siftDown(at, this.heap[at] as Lease);
  }

  private push(lease: Lease): void {
    const { heap } = this;
    let at = heap.length;
    heap.push(lease);
    while (at > 0) {
      const parent = (at - 1) >> 1;
      const above = heap[parent] as Lease;
      if (above.checkAtMs <= lease.checkAtMs) break;
      heap[at] = above;
      at = parent;
    }
    heap[at] = lease;
  }

  private pop(): void {
    const last = this.heap.pop() as Lease;
    if (this.heap.length > 0) this.siftDown(0, last);
  }

  /** Inserts a lease at heap index `from` and sifts it down. */
  private siftDown(from: number, lease: Lease): void {
    const { heap } = this;
    let at = from;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      const right = child + 1;
      if (right < heap.length && (heap[right] as Lease).checkAtMs < (heap[child] as Lease).checkAtMs)
        child = right;
      const below = heap[child] as Lease;
      if (below.checkAtMs >= lease.checkAtMs) break;
      heap[at] = below;
      at = child;
    }
    heap[at] = lease;
  }
}
