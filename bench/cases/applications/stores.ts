/**
 * The calls of an application on an ordered store, for Kvorum, LMDB and LevelDB. Keys are strings. A write is
 * acknowledged once the operating system has it, and every value that a read returns is a copy.
 */
import { open } from 'kvorum';
import { open as openDatabase } from 'lmdb';
import type { MaybePromise } from '../../../src/foundation/record.ts';
import { openClassicLevelDatabase } from '../../peers/engines/classic_level.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';

export interface Entry {
  readonly key: string;
  readonly value: Uint8Array;
}

export interface Bounds {
  readonly start: string;
  readonly end: string;
  readonly limit: number;
}

export interface OrderedStore {
  get(key: string): MaybePromise<Uint8Array | undefined>;
  put(key: string, value: Uint8Array): MaybePromise<unknown>;
  putAll(entries: readonly Entry[]): MaybePromise<unknown>;
  delete(key: string): MaybePromise<unknown>;
  /** Reads the key and replaces its value atomically. Returns false if the key is missing. */
  modify(key: string, value: Uint8Array): MaybePromise<boolean>;
  /** The first entries of [start, end), in one call. */
  range(bounds: Bounds): MaybePromise<readonly Entry[]>;
  /** The same by iteration. */
  scan(bounds: Bounds): MaybePromise<readonly Entry[]>;
  /** The last entries before `end`, last first. `start` must be no key of the store. */
  reversed(bounds: Bounds): MaybePromise<readonly Entry[]>;
  close(): Promise<void>;
}

async function openKvorum(path: string): Promise<OrderedStore> {
  const store = await open({ path, keys: 'utf8', config: kvorumConfig('os') });
  return {
    get: (key) => store.get(key),
    put: (key, value) => store.put(key, value),
    putAll: (entries) => store.batch(entries.map((entry) => ({ type: 'put', ...entry }))),
    delete: (key) => store.delete(key),
    async modify(key, value) {
      const entry = await store.getEntry(key);
      if (entry === undefined) return false;
      const compare = [{ key, modRevision: entry.modRevision }];
      return (await store.txn({ compare, then: [{ type: 'put', key, value }] })).succeeded;
    },
    range: async (bounds) => (await store.range(bounds)).entries,
    async scan(bounds) {
      const entries: Entry[] = [];
      for await (const entry of store.scan(bounds)) entries.push(entry);
      return entries;
    },
    reversed: async (bounds) => (await store.range({ ...bounds, reverse: true })).entries,
    close: () => store.close(),
  };
}

async function openLmdb(path: string): Promise<OrderedStore> {
  const database = openDatabase<Uint8Array, string>({ path, encoding: 'binary', noSync: true });
  const range = (bounds: Bounds): Entry[] => [...database.getRange(bounds)];
  return {
    get: (key) => database.getBinary(key),
    put: (key, value) => database.putSync(key, value),
    putAll: (entries) =>
      database.transactionSync(() => {
        for (const { key, value } of entries) database.putSync(key, value);
      }),
    delete: (key) => database.removeSync(key),
    modify: (key, value) =>
      database.transactionSync(() => {
        if (database.getBinary(key) === undefined) return false;
        database.putSync(key, value);
        return true;
      }),
    range,
    scan: range,
    reversed: ({ start, end, limit }) => [
      ...database.getRange({ start: end, end: start, limit, reverse: true, exclusiveStart: true }),
    ],
    close: () => database.close(),
  };
}

/** LevelDB has no transactions: `modify` is atomic only because there is one caller. */
async function openLevel(path: string): Promise<OrderedStore> {
  const database = await openClassicLevelDatabase(path, false);
  const text = { keyEncoding: 'utf8' };
  const read = async ({ start, end, limit }: Bounds, reverse = false): Promise<Entry[]> => {
    const options = { gte: start, lt: end, limit, reverse, highWaterMarkBytes: 1024 * 1024, ...text };
    return (await database.iterator<string, Uint8Array>(options).all()).map(([key, value]) => ({
      key,
      value,
    }));
  };
  const get = (key: string): Uint8Array | undefined => database.getSync<string, Uint8Array>(key, text);
  return {
    get,
    put: (key, value) => database.put(key, value, text),
    putAll: (entries) =>
      database.batch(
        entries.map((entry) => ({ type: 'put' as const, ...entry })),
        text,
      ),
    delete: (key) => database.del(key, text),
    async modify(key, value) {
      if (get(key) === undefined) return false;
      await database.put(key, value, text);
      return true;
    },
    range: read,
    scan: read,
    reversed: (bounds) => read(bounds, true),
    close: () => database.close(),
  };
}

export const ORDERED_STORES = { kvorum: openKvorum, lmdb: openLmdb, 'classic-level': openLevel };
