/**
 * `kvorum/keyv`: a storage adapter for Keyv 5.
 *
 * Invariant: a key is stored as ['keyv', namespace, key], so `clear` reaches exactly one namespace.
 */
import { stringCodec } from '../client/codecs.ts';
import { type AnyStore, internalsOf } from '../client/internals.ts';
import { KnownOptions } from '../client/requests/known_options.ts';
import type { Store, Tuple } from '../client/types/store_types.ts';
import { adapterView } from './adapter_view.ts';
import { deleteKeys } from './delete_keys.ts';

const OPTIONS = new KnownOptions('KvorumKeyv', []);

/** Keeps the entries of one Keyv below `['keyv']`. Keyv's `disconnect` leaves the store open. */
export class KvorumKeyv {
  /** Keyv offers `iterator` only for the dialects that it knows. */
  readonly opts = { dialect: 'etcd' };
  /** Set by Keyv. */
  namespace: string | undefined;
  readonly #view: Store<string, string, Tuple>;

  /** @throws KvError INVALID_ARGUMENT */
  constructor(store: AnyStore, options: Record<string, never> = {}) {
    OPTIONS.check(options, internalsOf(store).limits.strict);
    this.#view = adapterView(store, ['keyv'], stringCodec);
  }

  /** Keyv's types ask for an emitter. There are no events, because every error rejects its call. */
  on(): this {
    return this;
  }

  #keyOf(key: string): Tuple {
    return [this.namespace ?? '', key];
  }

  /** Returns the serialized entry, which Keyv's types call `Value`. */
  async get<Value>(key: string): Promise<Value | undefined> {
    return (await this.#view.get(this.#keyOf(key))) as Value | undefined;
  }

  async getMany<Value>(keys: string[]): Promise<(Value | undefined)[]> {
    return (await this.#view.getMany(keys.map((key) => this.#keyOf(key)))) as (Value | undefined)[];
  }

  async set(key: string, value: string, ttlMs?: number): Promise<void> {
    // Keyv also takes fractions, Infinity, and negative times for an entry that has expired already.
    const whole = ttlMs && ttlMs !== Number.POSITIVE_INFINITY ? Math.max(1, Math.ceil(ttlMs)) : 0;
    await this.#view.put(this.#keyOf(key), value, { ttlMs: whole });
  }

  async delete(key: string): Promise<boolean> {
    return (await this.#view.delete(this.#keyOf(key))).deleted;
  }

  clear(): Promise<void> {
    return deleteKeys(this.#view, { prefix: [this.namespace ?? ''] });
  }

  async *iterator(namespace = ''): AsyncGenerator<[string, string], void> {
    for await (const { key, value } of this.#view.scan([namespace])) yield [String(key[1]), value];
  }
}
