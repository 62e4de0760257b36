/** Deletes the archive objects that the retention policy (retention.ts) no longer needs. */
import { readArchive } from '../archive/archive_reader.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import { type RetentionOptions, removableObjects } from './retention.ts';

/** Returns the names of the deleted objects. With `dryRun`, returns them without deleting. */
export async function pruneArchive(
  target: ArchiveTarget,
  options: RetentionOptions & { readonly dryRun?: boolean },
  signal?: AbortSignal,
): Promise<string[]> {
  const { objects, coverage } = await readArchive(target, '');
  const removable = removableObjects(objects, options, coverage);
  if (options.dryRun === true) return removable;
  const removed: string[] = [];
  for (const name of removable) {
    if (signal?.aborted === true) break;
    await target.delete(name);
    removed.push(name);
  }
  return removed;
}
