/**
 * Chooses the storage backend of a data directory: the built-in LSM tables or RocksDB. RocksDB is a native
 * package that may not load on this machine, so its code is loaded only if `storage.tree` asks for it.
 *
 * For example, with `storage.tree: 'rocksdb'` and no usable package, `chooseTree` warns and returns 'tables'.
 * An existing RocksDB directory is then converted (rocksdb_conversion.ts).
 *
 * Invariants:
 * - A directory that has the built-in tables keeps them.
 * - A node falls back from RocksDB to the built-in tables only if RocksDB's package fails to load for a
 *   permanent reason. It always logs a warning then.
 */
import { type Logger, processWarnings, weighty } from '../../foundation/observability/logger.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { Tree } from '../../storage/tree.ts';

interface ChoiceOptions {
  readonly config: Config;
  readonly path: string;
  readonly ports: Ports;
  readonly logger?: Logger | undefined;
}

/**
 * Chooses between the built-in tables and RocksDB.
 * @param existing The directory's tree, or undefined if the directory is new.
 * @throws KvError TREE_UNAVAILABLE if RocksDB's package failed to load, but the failure may be temporary
 */
export async function chooseTree(
  { config, path, ports, logger = processWarnings }: ChoiceOptions,
  existing?: Tree['kind'],
): Promise<Tree['kind']> {
  if (config.storage.tree === 'tables') return 'tables';
  let what = `${path} has the built-in tables and keeps them: remove the setting`;
  if (existing !== 'tables') {
    const { tryLoadRocksDb } = await import('../../storage/rocksdb/rocksdb_tree.ts');
    const error = await tryLoadRocksDb(ports.timers);
    if (error === undefined) return 'rocksdb';
    const action = existing === undefined ? `creating ${path} with` : `converting ${path} to`;
    what = `${error.details['problem']}: ${action} the built-in tables, which it keeps from now on`;
  }
  const message = `storage.tree is "rocksdb", but ${what}`;
  logger.warn(message, weighty('KVORUM_ROCKSDB_FALLBACK', { path }));
  return 'tables';
}
