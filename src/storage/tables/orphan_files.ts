/**
 * Deletes table files that no manifest references: leftovers from crashes, aborted jobs and compactions.
 *
 * Invariant: files without a table file name are never touched.
 */
import { type Disk, DiskError } from '../disk/disk.ts';
import { parseTableName } from './format/format.ts';

/**
 * Deletes the finished and temporary table files that `isOrphan` selects. Returns the number deleted.
 * @throws DiskError
 */
export async function removeOrphans(
  disk: Disk,
  directory: string,
  isOrphan: (fileNumber: number, finished: boolean) => boolean,
): Promise<number> {
  let removed = 0;
  for (const name of await disk.list(directory)) {
    const table = parseTableName(name);
    if (table === undefined || !isOrphan(table.fileNumber, table.finished)) continue;
    await removeIfExists(disk, `${directory}/${name}`);
    removed++;
  }
  return removed;
}

export async function removeIfExists(disk: Disk, path: string): Promise<void> {
  try {
    await disk.remove(path);
  } catch (error) {
    if (!(error instanceof DiskError && error.code === 'NOT_FOUND')) throw error;
  }
}
