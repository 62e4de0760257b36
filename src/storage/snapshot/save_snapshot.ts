/**
 * Saves a portable snapshot to a file atomically.
 *
 * The data goes to a temporary file, which is synced, checked and renamed. The target holds either its old
 * content or a complete snapshot. A failure removes the temporary file.
 */
import { KvError } from '../../foundation/errors.ts';
import { type Disk, DiskError } from '../disk/disk.ts';
import { openPortable } from './trailer.ts';

export interface SavedSnapshot {
  readonly path: string;
  /** The parent directory of `path`. */
  readonly directory: string;
  /** Expected total size of all chunks. */
  readonly sizeBytes: number;
  readonly chunks: AsyncIterable<Uint8Array>;
  /** Called with the complete temporary file, before it replaces the target. */
  readonly beforeRename?: (tempPath: string) => void;
}

/** @throws KvError CORRUPT, NO_SPACE, STORAGE_FAILED, or any error from `chunks`. */
export async function saveSnapshot(disk: Disk, snapshot: SavedSnapshot): Promise<void> {
  const { path, directory } = snapshot;
  const tempPath = `${path}.part`;
  try {
    // Remove a temporary file left by a killed process.
    if (await disk.exists(tempPath)) await disk.remove(tempPath);
    try {
      await write(disk, tempPath, snapshot);
      const reader = await openPortable(disk, tempPath);
      await reader.close();
      snapshot.beforeRename?.(tempPath);
      await disk.rename(tempPath, path);
      await disk.syncDirectory(directory);
    } catch (error) {
      if (await disk.exists(tempPath)) await disk.remove(tempPath);
      throw error;
    }
  } catch (error) {
    if (!(error instanceof DiskError)) throw error;
    const code = error.code === 'NO_SPACE' ? 'NO_SPACE' : 'STORAGE_FAILED';
    throw new KvError(code, `${path}: ${error.message}`, { cause: error });
  }
}

async function write(disk: Disk, path: string, { sizeBytes, chunks }: SavedSnapshot): Promise<void> {
  const file = await disk.open(path, 'create');
  try {
    let at = 0;
    for await (const chunk of chunks) {
      await file.write([chunk], at);
      at += chunk.length;
    }
    if (at !== sizeBytes)
      throw new KvError('UNAVAILABLE', `the snapshot ended after ${at} of ${sizeBytes} bytes`);
    await file.sync();
  } finally {
    await file.close();
  }
}
