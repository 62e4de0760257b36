/**
 * File operations of a reclaim (reclaim_job.ts): measuring the data directory, and finding and removing old
 * copies of the data.
 *
 * A repair, salvage or recovery sets old data aside under a name such as `tree.damaged-1`. Such a copy may
 * still hold the history that the user wants erased.
 *
 * Invariant: a file that Kvorum has not created is never removed.
 */
import type { Disk } from '../../../storage/disk/disk.ts';
import { fileBytes, tryList } from '../../../storage/disk/file_sizes.ts';
import { SET_ASIDE_ENTRY } from '../../directory/entry_names.ts';

const LARGE_ENTRIES = ['log', 'tree', 'snapshots', 'reserve', 'applied.state'];

export async function setAsideEntries(disk: Disk, path: string): Promise<string[]> {
  return (await disk.list(path)).filter((name) => SET_ASIDE_ENTRY.test(name));
}

export async function removeEntries(disk: Disk, path: string, names: readonly string[]): Promise<void> {
  for (const name of names) await disk.removeTree(`${path}/${name}`);
  await disk.syncDirectory(path);
}

/** Returns the size of the data directory, without its small fixed-size files. */
export async function directoryBytes(disk: Disk, path: string): Promise<number> {
  return sumOf(disk, path, [...LARGE_ENTRIES, ...(await setAsideEntries(disk, path))]);
}

async function sumOf(disk: Disk, directory: string, names: readonly string[]): Promise<number> {
  let bytes = 0;
  for (const name of names) {
    const path = `${directory}/${name}`;
    const inner = await tryList(disk, path);
    if (inner !== undefined) bytes += await sumOf(disk, path, inner);
    // Skip RocksDB's `LOCK` file. Measuring a file opens and closes it, and closing that file would release
    // the lock that RocksDB holds on it.
    else if (name !== 'LOCK') bytes += await fileBytes(disk, path);
  }
  return bytes;
}
