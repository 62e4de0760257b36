/**
 * Acquires and holds a lock or an election's leadership.
 *
 * Invariants:
 * - A failed attempt removes its queue entry, or leaves one that expires with a lease that is no longer
 *   renewed.
 * - The holder is notified of a loss before the store can grant the lock to another client, unless this
 *   process is paused. The fencing token covers that case.
 */
import { KvError } from '../../errors.ts';
import { userKey } from '../../kv/model/keyspace.ts';
import { Contention } from '../../recipes/contention.ts';
import {
  checkSignal,
  type LockQueue,
  leave,
  lost,
  type QueueEntry,
  waitUntilGone,
} from '../../recipes/lock_queue.ts';
import type { RecipeStore } from '../../recipes/recipe_store.ts';
import { RetryBackoff } from '../../recipes/retry_backoff.ts';
import { checkTtl } from '../requests/operations.ts';
import type { LeaseClient, LeaseSource } from '../store_leases.ts';
import type { KeptLease } from '../types/lease_types.ts';
import type { ContendOptions, Held } from '../types/lock_types.ts';
import type { CallOptions } from '../types/store_types.ts';
import { recipeStore } from './recipe_channel.ts';

const DEFAULT_TTL_MS = 60_000;
/** The timeout for cleaning up a failed attempt. Anything left expires with the lease. */
const UNDO_TIMEOUT_MS = 2_000;
const NO_OPTIONS: CallOptions = {};

export interface ContenderParts {
  readonly source: LeaseSource;
  readonly leases: LeaseClient;
}

/**
 * Joins the queue and waits until this client is first.
 * @throws KvError LEASE_EXPIRED, TIMEOUT, CANCELLED, CLOSED, or any error from the underlying calls
 */
export async function contend(
  { source, leases }: ContenderParts,
  line: LockQueue,
  value: Uint8Array,
  options: ContendOptions,
): Promise<HeldPlace> {
  source.checkOpen();
  if (options.timeoutMs !== Number.POSITIVE_INFINITY) checkTtl(options.timeoutMs, 'timeoutMs');
  const backoff = new RetryBackoff(source.ports, options.timeoutMs, options.signal);
  try {
    checkSignal(backoff.signal);
    const { timeoutMs, signal: given } = options;
    const lease =
      options.lease ??
      (await leases.grantKept({ ttlMs: options.ttlMs ?? DEFAULT_TTL_MS, timeoutMs, signal: given }));
    const contention = new Contention(line, lease.id);
    const undo = new Undo({ source, leases }, contention, lease, options.lease === undefined);
    const signal = AbortSignal.any([backoff.signal, lease.signal]);
    try {
      const { place, revision } = await contention.reachFront(recipeStore(source, { signal }), value, signal);
      return new HeldPlace(source, undo, place, lease, revision);
    } catch (error) {
      await undo.afterFailure();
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
class Undo {
  readonly #parts: ContenderParts;
  readonly #contention: Contention;
  readonly #lease: KeptLease;
  readonly #own: boolean;

  constructor(parts: ContenderParts, contention: Contention, lease: KeptLease, own: boolean) {
    this.#parts = parts;
    this.#contention = contention;
    this.#lease = lease;
    this.#own = own;
  }

  async run(place: QueueEntry, options: CallOptions): Promise<void> {
    if (this.#own) await this.#revoke(options);
    else await leave(recipeStore(this.#parts.source, options), place);
  }

  /** Stops renewing a lease that was granted only for the lost entry. */
  lost(): void {
    if (this.#own) this.#lease.close();
  }

  /** Cleans up after a failed attempt. Swallows store errors so that the original error is reported. */
  async afterFailure(): Promise<void> {
    const options = { timeoutMs: UNDO_TIMEOUT_MS };
    try {
      if (this.#own) await this.#revoke(options);
      else await this.#contention.leave(recipeStore(this.#parts.source, options));
    } catch (error) {
      // An owned lease is no longer renewed, so the entry expires with it.
      if (!(error instanceof KvError)) throw error;
    }
  }

  async #revoke(options: CallOptions): Promise<void> {
    this.#lease.close();
    try {
      await this.#parts.leases.revoke(this.#lease.id, options);
    } catch (error) {
      // The lease has already ended.
      if (!(error instanceof KvError && error.code === 'LEASE_NOT_FOUND')) throw error;
    }
  }
}

export class HeldPlace implements Held {
  readonly key: Uint8Array;
  readonly fence: number;
  readonly lease: bigint;
  readonly held: { readonly key: Uint8Array; readonly createRevision: number };
  readonly place: QueueEntry;
  readonly #source: LeaseSource;
  readonly #undo: Undo;
  readonly #loss = new AbortController();
  /**
   * A signal derived from the lease's. Many locks may share a lease, and listening to it directly would
   * trigger Node's listener leak warning.
   */
  readonly #ended: AbortSignal;
  /** Aborts when the lock is released or lost. */
  readonly #life = new AbortController();
  #givenUp: Promise<void> | undefined;

  constructor(source: LeaseSource, undo: Undo, place: QueueEntry, lease: KeptLease, revision: number) {
    this.#source = source;
    this.#undo = undo;
    this.place = place;
    this.key = userKey(place.key);
    this.fence = place.createRevision;
    this.lease = place.lease;
    this.held = { key: this.key, createRevision: place.createRevision };
    this.#ended = AbortSignal.any([lease.signal]);
    const hear = (): void => this.#lose(this.#ended.reason);
    this.#ended.addEventListener('abort', hear, { signal: this.#life.signal });
    if (this.#ended.aborted) hear();
    else void this.#watchKey(revision);
  }

  get signal(): AbortSignal {
    return this.#loss.signal;
  }

  /** @throws KvError if the release fails. The caller can retry, or let the entry expire with its lease. */
  giveUp(options: CallOptions = NO_OPTIONS): Promise<void> {
    this.#life.abort();
    this.#givenUp ??= this.#undo.run(this.place, options).catch((error: unknown) => {
      this.#givenUp = undefined;
      // Ignore the error if the lock is already lost.
      if (!(error instanceof KvError && this.signal.aborted)) throw error;
    });
    return this.#givenUp;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.giveUp();
  }

  /**
   * Watches the key, so that a deletion or a revoked lease is detected immediately rather than at the next
   * renewal.
   */
  async #watchKey(revision: number): Promise<void> {
    const { signal } = this.#life;
    const store: RecipeStore = recipeStore(this.#source, NO_OPTIONS);
    while (!signal.aborted) {
      try {
        await waitUntilGone(store, this.place, revision + 1, signal);
        this.#lose(lost());
      } catch (error) {
        if (signal.aborted) return;
        try {
          await store.goOn(error, signal);
        } catch (final) {
          // Without the watch a loss would go unnoticed, so treat the lock as lost.
          this.#lose(final);
        }
      }
    }
  }

  #lose(reason: unknown): void {
    if (this.#life.signal.aborted) return;
    this.#life.abort();
    this.#undo.lost();
    this.#loss.abort(reason);
  }
}
