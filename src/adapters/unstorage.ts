/**
 * `kvorum/unstorage`: a driver for unstorage.
 *
 * Invariant: the key `a:b` is stored as ['unstorage', 'a', 'b'], so a base selects whole segments.
 */
import { exactCodec, stringCodec } from '../client/codecs.ts';
import { type AnyStore, internalsOf } from '../client/internals.ts';
import { KnownOptions } from '../client/requests/known_options.ts';
import type { Tuple } from '../client/types/store_types.ts';
import { asError, invalidArgument } from '../foundation/errors.ts';
import { adapterView, bufferCodec } from './adapter_view.ts';
import { deleteKeys } from './delete_keys.ts';

const TEXT = exactCodec(stringCodec);

export interface DriverOptions {
  /** Receives the error that ends a watch. By default it becomes a process warning. */
  readonly onError?: ((error: Error) => void) | undefined;
}
export interface ItemOptions {
  /** The time to live in seconds, as in unstorage's other drivers. 0 means no expiry. */
  readonly ttl?: number | undefined;
}
/** The part of unstorage's `Driver` that Kvorum implements. */
export interface KvorumDriver {
  readonly name: string;
  readonly flags: { readonly ttl: boolean };
  hasItem(key: string): Promise<boolean>;
  getItem(key: string): Promise<string | null>;
  getItemRaw(key: string): Promise<Uint8Array | null>;
  setItem(key: string, value: string, options?: ItemOptions): Promise<void>;
  setItemRaw(key: string, value: Uint8Array | string, options?: ItemOptions): Promise<void>;
  removeItem(key: string): Promise<void>;
  getMeta(key: string): Promise<{ ttl?: number } | null>;
  getKeys(base?: string): Promise<string[]>;
  clear(base?: string): Promise<void>;
  watch(listener: (event: 'update' | 'remove', key: string) => unknown): () => void;
  dispose(): void;
}

const OPTIONS = new KnownOptions<DriverOptions>('kvorumDriver', {
  onError: { allowed: 'a function', accepts: (value) => typeof value === 'function' },
});

const keyOf = (key: string): Tuple => key.split(':');
const prefixOf = (base = ''): Tuple => base.split(':').filter((segment) => segment !== '');

/** Other options are meant for other drivers or for unstorage, so only the likely mistake is refused. */
function ttlMsOf(options: ItemOptions = {}): number {
  if ('ttlMs' in options) throw invalidArgument('unstorage has no option ttlMs: use ttl, in seconds');
  const { ttl = 0 } = options;
  if (Number.isFinite(ttl) && ttl >= 0) return Math.ceil(ttl * 1_000);
  throw invalidArgument(`ttl is the ${typeof ttl} ${ttl}, allowed: a number of seconds from 0`);
}

/**
 * Returns a driver that keeps its items below `['unstorage']`. Disposing of it leaves the store open.
 * @throws KvError INVALID_ARGUMENT
 */
export function kvorumDriver(store: AnyStore, options: DriverOptions = {}): KvorumDriver {
  const { core, limits } = internalsOf(store);
  const { onError = (error: Error) => process.emitWarning(error) } = OPTIONS.check(options, limits.strict);
  const texts = adapterView(store, ['unstorage'], stringCodec);
  const bytes = texts.withCodec<Uint8Array>(bufferCodec);
  const watches = new Set<AbortController>();

  async function put(key: string, value: Uint8Array | string, item?: ItemOptions): Promise<void> {
    const encoded = typeof value === 'string' ? TEXT.encode(value) : value;
    await bytes.put(keyOf(key), encoded, { ttlMs: ttlMsOf(item) });
  }

  return {
    name: 'kvorum',
    flags: { ttl: true },
    hasItem: async (key) => (await bytes.count({ key: keyOf(key) })) > 0,
    getItem: async (key) => (await texts.get(keyOf(key))) ?? null,
    getItemRaw: async (key) => (await bytes.get(keyOf(key))) ?? null,
    setItem: put,
    setItemRaw: put,
    async removeItem(key) {
      await bytes.delete(keyOf(key));
    },
    async getMeta(key) {
      const [entry] = (await bytes.range({ key: keyOf(key), keysOnly: true })).entries;
      if (entry?.expiresAtMs === undefined) return null;
      return { ttl: Math.max(0, entry.expiresAtMs - core.ports.clock.wallMs()) / 1_000 };
    },
    async getKeys(base) {
      const keys: string[] = [];
      for await (const { key } of bytes.scan(prefixOf(base), { keysOnly: true })) keys.push(key.join(':'));
      return keys;
    },
    clear: (base) => deleteKeys(bytes, { prefix: prefixOf(base) }),
    watch(listener) {
      const controller = new AbortController();
      watches.add(controller);
      const deliver = async (): Promise<void> => {
        for await (const { type, key } of bytes.watch({ signal: controller.signal }))
          listener(type === 'put' ? 'update' : 'remove', key.join(':'));
      };
      deliver()
        .finally(() => watches.delete(controller))
        .catch((error: unknown) => onError(asError(error)));
      return () => controller.abort();
    },
    dispose() {
      for (const controller of watches) controller.abort();
    },
  };
}
