/**
 * Benchmark adapter for RocksDB (level-rocksdb 5, optional), which has only asynchronous reads. Compression
 * is off because the values are incompressible, and the memtable is as large as Kvorum's. Loading the binding
 * can crash the process, so the parent probes it first.
 */
import { createRequire } from 'node:module';
import { dirname } from 'node:path';
import { fileURLToPath } from 'node:url';
import { z } from 'zod';
import { requireBinding } from '../../../src/storage/rocksdb/rocksdb_probe.ts';
import { ROCKSDB_MODULES } from '../../../test/support/binaries.ts';
import type { Dataset } from '../../cases/engine/data.ts';
import { assertAbsent, type Durability, type EngineStore, inFlight, type ScanTotals } from './peer.ts';

const MIB = 1024 * 1024;
const LOAD_BATCH = 1_000;
const LOADS_IN_FLIGHT = 2;

interface Iterator {
  next(callback: (error: Error | null | undefined, key?: Buffer, value?: Buffer) => void): unknown;
  end(callback: (error?: Error | null) => void): unknown;
}
interface Database {
  put(key: Uint8Array, value: Uint8Array, options: { sync: boolean }): Promise<void>;
  get(key: Uint8Array): Promise<Buffer>;
  batch(operations: readonly PutOperation[], options: { sync: boolean }): Promise<void>;
  iterator(options: { highWaterMark: number }): Iterator;
  close(): Promise<void>;
}
export interface PutOperation {
  readonly type: 'put';
  readonly key: Uint8Array | string;
  readonly value: Uint8Array;
}
type Factory = (
  directory: string,
  options: object,
  callback: (error: unknown, database: unknown) => void,
) => unknown;

const METHODS = ['put', 'get', 'batch', 'iterator', 'close'] as const;
const factorySchema = z.custom<Factory>((value) => typeof value === 'function');
const databaseSchema = z.custom<Database>(
  (value) =>
    typeof value === 'object' &&
    value !== null &&
    METHODS.every((name) => typeof Reflect.get(value, name) === 'function'),
);

/** Returns the path of the binding: the project's if it has one, or else the one that the tests install. */
export function findBinding(): string {
  const paths = [dirname(fileURLToPath(import.meta.url)), dirname(ROCKSDB_MODULES)];
  return createRequire(import.meta.url).resolve('level-rocksdb', { paths });
}

export async function openDatabase(directory: string): Promise<Database> {
  const factory = factorySchema.parse(requireBinding(findBinding()));
  const options = {
    keyEncoding: 'binary',
    valueEncoding: 'binary',
    compression: false,
    writeBufferSize: 64 * MIB,
    cacheSize: 64 * MIB,
  };
  return new Promise((resolve, reject) => {
    factory(directory, options, (error, database) => {
      if (error) reject(error);
      else resolve(databaseSchema.parse(database));
    });
  });
}

async function getOrUndefined(database: Database, key: Uint8Array): Promise<Buffer | undefined> {
  try {
    return await database.get(key);
  } catch (error) {
    if (error instanceof Error && Reflect.get(error, 'notFound') === true) return undefined;
    throw error;
  }
}

/** Scans the whole database. It uses callbacks because most rows come straight from the read-ahead buffer. */
function scanDatabase(database: Database): Promise<ScanTotals> {
  const iterator = database.iterator({ highWaterMark: 4 * MIB });
  let entries = 0;
  let bytes = 0;
  return new Promise((resolve, reject) => {
    const step = (error: Error | null | undefined, key?: Buffer, value?: Buffer): void => {
      if (error) reject(error);
      else if (key === undefined || value === undefined) iterator.end(() => resolve({ entries, bytes }));
      else {
        entries++;
        bytes += key.length + value.length;
        iterator.next(step);
      }
    };
    iterator.next(step);
  });
}

export async function openLevelRocksDb(
  directory: string,
  durability: Durability,
  data: Dataset,
): Promise<EngineStore> {
  const database = await openDatabase(directory);
  const options = { sync: durability === 'fsync' };
  const { keys } = data;
  const writeBatch = (from: Dataset, start: number, end: number): Promise<void> => {
    const operations: PutOperation[] = [];
    for (let n = start; n < end; n++)
      operations.push({ type: 'put', key: from.keys.at(n), value: from.valueOf(n) });
    return database.batch(operations, options);
  };
  return {
    puts: [
      {
        note: 'await put',
        operation: { kind: 'promise', run: (n) => database.put(keys.at(n), data.valueOf(n), options) },
      },
    ],
    get: { kind: 'read', run: (n) => database.get(keys.at(n)), check: (n, answer) => data.check(n, answer) },
    getNote: 'await get',
    getAbsent: (absent) => ({
      kind: 'read',
      run: (n) => getOrUndefined(database, absent.keys.at(n)),
      check: (_n, answer) => assertAbsent(answer),
    }),
    batch: (size) => ({ kind: 'promise', run: (n) => writeBatch(data, n * size, (n + 1) * size) }),
    batchNote: 'await batch',
    scan: () => scanDatabase(database),
    load: (sorted) => {
      const { count } = sorted.keys;
      return inFlight(Math.ceil(count / LOAD_BATCH), LOADS_IN_FLIGHT, (i) =>
        writeBatch(sorted, i * LOAD_BATCH, Math.min((i + 1) * LOAD_BATCH, count)),
      );
    },
    loadNote: `batches of ${LOAD_BATCH}, ${LOADS_IN_FLIGHT} in flight`,
    close: () => database.close(),
  };
}
