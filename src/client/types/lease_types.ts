/**
 * Public API types for leases, and for the locks and elections that rest on them.
 *
 * Lease ids are non-zero signed 64-bit integers. Locks and elections use etcd's key layout, so they
 * interoperate with `etcdctl lock` and `etcdctl elect`.
 */
import type { CallOptions } from './call_types.ts';

/** A lease, or its id. */
export type AnyLease = bigint | Lease;

/** A lease, as `leases.grant` returns it. The keys attached to it are deleted when it ends. */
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
   * if the store was closed. Calling `close` does not abort the signal. A sleep of the machine and a forward
   * jump of its wall clock count against the TTL. After waking, the signal aborts when this property is read,
   * or within a second.
   */
  readonly signal: AbortSignal;
  /** Stops renewing. The lease remains until it expires or is revoked. */
  close(): void;
}

/** A lease with its remaining time, as `leases.timeToLive` returns it. */
export interface LeaseTimes extends Lease {
  /** The remaining TTL. 0 means that the lease is about to expire. */
  readonly remainingMs: number;
  /** The attached keys in order. Empty unless requested with `keys: true`. */
  readonly keys: readonly Uint8Array[];
}

/** The options of `leases.grant`. */
export interface GrantOptions<L = bigint> extends CallOptions {
  readonly ttlMs: number;
  /** The lease id to use. If omitted, the store chooses one. */
  readonly id?: L | undefined;
}

/** The calls of `store.leases`. A lease expires unless its owner renews it. */
export interface StoreLeases {
  /** @throws KvError LEASE_EXISTS, LEASE_TTL_TOO_LARGE, OVERLOADED (too many leases) */
  grant(options: GrantOptions<AnyLease>): Promise<Lease>;
  /**
   * Revokes a lease and deletes its keys in a single revision. If several large leases end at once, some
   * expire slightly later, and a revoke may fail with OVERLOADED.
   * @throws KvError LEASE_NOT_FOUND
   */
  revoke(lease: AnyLease, options?: CallOptions): Promise<void>;
  /**
   * Renews the lease to its full TTL now, and then periodically until the returned handle is closed.
   * @throws KvError LEASE_NOT_FOUND
   */
  keepAlive(lease: AnyLease, options?: CallOptions): Promise<KeptLease>;
  /** Returns a lease's granted and remaining TTL, or undefined if the lease does not exist. */
  timeToLive(
    lease: AnyLease,
    options?: { readonly keys?: boolean | undefined } & CallOptions,
  ): Promise<LeaseTimes | undefined>;
  /** Returns all lease ids in the order they were granted. */
  list(options?: CallOptions): Promise<bigint[]>;
}

/** The options of `store.lock` and `Election.campaign`. */
export interface ContendOptions {
  /**
   * How long the lock or leadership survives if this process dies. Defaults to one minute. Must equal the TTL
   * of `lease` if both are set.
   */
  readonly ttlMs?: number | undefined;
  /**
   * Uses this lease instead of granting a new one. Several locks may share it, and it outlives them. Takers
   * of one name through one store wait for each other. A new keeper of the lease adopts its locks: at once in
   * another store, and in this one when the holder's keeper is closed. It gets the same `fence`, and a
   * release through the old handle then has no effect. Otherwise each taker gets its own `fence`, and other
   * clients may take the lock in between. A taker that waits a second for a holder with the same lease causes
   * the process warning KVORUM_LOCK_WAIT.
   */
  readonly lease?: KeptLease | undefined;
  /**
   * How long to wait while the lock is held, before failing with TIMEOUT and `details.reason` "lockHeld". 0
   * takes only a free lock. Unlimited by default. Of several simultaneous tries, exactly one wins. A store
   * that does not answer gives an error without that reason. However short this is, the store gets 750 ms to
   * grant the lease, and two seconds for each further request.
   */
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** A lock or leadership that is held until it is released or lost. */
export interface Held extends AsyncDisposable {
  /** The holder's key, `NAME/LEASE`, with the lease id in hexadecimal. */
  readonly key: Uint8Array;
  /** The fencing token, which is greater than that of every previous holder. */
  readonly fence: number;
  readonly lease: bigint;
  /**
   * Aborts with a KvError when ownership is lost: the key was deleted, or the lease has ended or may have.
   * This happens no later than the store expires the lease. A voluntary release does not abort the signal.
   */
  readonly signal: AbortSignal;
  /** A condition for a transaction's `compare` that is true only while this holder has ownership. */
  readonly held: { readonly key: Uint8Array; readonly createRevision: number };
}

/** A held lock, as `store.lock` returns it. */
export interface Lock extends Held {
  /**
   * Releases the lock to the client that has waited longest. Has no effect if the lock is already lost or
   * released. If it fails in an outage, the store retries it while a lease that the caller supplied lives.
   * Closing the store without a release causes the process warning KVORUM_LOCK_KEPT.
   */
  release(options?: CallOptions): Promise<void>;
}

/** Leadership of an election, held until the leader resigns or loses it. */
export interface Leadership<In> extends Held {
  /**
   * Publishes a new value to observers.
   * @throws KvError NOT_ELECTED if leadership was lost
   */
  proclaim(value: In, options?: CallOptions): Promise<void>;
  /** Gives up leadership, like `release` on a lock. */
  resign(options?: CallOptions): Promise<void>;
}

/** The leader of an election, as `Election.leader` and `Election.observe` report it. */
export interface ElectionLeader<Out> {
  readonly key: Uint8Array;
  /** The value that the leader last published. */
  readonly value: Out;
  /** The leader's fencing token. */
  readonly fence: number;
  /** The revision at which `value` was published. */
  readonly revision: number;
  readonly lease: bigint;
}

/** A named election with at most one leader at a time, as `store.election` returns it. */
export interface Election<In, Out> {
  /**
   * Resolves once this candidate becomes the leader. A leader that campaigns again waits for itself: use
   * `proclaim` to change the value.
   * @throws KvError LEASE_EXPIRED, TIMEOUT, CANCELLED
   */
  campaign(value: In, options?: ContendOptions): Promise<Leadership<In>>;
  /** Returns the current leader, or undefined if there is none. */
  leader(options?: CallOptions): Promise<ElectionLeader<Out> | undefined>;
  /**
   * Yields the leader at the time of this call, then each change of leader or value. Past leaders may be
   * skipped after a compaction or an outage. Ends when the signal aborts or the store closes.
   */
  observe(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<ElectionLeader<Out>>;
}
