/** Deletes from an archive what retention.ts lets go. */
import type { ArchiveObject, ArchiveTarget } from '../archive/archive_target.ts';
import { type RetentionOptions, removableObjects } from './retention.ts';

/** Gives the names of what was, or with `dryRun` would be, deleted. */
export async function pruneArchive(
  target: ArchiveTarget,
  options: RetentionOptions & { readonly dryRun?: boolean },
  signal?: AbortSignal,
): Promise<string[]> {
  const objects: ArchiveObject[] = [];
  for await (const object of target.list('')) objects.push(object);
  const removable = removableObjects(objects, options);
  if (options.dryRun === true) return removable;
  const removed: string[] = [];
  for (const name of removable) {
    if (signal?.aborted === true) break;
    await target.delete(name);
    removed.push(name);
  }
  return removed;
}
