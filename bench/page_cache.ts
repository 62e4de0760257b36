/** Gives every peer the same page cache. */
import { open, readdir } from 'node:fs/promises';
import { join } from 'node:path';

/**
 * Reads all files once. The OS may have evicted them from the page cache while other stores were measured.
 */
export async function warmPageCache(directory: string): Promise<void> {
  const chunk = Buffer.allocUnsafeSlow(1024 * 1024);
  for (const entry of (await readdir(directory, { recursive: true, withFileTypes: true }).catch(
    ignoreMissing,
  )) ?? []) {
    // Closing a lock file would release the store's lock on it.
    if (!entry.isFile() || /lock/i.test(entry.name)) continue;
    await using file = await open(join(entry.parentPath, entry.name)).catch(ignoreMissing);
    while (file !== undefined && (await file.read(chunk)).bytesRead > 0);
  }
}

/** Ignores ENOENT: a compaction can remove files at any time, and an in-memory store has no directory. */
function ignoreMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error;
  return undefined;
}
