/**
 * Verifies the data directory of a stopped node. The log, tables, manifest and snapshots must be intact after
 * any crash, unless the disk was damaged on purpose.
 */
import { KvError } from '../../../../src/foundation/errors.ts';
import { checkDirectory, type Damage } from '../../../../src/node/offline/check_directory.ts';
import type { MemoryDisk } from '../../../../src/storage/disk/memory_disk.ts';

/**
 * Returns the damage in a data directory, or an empty list if it is not initialized yet. Checks a copy of the
 * disk.
 * REQUIRES: the directory is not in use, or the caller ignores torn writes at the ends of files.
 */
export async function findDamage(disk: MemoryDisk, path: string): Promise<readonly Damage[]> {
  const fork = disk.fork({ instant: true });
  if (!(await fork.exists(path))) return [];
  try {
    return (await checkDirectory(fork, path, () => undefined)).damages;
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    // The node crashed during bootstrap, before it stored any data. The next start bootstraps again.
    if (error.code === 'NOT_FOUND' && !(await hasDataFiles(fork, path))) return [];
    return [{ file: path, offset: undefined, problem: `${error.code}: ${error.message}` }];
  }
}

/** Returns true if there are log, tree or snapshot files, which must not exist without node.json. */
async function hasDataFiles(disk: MemoryDisk, path: string): Promise<boolean> {
  for (const name of ['log', 'tree', 'snapshots']) {
    const directory = `${path}/${name}`;
    if ((await disk.exists(directory)) && (await disk.list(directory)).length > 0) return true;
  }
  return false;
}

export function describeDamages(damages: readonly Damage[]): string {
  const shown = damages.slice(0, 3).map(({ file, offset, problem }) => {
    return `${file}${offset === undefined ? '' : ` at offset ${offset}`}: ${problem}`;
  });
  const rest = damages.length > 3 ? `; and ${damages.length - 3} more` : '';
  return `${shown.join('; ')}${rest}`;
}
