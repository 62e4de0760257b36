/**
 * The files that releases up to 0.5.0 left in `snapshots/`. Each may be a full copy of the store.
 *
 *     snapshot-I-T.kvsnap   finished (snapshot_format.ts); index I and term T as 16 decimal digits
 *     *.tmp                 unfinished
 *     incoming-I-T-S        partly received
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import type { AppliedState } from '../../foundation/record.ts';
import type { Disk } from '../disk/disk.ts';
import { fileBytes } from '../disk/file_sizes.ts';
import { openSnapshot } from './snapshot_reader.ts';

const FINISHED = /^snapshot-\d{16}-\d{16}\.kvsnap$/;
const UNFINISHED = /^incoming-\d+-\d+-\d+$|\.tmp$/;

/** Returns the applied state of the newest finished file, if it is readable. @throws DiskError */
export async function readNewestSnapshotState(disk: Disk, path: string): Promise<AppliedState | undefined> {
  const name = (await disk.list(path)).findLast((name) => FINISHED.test(name));
  const header = name === undefined ? undefined : await readHeader(disk, `${path}/${name}`);
  return typeof header === 'object' ? header : undefined;
}

/** Returns the space that `removeSnapshotFiles` frees. @throws DiskError */
export async function snapshotFileBytes(disk: Disk, path: string): Promise<number> {
  let bytes = 0;
  for (const name of await disk.list(path))
    if (await isRemovable(disk, path, name)) bytes += await fileBytes(disk, `${path}/${name}`);
  return bytes;
}

/** Leaves the files of a newer release alone. @throws DiskError */
export async function removeSnapshotFiles(disk: Disk, path: string): Promise<void> {
  for (const name of await disk.list(path)) {
    if (!(await isRemovable(disk, path, name))) continue;
    await disk.remove(`${path}/${name}`);
    await disk.syncDirectory(path);
  }
}

async function isRemovable(disk: Disk, path: string, name: string): Promise<boolean> {
  return FINISHED.test(name)
    ? (await readHeader(disk, `${path}/${name}`)) !== 'newer'
    : UNFINISHED.test(name);
}

async function readHeader(disk: Disk, file: string): Promise<AppliedState | 'corrupt' | 'newer'> {
  try {
    const reader = await openSnapshot(disk, file);
    await reader.close();
    return reader.applied;
  } catch (error) {
    if (isCorruptionError(error)) return 'corrupt';
    if (error instanceof KvError && error.code === 'UNSUPPORTED_VERSION') return 'newer';
    throw error;
  }
}
