/** Locks and elections for clients that leave the waiting to the node: the store as recipes use it, leases, and waiting as long as the client does. */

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

/** Of a lease that the node takes for a client that names none, as in etcd. */
const OWN_LEASE_TTL_MS = 60_000;

/** How long a client waits. */
export interface Waiting {
  /** Aborts when the client has gone or the node closes. */
  readonly signal: AbortSignal;
  /** For all of the call; undefined: as long as it takes. */
  readonly timeoutMs: number | undefined;
}

interface WinOptions {
  /** Of a lease of the node's. */
  readonly ttlMs?: number | undefined;
  /** What it waits with. */
  readonly store?: RecipeStore;
}

/** One client's calls. */
export class Contender {
  readonly store: RecipeStore;
  readonly #service: Service;
  readonly #ports: Ports;
  readonly #options: CallOptions;
  readonly #waiting: Waiting;

  /** @param options for each of its calls */
  constructor(service: Service, ports: Ports, options: CallOptions, waiting: Waiting) {
    this.#service = service;
    this.#ports = ports;
    this.#options = options;
    this.#waiting = waiting;
    this.store = recipeStoreOf(service, ports, options);
  }

  /**
   * Waits in line until it is first, as long as the client waits.
   * @param lease 0n: one of the node's, which it keeps alive until then
   * @throws KvError; the place is given up then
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
        // Whoever has given up waiting leaves time for this.
        const { identity, caller } = this.#options;
        await undo(contention, { identity, caller });
      } catch (failure) {
        // What cannot be undone ends with its lease.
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
      // Whoever takes it closes it.
      closed: new AbortController().signal,
      id: granted.lease,
      ttlMs: granted.ttlMs,
      sentAtMs,
    });
  }
}

/** @param options for each of its calls */
export function recipeStoreOf(service: Service, ports: Ports, options: CallOptions): RecipeStore {
  const { identity, caller } = options;
  return {
    txn: (body) => write(service, { type: 'txn', id: NO_WRITE_ID, ...body }, 'txn', options),
    range: (request) => service.range(request, options),
    watch: (request, signal) => watchBatches(service, request, { identity, caller }, signal),
    goOn: (error, signal) => pauseAfter(error, signal, ports),
  };
}

/** The same store for who waits until `late` aborts: only waiting for others ends then, so that what is free is taken without any patience. */
export function untilLate(store: RecipeStore, late: AbortSignal): RecipeStore {
  return {
    ...store,
    watch: (request, signal) => store.watch(request, AbortSignal.any([signal, late])),
    goOn: (error, signal) => (late.aborted ? Promise.reject(late.reason) : store.goOn(error, signal)),
  };
}
