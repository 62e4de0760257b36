/** The calls of the aged benchmark, for any version of Kvorum and for LMDB. Neither syncs its writes. */
import type { MaybePromise } from '../../../src/foundation/record.ts';
import { openVersion } from '../../harness/versions.ts';

export const KEY_PREFIX = 'key';
const LMDB_MAP_BYTES = 16 * 1024 ** 3;

interface Entry {
  readonly value: Uint8Array;
}
export interface Put extends Entry {
  readonly type: 'put';
  readonly key: string;
}

export interface AgedStore {
  put(key: string, value: Uint8Array): MaybePromise<unknown>;
  batch(puts: Put[]): MaybePromise<unknown>;
  get(key: string): MaybePromise<Uint8Array | undefined>;
  range(start: string, limit: number): MaybePromise<readonly Entry[]>;
  scan(): AsyncIterable<unknown> | Iterable<unknown>;
  scanKeys(): AsyncIterable<unknown> | Iterable<unknown>;
  countBefore(end: string): MaybePromise<number>;
  close(): Promise<void>;
}

export async function openKvorum(library: string, path: string): Promise<AgedStore> {
  const store = await openVersion(library, path, 'os');
  return {
    put: (key, value) => store.put(key, value),
    batch: (puts) => store.batch(puts),
    get: (key) => store.get(key),
    range: async (start, limit) => (await store.range({ start, limit })).entries,
    scan: () => store.scan(KEY_PREFIX),
    scanKeys: () => store.scan({ keysOnly: true }),
    countBefore: (end) => store.count({ start: KEY_PREFIX, end }),
    close: () => store.close(),
  };
}

/** LMDB writes through its memory map, which is its fastest mode for random keys. */
export async function openLmdb(path: string): Promise<AgedStore> {
  const { open } = await import('lmdb');
  const settings = { encoding: 'binary', noSync: true, useWritemap: true, mapSize: LMDB_MAP_BYTES } as const;
  const database = open<Uint8Array, string>({ path, ...settings });
  return {
    put: (key, value) => database.putSync(key, value),
    batch: (puts) =>
      database.transactionSync(() => {
        for (const { key, value } of puts) database.putSync(key, value);
      }),
    get: (key) => database.getBinary(key),
    range: (start, limit) => database.getRange({ start, limit }).asArray,
    scan: () => database.getRange(),
    scanKeys: () => database.getKeys(),
    countBefore: (end) => database.getKeysCount({ end }),
    close: () => database.close(),
  };
}
