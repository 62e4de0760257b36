/**
 * Locks a stopped node's data directory for an offline command, such as `kvorum recover`. It is the lock that
 * a running node holds, so the command fails with LOCKED while the node runs, and no node can start until the
 * command ends.
 */
import { KvError } from '../../foundation/errors.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { STORE_ENTRY } from '../directory/entry_names.ts';
import { withReleaseHint } from '../directory/last_release.ts';
import { LevelMark } from '../directory/level_mark.ts';
import { asStorageError } from '../stop_reason.ts';

export const nodeNotFoundError = (path: string): KvError =>
  new KvError('NOT_FOUND', `${path} is not a Kvorum data directory: node.json is missing`);

/**
 * Runs `use` while the data directory is locked, and converts disk errors into `KvError`s. If the process
 * runs as root, the files that `use` creates are handed to the directory's owner. The owner's node could not
 * open files that belong to root.
 * @throws KvError LOCKED, UNSUPPORTED_VERSION, NO_SPACE, STORAGE_FAILED
 */
export async function withLockedDirectory<T>(disk: Disk, path: string, use: () => Promise<T>): Promise<T> {
  const lock = await lockDirectory(disk, path);
  try {
    await LevelMark.read(disk, `${path}/log`);
    return await use().finally(() => disk.giveToOwner?.(path, STORE_ENTRY));
  } catch (error) {
    throw asStorageError(await withReleaseHint(error, disk, path));
  } finally {
    await lock.release();
  }
}

/** @throws KvError LOCKED, STORAGE_FAILED */
export async function lockDirectory(disk: Disk, path: string): Promise<{ release(): Promise<void> }> {
  try {
    return await disk.lock(path, true);
  } catch (error) {
    if (error instanceof DiskError && error.code === 'LOCKED') {
      throw new KvError('LOCKED', `${error.message}: stop that process first`, {
        cause: error,
      });
    }
    if (error instanceof DiskError) {
      throw new KvError('STORAGE_FAILED', `${path} cannot be locked: ${error.message}`, {
        cause: error,
        details: { file: error.path },
      });
    }
    throw error;
  }
}
