/** Creates directories durably, so that they and the files synced inside them survive a power loss. */
import type { Disk } from './disk.ts';

/** Creates a directory and its missing ancestors, then fsyncs the parent of each new directory. */
export async function makeDurableDirectory(disk: Disk, path: string): Promise<void> {
  const missing: string[] = [];
  for (let at = path; at !== '' && at !== '/' && !(await disk.exists(at)); at = parentOf(at))
    missing.push(at);
  if (missing.length === 0) return;
  await disk.makeDirectory(path);
  for (const directory of missing) await disk.syncDirectory(parentOf(directory) || '.');
}

/** Returns the parent directory, or '' if the path has no directory part. */
export function parentOf(path: string): string {
  const trimmed = path.replace(/\/+$/, '');
  const slash = trimmed.lastIndexOf('/');
  if (slash < 0) return '';
  return slash === 0 ? '/' : trimmed.slice(0, slash);
}
