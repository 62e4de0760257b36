/**
 * `kvorum/keyv`: a storage adapter for Keyv 5 and 6.
 *
 *     ['keyv', namespace, key]          Keyv 5 tells the adapter its namespace
 *     ['keyv', '', 'namespace::key']    Keyv 6 puts it into the key, for an adapter without `hasMany`
 *
 * Invariant: `clear` reaches one namespace, or is refused.
 */
import { stringCodec } from '../../client/codecs.ts';
import { KnownOptions } from '../../client/requests/known_options.ts';
import type { KeyBounds, Tuple } from '../../client/types/store_types.ts';
import { invalidArgument, type KvError } from '../../foundation/errors.ts';
import { AdapterView, isStrict, readRecord, type StoreOrPromise } from './adapter_view.ts';
import { deleteKeys } from './delete_keys.ts';

const OPTIONS = new KnownOptions('KvorumKeyv', []);
const SEPARATOR = '::';

/** Keeps Keyv's entries below `['keyv']`. Keyv's `disconnect` leaves the store open. */
export class KvorumKeyv {
  /** Keyv 5 offers `iterator` only for the dialects that it knows. */
  readonly opts = { dialect: 'etcd' };
  readonly #view: AdapterView<string>;
  /** The namespaces of the instances of Keyv 5 that use this adapter. Each listens before it sets its own. */
  readonly #namespaces = new Set<string | undefined>();
  #namespace: string | undefined;
  #hasNewUser = true;

  /** @throws KvError INVALID_ARGUMENT */
  constructor(store: StoreOrPromise, options: Record<string, never> = {}) {
    OPTIONS.check(options, isStrict(store));
    this.#view = new AdapterView(store, ['keyv'], stringCodec);
  }

  /** Set by Keyv 5. */
  get namespace(): string | undefined {
    return this.#namespace;
  }

  set namespace(namespace: string | undefined) {
    if (!this.#hasNewUser) this.#namespaces.delete(this.#namespace);
    this.#hasNewUser = false;
    this.#namespaces.add(namespace);
    this.#namespace = namespace;
  }

  /** Keyv's types ask for an emitter. There are no events, because every error rejects its call. */
  on(): this {
    this.#hasNewUser = true;
    return this;
  }

  #keyOf(key: string): Tuple {
    const namespaces = this.#namespaces;
    if (namespaces.size > 1 && ![...namespaces].some((one) => one === undefined || key.startsWith(`${one}:`)))
      throw this.#shared('a key without its prefix');
    return [this.#namespace ?? '', key];
  }

  #shared(what: string): KvError {
    return invalidArgument(
      `Keyv 5 does not say which of the namespaces ${[...this.#namespaces].join(', ')} ${what} is meant for: give each Keyv its own KvorumKeyv`,
    );
  }

  /** Returns the serialized entry, which Keyv's types call `Value`. */
  async get<Value>(key: string): Promise<Value | undefined> {
    const record = await this.#view.use((view) => readRecord(view, this.#keyOf(key)));
    return (record && stringCodec.decode(record.value)) as Value | undefined;
  }

  async getMany<Value>(keys: string[]): Promise<(Value | undefined)[]> {
    const tuples = keys.map((key) => this.#keyOf(key));
    return (await this.#view.use((view) => view.getMany(tuples))) as (Value | undefined)[];
  }

  async set(key: string, value: string, ttlMs?: number): Promise<void> {
    // Keyv also takes fractions, Infinity, and negative times for an entry that has expired already.
    const whole = ttlMs && ttlMs !== Number.POSITIVE_INFINITY ? Math.max(1, Math.ceil(ttlMs)) : 0;
    await this.#view.use((view) => view.put(this.#keyOf(key), value, { ttlMs: whole }));
  }

  async delete(key: string): Promise<boolean> {
    return (await this.#view.use((view) => view.delete(this.#keyOf(key)))).deleted;
  }

  /** @param namespace A namespace of Keyv 6, whose own `clear` deletes the entries one by one. */
  async clear(namespace?: string): Promise<void> {
    if (this.#namespaces.size > 1) throw this.#shared('clear');
    const { bounds, isOwn } = this.#selection(namespace);
    await this.#view.use((view) => deleteKeys(view, bounds, { only: (key) => isOwn(String(key[1])) }));
  }

  async *iterator(namespace?: string): AsyncGenerator<[string, string], void> {
    const { bounds, isOwn } = this.#selection(namespace);
    for await (const { key, value } of await this.#view.use(async (view) => view.scan(bounds)))
      if (isOwn(String(key[1]))) yield [String(key[1]), value];
  }

  #selection(namespace: string | undefined): { bounds: KeyBounds; isOwn(key: string): boolean } {
    const users = this.#namespaces.size;
    if (users > 0) {
      const own = namespace ?? this.#namespace ?? '';
      return { bounds: { prefix: [own] }, isOwn: (key) => users === 1 || key.startsWith(`${own}:`) };
    }
    // As in Keyv's adapter for Redis, a key with the separator counts as another namespace's.
    if (!namespace) return { bounds: { prefix: [''] }, isOwn: (key) => !key.includes(SEPARATOR) };
    return {
      bounds: { gte: ['', `${namespace}${SEPARATOR}`], lt: ['', `${namespace}:;`] },
      isOwn: () => true,
    };
  }
}
