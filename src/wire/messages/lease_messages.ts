/** Response types of the lease API. Lease IDs are signed 64-bit integers. Keys use the stored encoding. */
export interface LeaseKeepAliveResponse {
  readonly revision: number;
  /** The full TTL, restarted by this keep-alive. 0 if the lease does not exist. */
  readonly ttlMs: number;
}

export interface LeaseTimeToLiveResponse {
  readonly revision: number;
  readonly lease: bigint;
  /** The granted TTL, or 0 if the lease does not exist. */
  readonly ttlMs: number;
  /** Time until expiry. 0 if expiry is imminent, -1 if the lease does not exist. */
  readonly remainingMs: number;
  /** The attached keys in order, if requested. */
  readonly keys: readonly Uint8Array[];
}

export interface LeasesResponse {
  readonly revision: number;
  /** Lease IDs in grant order. */
  readonly leases: readonly bigint[];
}
