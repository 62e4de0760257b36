/**
 * Acquires and holds a lock or an election's leadership.
 *
 * Invariants:
 * - A failed attempt removes its queue entry, or leaves one that expires with a lease that is no longer
 *   renewed.
 * - The holder is notified of a loss before the store can grant the lock to another client, unless this
 *   process is paused. The fencing token covers that case.
 */
import { KvError } from '../../foundation/errors.ts';
import { userKey } from '../../kv/model/keyspace.ts';
import { AcquireAttempt } from '../recipes/acquire_attempt.ts';
import {
  checkSignal,
  dequeue,
  entryLostError,
  type LockQueue,
  type QueueEntry,
  waitForDeletion,
} from '../recipes/lock_queue.ts';
import type { RecipeStore } from '../recipes/recipe_store.ts';
import { WaitDeadline } from '../recipes/retry_backoff.ts';
import { checkTtl } from '../requests/operations.ts';
import type { LeaseClient, LeaseSource } from '../store_leases.ts';
import type { KeptLease } from '../types/lease_types.ts';
import type { ContendOptions, Held } from '../types/lock_types.ts';
import type { CallOptions } from '../types/store_types.ts';
import { recipeStore } from './recipe_channel.ts';

const DEFAULT_TTL_MS = 60_000;
/** The timeout for cleaning up a failed attempt. Anything left expires with the lease. */
const CLEANUP_TIMEOUT_MS = 2_000;
const NO_OPTIONS: CallOptions = {};

export interface ContenderDeps {
  readonly source: LeaseSource;
  readonly leases: LeaseClient;
}

/**
 * Joins the queue and waits until this client is first.
 * @throws KvError LEASE_EXPIRED, TIMEOUT, CANCELLED, CLOSED, or any error from the underlying calls
 */
export async function contend(
  { source, leases }: ContenderDeps,
  queue: LockQueue,
  value: Uint8Array,
  options: ContendOptions,
): Promise<HeldEntry> {
  source.checkOpen();
  if (options.timeoutMs !== Number.POSITIVE_INFINITY) checkTtl(options.timeoutMs, 'timeoutMs');
  if (options.lease && options.lease.ttlMs !== (options.ttlMs ?? options.lease.ttlMs)) {
    const message = `ttlMs is ${options.ttlMs}, but the lease has ${options.lease.ttlMs}: remove ttlMs or lease`;
    throw new KvError('INVALID_ARGUMENT', message);
  }
  const backoff = new WaitDeadline(source.ports, options.timeoutMs, options.signal);
  try {
    checkSignal(backoff.signal);
    const { timeoutMs, signal: given } = options;
    const lease =
      options.lease ??
      (await leases.grantAndKeepAlive({ ttlMs: options.ttlMs ?? DEFAULT_TTL_MS, timeoutMs, signal: given }));
    const contention = new AcquireAttempt(queue, lease.id);
    const releaser = new EntryReleaser({ source, leases }, contention, lease, options.lease === undefined);
    const signal = AbortSignal.any([backoff.signal, lease.signal]);
    try {
      const { place, revision } = await contention.acquire(recipeStore(source, { signal }), value, signal);
      return new HeldEntry(source, releaser, place, lease, revision);
    } catch (error) {
      await releaser.afterFailure();
      // An aborted call hides the cause. Throw the signal's reason instead: a timeout or a lost lease.
      checkSignal(signal);
      throw error;
    }
  } finally {
    backoff.end();
  }
}

/**
 * Releases a queue entry by revoking its lease, or by deleting only the key if the caller supplied the lease.
 */
class EntryReleaser {
  readonly #deps: ContenderDeps;
  readonly #contention: AcquireAttempt;
  readonly #lease: KeptLease;
  readonly #ownsLease: boolean;

  constructor(deps: ContenderDeps, contention: AcquireAttempt, lease: KeptLease, ownsLease: boolean) {
    this.#deps = deps;
    this.#contention = contention;
    this.#lease = lease;
    this.#ownsLease = ownsLease;
  }

  async run(entry: QueueEntry, options: CallOptions): Promise<void> {
    if (this.#ownsLease) await this.#revoke(options);
    else await dequeue(recipeStore(this.#deps.source, options), entry);
  }

  /** Stops renewing a lease that was granted only for the lost entry. */
  lost(): void {
    if (this.#ownsLease) this.#lease.close();
  }

  /** Cleans up after a failed attempt. Swallows store errors so that the original error is reported. */
  async afterFailure(): Promise<void> {
    const options = { timeoutMs: CLEANUP_TIMEOUT_MS };
    try {
      if (this.#ownsLease) await this.#revoke(options);
      else await this.#contention.leave(recipeStore(this.#deps.source, options));
    } catch (error) {
      // An owned lease is no longer renewed, so the entry expires with it.
      if (!(error instanceof KvError)) throw error;
    }
  }

  async #revoke(options: CallOptions): Promise<void> {
    this.#lease.close();
    try {
      await this.#deps.leases.revoke(this.#lease.id, options);
    } catch (error) {
      // The lease has already ended.
      if (!(error instanceof KvError && error.code === 'LEASE_NOT_FOUND')) throw error;
    }
  }
}

export class HeldEntry implements Held {
  readonly key: Uint8Array;
  readonly fence: number;
  readonly lease: bigint;
  readonly held: { readonly key: Uint8Array; readonly createRevision: number };
  readonly entry: QueueEntry;
  readonly #source: LeaseSource;
  readonly #releaser: EntryReleaser;
  readonly #loss = new AbortController();
  /**
   * A signal derived from the lease's. Many locks may share a lease, and listening to it directly would
   * trigger Node's listener leak warning.
   */
  readonly #leaseEnded: AbortSignal;
  /** Aborts when the lock is released or lost. */
  readonly #holding = new AbortController();
  #releasing: Promise<void> | undefined;

  constructor(
    source: LeaseSource,
    releaser: EntryReleaser,
    entry: QueueEntry,
    lease: KeptLease,
    revision: number,
  ) {
    this.#source = source;
    this.#releaser = releaser;
    this.entry = entry;
    this.key = Buffer.from(userKey(entry.key));
    this.fence = entry.createRevision;
    this.lease = entry.lease;
    this.held = { key: Buffer.from(this.key), createRevision: entry.createRevision };
    this.#leaseEnded = AbortSignal.any([lease.signal]);
    const onLeaseEnded = (): void => this.#markLost(this.#leaseEnded.reason);
    this.#leaseEnded.addEventListener('abort', onLeaseEnded, { signal: this.#holding.signal });
    if (this.#leaseEnded.aborted) onLeaseEnded();
    else void this.#watchKey(revision);
  }

  get signal(): AbortSignal {
    return this.#loss.signal;
  }

  /** @throws KvError if the release fails. The caller can retry, or let the entry expire with its lease. */
  releaseEntry(options: CallOptions = NO_OPTIONS): Promise<void> {
    this.#holding.abort();
    this.#releasing ??= this.#releaser.run(this.entry, options).catch((error: unknown) => {
      this.#releasing = undefined;
      // Ignore the error if the lock is already lost.
      if (!(error instanceof KvError && this.signal.aborted)) throw error;
    });
    return this.#releasing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.releaseEntry();
  }

  /**
   * Watches the key, so that a deletion or a revoked lease is detected immediately rather than at the next
   * renewal.
   */
  async #watchKey(revision: number): Promise<void> {
    const { signal } = this.#holding;
    const store: RecipeStore = recipeStore(this.#source, NO_OPTIONS);
    while (!signal.aborted) {
      try {
        await waitForDeletion(store, this.entry, revision + 1, signal);
        this.#markLost(entryLostError());
      } catch (error) {
        if (signal.aborted) return;
        try {
          await store.waitBeforeRetry(error, signal);
        } catch (fatalError) {
          // Without the watch a loss would go unnoticed, so treat the lock as lost.
          this.#markLost(fatalError);
        }
      }
    }
  }

  #markLost(reason: unknown): void {
    if (this.#holding.signal.aborted) return;
    this.#holding.abort();
    this.#releaser.lost();
    this.#loss.abort(reason);
  }
}
