/**
 * Runs the lock and election recipes on the node, on behalf of a client. It provides the recipe store and a
 * lease, and waits as long as the client does.
 */

import { LeaseKeeper } from '../client/locks/lease_keeper.ts';
import type { KeptLease } from '../client/types/lease_types.ts';
import { KvError } from '../errors.ts';
import type { Ports } from '../ports.ts';
import { Contention } from '../recipes/contention.ts';
import { lineOf, type QueueEntry } from '../recipes/lock_queue.ts';
import type { RecipeStore } from '../recipes/recipe_store.ts';
import { pauseAfter, RetryBackoff } from '../recipes/retry_backoff.ts';
import type { CallOptions, Service } from '../service/service.ts';
import { NO_WRITE_ID } from '../wire/commands/write_id.ts';
import { watchBatches } from './watch_batches.ts';
import { write } from './write.ts';

/** TTL of the lease that the node grants if the client supplies none, as in etcd. */
const OWN_LEASE_TTL_MS = 60_000;

/** How long a client waits. */
export interface Waiting {
  /** Aborts when the client disconnects or the node closes. */
  readonly signal: AbortSignal;
  /** Timeout for the whole call. Undefined means no timeout. */
  readonly timeoutMs: number | undefined;
}

interface WinOptions {
  /** TTL of the lease, if the node grants one. */
  readonly ttlMs?: number | undefined;
  /** Overrides the store used while waiting in the queue. */
  readonly store?: RecipeStore;
}

/** Contends for a lock or an election on behalf of one client. */
export class Contender {
  readonly store: RecipeStore;
  readonly #service: Service;
  readonly #ports: Ports;
  readonly #options: CallOptions;
  readonly #waiting: Waiting;

  /** @param options applied to every service call */
  constructor(service: Service, ports: Ports, options: CallOptions, waiting: Waiting) {
    this.#service = service;
    this.#ports = ports;
    this.#options = options;
    this.#waiting = waiting;
    this.store = recipeStoreOf(service, ports, options);
  }

  /**
   * Joins the lock queue and waits to reach the front, until the client cancels or times out.
   * @param lease if 0n, the node grants a lease and keeps it alive during the wait
   * @throws KvError after leaving the queue
   */
  async win(
    name: Uint8Array,
    lease: bigint,
    value: Uint8Array,
    { ttlMs = OWN_LEASE_TTL_MS, store = this.store }: WinOptions = {},
  ): Promise<QueueEntry> {
    const backoff = new RetryBackoff(this.#ports, this.#waiting.timeoutMs, this.#waiting.signal);
    try {
      if (lease !== 0n) {
        const undo = (contention: Contention, options: CallOptions): Promise<unknown> =>
          contention.leave(recipeStoreOf(this.#service, this.#ports, options));
        return await this.#contend(new Contention(lineOf(name), lease), store, value, backoff.signal, undo);
      }
      const own = await this.#grant(ttlMs);
      const signal = AbortSignal.any([backoff.signal, own.signal]);
      const command = { type: 'leaseRevoke', id: NO_WRITE_ID, lease: own.id } as const;
      const undo = (_: Contention, options: CallOptions): Promise<unknown> =>
        write(this.#service, command, 'done', options);
      try {
        return await this.#contend(new Contention(lineOf(name), own.id), store, value, signal, undo);
      } finally {
        own.close();
      }
    } finally {
      backoff.end();
    }
  }

  async #contend(
    contention: Contention,
    store: RecipeStore,
    value: Uint8Array,
    signal: AbortSignal,
    undo: (contention: Contention, options: CallOptions) => Promise<unknown>,
  ): Promise<QueueEntry> {
    try {
      return (await contention.reachFront(store, value, signal)).place;
    } catch (error) {
      try {
        // Clean up without the client's timeout, which may already have expired.
        const { identity, caller } = this.#options;
        await undo(contention, { identity, caller });
      } catch (failure) {
        // If the cleanup fails, the queue entry expires with its lease.
        if (!(failure instanceof KvError)) throw failure;
      }
      throw error;
    }
  }

  async #grant(ttlMs: number): Promise<KeptLease> {
    const sentAtMs = this.#ports.clock.monotonicMs();
    const command = { type: 'leaseGrant', id: NO_WRITE_ID, lease: 0n, ttlMs } as const;
    const granted = await write(this.#service, command, 'lease', this.#options);
    const { identity, caller } = this.#options;
    return new LeaseKeeper({
      calls: {
        keepAlive: (id, { timeoutMs }) => this.#service.leases.keepAlive(id, { timeoutMs, identity, caller }),
      },
      ports: this.#ports,
      // This signal never aborts: the caller closes the keeper.
      closed: new AbortController().signal,
      id: granted.lease,
      ttlMs: granted.ttlMs,
      sentAtMs,
    });
  }
}

/** Adapts the service to the `RecipeStore` interface. `options` apply to every call. */
export function recipeStoreOf(service: Service, ports: Ports, options: CallOptions): RecipeStore {
  const { identity, caller } = options;
  return {
    txn: (body) => write(service, { type: 'txn', id: NO_WRITE_ID, ...body }, 'txn', options),
    range: (request) => service.range(request, options),
    watch: (request, signal) => watchBatches(service, request, { identity, caller }, signal),
    goOn: (error, signal) => pauseAfter(error, signal, ports),
  };
}

/**
 * Wraps a store so that `late` aborts only its watches and retries. A free lock is still acquired even with a
 * zero timeout.
 */
export function untilLate(store: RecipeStore, late: AbortSignal): RecipeStore {
  return {
    ...store,
    watch: (request, signal) => store.watch(request, AbortSignal.any([signal, late])),
    goOn: (error, signal) => (late.aborted ? Promise.reject(late.reason) : store.goOn(error, signal)),
  };
}
