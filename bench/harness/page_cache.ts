/** Gives every peer the same page cache. */
import { execFileSync } from 'node:child_process';
import { open, readdir } from 'node:fs/promises';
import { join } from 'node:path';

const STAT_BLOCK_BYTES = 512;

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
    if (file === undefined) continue;
    // With a writable map, LMDB's file ends in a hole of many gigabytes, which would flood the page cache.
    const storedBytes = (await file.stat()).blocks * STAT_BLOCK_BYTES;
    for (let at = 0; at < storedBytes; at += chunk.length) await file.read(chunk);
  }
}

/** The bytes that this process has read from a disk, not from the page cache. Page faults count, too. */
export const diskReadBytes = (): number => process.resourceUsage().fsRead * STAT_BLOCK_BYTES;

/** Node has no `posix_fadvise`, so GNU's `dd` makes that call. */
export const CAN_DROP_PAGE_CACHE = process.platform === 'linux';

/** Evicts the files of a closed store, so that its next reads go to the disk. */
export async function dropPageCache(directory: string): Promise<void> {
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile()) continue;
    const path = join(entry.parentPath, entry.name);
    await using file = await open(path);
    // The kernel keeps dirty pages.
    await file.sync();
    execFileSync('dd', [`if=${path}`, 'iflag=nocache', 'count=0', 'status=none']);
  }
}

/** Ignores ENOENT: a compaction can remove files at any time, and an in-memory store has no directory. */
function ignoreMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error;
  return undefined;
}
