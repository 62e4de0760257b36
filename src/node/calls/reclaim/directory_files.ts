/**
 * The files that are set aside in a data directory, and its size.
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

/** Leaves out the small files of a fixed size. */
export async function directoryBytes(disk: Disk, path: string): Promise<number> {
  return sumOf(disk, path, [...LARGE_ENTRIES, ...(await setAsideEntries(disk, path))]);
}

async function sumOf(disk: Disk, directory: string, names: readonly string[]): Promise<number> {
  let bytes = 0;
  for (const name of names) {
    const path = `${directory}/${name}`;
    const inner = await tryList(disk, path);
    if (inner !== undefined) bytes += await sumOf(disk, path, inner);
    // Closing RocksDB's lock file would release its lock.
    else if (name !== 'LOCK') bytes += await fileBytes(disk, path);
  }
  return bytes;
}
