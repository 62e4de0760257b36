/**
 * Measures files for estimates of disk space.
 *
 * Invariant: what is missing or unreadable counts as empty. A node or an operator may remove files at any
 * time, and opening the store reports any real problem.
 */
import { type Disk, DiskError } from './disk.ts';

/** Returns undefined if `path` is not a readable directory. */
export function tryList(disk: Disk, path: string): Promise<string[] | undefined> {
  return disk.list(path).catch((error: unknown) => {
    if (!(error instanceof DiskError)) throw error;
    return undefined;
  });
}

export async function fileBytes(disk: Disk, path: string): Promise<number> {
  try {
    const file = await disk.open(path, 'read');
    try {
      return file.sizeBytes();
    } finally {
      await file.close();
    }
  } catch (error) {
    if (!(error instanceof DiskError)) throw error;
    return 0;
  }
}

/** Adds up the files directly in `directory`. Stops counting at `enoughBytes`. */
export async function bytesOfFilesIn(
  disk: Disk,
  directory: string,
  enoughBytes = Number.POSITIVE_INFINITY,
): Promise<number> {
  let bytes = 0;
  for (const name of (await tryList(disk, directory)) ?? []) {
    if (bytes >= enoughBytes) break;
    bytes += await fileBytes(disk, `${directory}/${name}`);
  }
  return bytes;
}
