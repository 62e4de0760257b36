/** Chooses a directory's tree. Loads RocksDB's code only if the settings ask for RocksDB. */
import type { Config } from '../../foundation/settings/config.ts';
import type { Tree } from '../../storage/tree.ts';
import type { FallbackOptions } from './rocksdb_fallback.ts';

/**
 * @param existing The directory's tree, unless it is new.
 * @throws KvError TREE_UNAVAILABLE
 */
export async function chooseTree(
  options: FallbackOptions & { readonly config: Config },
  existing?: Tree['kind'],
): Promise<Tree['kind']> {
  if (options.config.storage.tree === 'tables') return 'tables';
  const { rocksDbOrTables } = await import('./rocksdb_fallback.ts');
  return rocksDbOrTables(options, existing);
}
