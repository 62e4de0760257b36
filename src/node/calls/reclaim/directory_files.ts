/**
 * The files that are set aside in a data directory, and its size.
 *
 * Invariant: a file that Kvorum has not created is never removed.
 */
import { type Disk, DiskError } from '../../../storage/disk/disk.ts';

/** What a repair, a salvage or a recovery has set aside or left unfinished. */
const SET_ASIDE =
  /^(log|loss|lost-keys|tree|snapshots|applied\.state|(node|epochs|lineage)\.json)\.(recovered|salvaging|salvaged|damaged-\d+|before-recovery-\d+)(\.durable)?$/;
const LARGE_ENTRIES = ['log', 'tree', 'snapshots', 'reserve', 'applied.state'];

export async function setAsideEntries(disk: Disk, path: string): Promise<string[]> {
  return (await disk.list(path)).filter((name) => SET_ASIDE.test(name));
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
    const inner = await disk.list(path).catch(ifDiskError);
    if (inner !== undefined) bytes += await sumOf(disk, path, inner);
    // Closing RocksDB's lock file would release its lock.
    else if (name !== 'LOCK') bytes += (await fileBytes(disk, path).catch(ifDiskError)) ?? 0;
  }
  return bytes;
}

async function fileBytes(disk: Disk, path: string): Promise<number> {
  const file = await disk.open(path, 'read');
  try {
    return file.sizeBytes();
  } finally {
    await file.close();
  }
}

/** A file cannot be listed, and a running node removes files at any time. */
function ifDiskError(error: unknown): undefined {
  if (!(error instanceof DiskError)) throw error;
}
