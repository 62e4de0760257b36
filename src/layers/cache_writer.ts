/**
 * Writes the entries of a cache, for its handle and for adapters, and with them the cache's bound.
 *
 * Invariants:
 * - No entry is written before the bound. Its alarm needs feature level 7, so an older store gets neither.
 * - A write that a quota refuses ends only when the key's old value is gone.
 */
import { type AnyStore, internalsOf } from '../client/internals.ts';
import { storedKeyOf } from '../client/requests/key_range.ts';
import { putOperation } from '../client/requests/operations.ts';
import { NO_OPTIONS, type StoreCore } from '../client/store_core.ts';
import { deletion } from '../client/transactions/write_buffer.ts';
import type { Store, Tuple } from '../client/types/store_types.ts';
import { hasCode } from '../foundation/errors.ts';
import { sleep } from '../foundation/sleep.ts';
import type { Operation } from '../kv/model/command.ts';
import { plainPut } from '../kv/model/steps.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';
import { alarm } from '../wire/log/log_keys.ts';
import type { CacheEntries } from './adapters/adapter_view.ts';

/** A write stores the bound again after this long, so a cache whose keys were all deleted regains it. */
const RENEW_MS = 10_000;
/** Slows a loop that outruns the leader. */
const FULL_PAUSE_MS = 20;
/** An entry's key may look like one of a collection. */
const RAW = { raw: true };

export class CacheWriter implements CacheEntries {
  readonly entries: CacheEntries['entries'];
  readonly #core: StoreCore;
  readonly #boundWrites: readonly Operation[];
  #renewAtMs = Number.NEGATIVE_INFINITY;

  /** @param root The view below `['cache', name]`. */
  constructor(
    root: AnyStore,
    { maxBytes, maxKeys }: { readonly maxBytes?: unknown; readonly maxKeys?: unknown },
  ) {
    const { core, limits } = internalsOf(root);
    this.entries = root.withPrefix(['evictable']).withTupleKeys();
    this.#core = core;
    this.#boundWrites = [
      plainPut(storedKeyOf(['bound'], limits), Buffer.from(JSON.stringify({ maxBytes, maxKeys }))),
      alarm(storedKeyOf(['bound', 'new'], limits), 1),
    ];
  }

  get #mustRenew(): boolean {
    return this.#core.ports.clock.monotonicMs() >= this.#renewAtMs;
  }

  /** REQUIRES: the caller does not change `key` afterwards. */
  async put<V>(
    view: Store<V, V, unknown>,
    key: string | Tuple,
    value: V,
    ttlMs: number | undefined,
  ): Promise<void> {
    try {
      if (!this.#mustRenew) await view.put(key, value, ttlMs === undefined ? RAW : { ttlMs, raw: true });
      else {
        const { form, limits } = internalsOf(view);
        await this.#withBound(putOperation({ key, value, ttlMs }, form, limits));
      }
    } catch (error) {
      if (!hasCode(error, 'QUOTA_EXCEEDED')) throw error;
      await this.#drop(view, key);
    }
  }

  /** A higher bound must get through although the cache is at the ceiling of the old one. */
  async #drop(view: AnyStore, key: string | Tuple): Promise<void> {
    try {
      await (this.#mustRenew
        ? this.#withBound(deletion(storedKeyOf(key, internalsOf(view).limits)))
        : view.delete(key, RAW));
    } catch (error) {
      // A wider quota has no room for the bound either.
      if (!hasCode(error, 'QUOTA_EXCEEDED')) throw error;
      await view.delete(key, RAW);
    }
    await sleep(this.#core.ports, FULL_PAUSE_MS, this.#core.closeController.signal);
  }

  async #withBound(operation: Operation): Promise<void> {
    const core = this.#core;
    core.checkOpen();
    const success = [operation, ...this.#boundWrites];
    const command = { type: 'txn', id: NO_WRITE_ID, compares: [], success, failure: [] } as const;
    core.accept('txn', await core.writeInOrder(command, NO_OPTIONS));
    this.#renewAtMs = core.ports.clock.monotonicMs() + RENEW_MS;
  }
}
