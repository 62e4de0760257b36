/**
 * Types and loading for the subset of level-rocksdb 5 that the tree uses. It is an untyped optional
 * dependency, so its exports are validated at runtime. Probe it first (rocksdb_probe.ts), because loading it
 * can abort the process.
 */
import { isError, KvError, messageOf } from '../../foundation/errors.ts';

export interface LevelIterator {
  /** Calls back with the next row, or with no key at the end. Only one call may be in flight. */
  next(callback: (error: Error | null | undefined, key?: Buffer, value?: Buffer) => void): unknown;
  seek(target: Buffer): void;
  end(callback: (error?: Error | null) => void): void;
}

export interface LevelBatch {
  put(key: Buffer, value: Buffer): unknown;
  del(key: Buffer): unknown;
  write(options: { readonly sync: boolean }): Promise<unknown>;
}

export interface LevelRange {
  readonly gt?: Buffer;
  readonly gte?: Buffer;
  readonly lt: Buffer;
  readonly reverse?: boolean;
  readonly values?: boolean;
  readonly limit?: number;
  /** Bytes that the binding reads ahead. */
  readonly highWaterMark?: number;
}

export interface LevelDatabase {
  batch(): LevelBatch;
  getMany(keys: readonly Buffer[]): Promise<(Buffer | undefined)[]>;
  iterator(range: LevelRange): LevelIterator;
  approximateSize(
    start: Buffer,
    end: Buffer,
    callback: (error: Error | null, size?: number) => void,
  ): unknown;
  close(): Promise<void>;
}

/** Opens the database in a directory. @throws KvError CORRUPT, LOCKED, STORAGE_FAILED */
export type LevelOpen = (directory: string, createIfMissing: boolean) => Promise<LevelDatabase>;

const METHODS = ['batch', 'getMany', 'iterator', 'approximateSize', 'close'] as const;
const MIB = 1024 * 1024;
/** reader/ must be able to read whatever RocksDB writes with these. */
const OPTIONS = {
  keyEncoding: 'binary',
  valueEncoding: 'binary',
  writeBufferSize: 16 * MIB,
  cacheSize: 32 * MIB,
  blockSize: 16 * 1024,
  maxOpenFiles: 1000,
};

/**
 * Builds the open function from the export of level-rocksdb.
 * @throws KvError TREE_UNAVAILABLE if the module has an unexpected shape.
 */
export function levelOpen(factory: unknown): LevelOpen {
  if (typeof factory !== 'function') throw wrongVersionError('its export is not a function');
  return (directory, createIfMissing) =>
    new Promise((resolve, reject) => {
      factory(directory, { ...OPTIONS, createIfMissing }, (error: unknown, database: unknown) => {
        if (error) reject(rocksDbError(error, `cannot open ${directory}`));
        else if (isDatabase(database)) resolve(database);
        else reject(wrongVersionError('its database object lacks required methods'));
      });
    });
}

/** Converts a RocksDB error to a KvError. */
export function rocksDbError(error: unknown, context: string): KvError {
  if (error instanceof KvError) return error;
  // levelup wraps an error of the binding in one of its own.
  const inner = isError(error) && isError(error.cause) ? `: ${error.cause.message}` : '';
  const message = `${messageOf(error)}${inner}`;
  const code = /Corruption|does not exist/.test(message)
    ? 'CORRUPT'
    : /\block\b/i.test(message)
      ? 'LOCKED'
      : 'STORAGE_FAILED';
  return new KvError(code, `RocksDB: ${context}: ${message}`, { cause: error });
}

function wrongVersionError(what: string): KvError {
  return new KvError('TREE_UNAVAILABLE', `incompatible level-rocksdb package, expected version 5: ${what}`);
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

function isDatabase(value: unknown): value is LevelDatabase {
  return isObject(value) && METHODS.every((method) => typeof value[method] === 'function');
}
