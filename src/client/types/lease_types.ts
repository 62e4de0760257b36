/** Public API types for leases. Lease ids are non-zero signed 64-bit integers. */
import type { CallOptions } from './call_types.ts';

export interface Lease {
  readonly id: bigint;
  /** The granted TTL. The store may raise the requested value to its minimum. */
  readonly ttlMs: number;
}

/** A lease that this process keeps alive until it is closed. */
export interface KeptLease extends Lease, Disposable {
  /**
   * Aborts when the lease has ended, or may have because no renewal succeeded in time by the local clock.
   * This happens no later than the store expires the lease. The reason is a KvError: LEASE_EXPIRED, or CLOSED
   * if the store was closed. Calling `close` does not abort the signal.
   */
  readonly signal: AbortSignal;
  /** Stops renewing. The lease remains until it expires or is revoked. */
  close(): void;
}

export interface LeaseTimes extends Lease {
  /** The remaining TTL. 0 means that the lease is about to expire. */
  readonly remainingMs: number;
  /** The attached keys in order. Empty unless requested with `keys: true`. */
  readonly keys: readonly Uint8Array[];
}

export interface GrantOptions extends CallOptions {
  readonly ttlMs: number;
  /** The lease id to use. If omitted, the store chooses one. */
  readonly id?: bigint | undefined;
}

export interface StoreLeases {
  /** @throws KvError LEASE_EXISTS, LEASE_TTL_TOO_LARGE, OVERLOADED (too many leases) */
  grant(options: GrantOptions): Promise<Lease>;
  /**
   * Revokes a lease and deletes its keys in a single revision.
   * @throws KvError LEASE_NOT_FOUND
   */
  revoke(id: bigint, options?: CallOptions): Promise<void>;
  /**
   * Renews the lease to its full TTL now, and then periodically until the returned handle is closed.
   * @throws KvError LEASE_NOT_FOUND
   */
  keepAlive(id: bigint, options?: CallOptions): Promise<KeptLease>;
  /** Returns a lease's granted and remaining TTL, or undefined if the lease does not exist. */
  timeToLive(
    id: bigint,
    options?: { readonly keys?: boolean | undefined } & CallOptions,
  ): Promise<LeaseTimes | undefined>;
  /** Returns all lease ids in the order they were granted. */
  list(options?: CallOptions): Promise<bigint[]>;
}
