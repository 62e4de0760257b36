/**
 * Defines the kinds of data directory fixtures for each release, and their settings. The cluster runs in one
 * process on in-memory disks, so its members need no ports.
 */
import type { EmbeddedStore, OpenOptions } from '../../src/embedded/open.ts';
import type { Disk } from '../../src/storage/disk/disk.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';

const KIB = 1024;
const storage = {
  memtableSizeBytes: 1024 * KIB,
  segmentSizeBytes: 64 * KIB,
  preallocateBytes: 4 * KIB,
  checkpointLogBytes: 1024 * KIB,
  logRetainBytes: 0,
  blockSizeBytes: KIB,
} as const;

export type Open = (options: OpenOptions) => Promise<EmbeddedStore>;
export const MEMBERS = [1, 2, 3];
export const CLUSTER_CONFIG = { storage: { ...storage, compression: 'lz4' } } as const;

/** Storage settings of the single-node fixtures, by file name. `killed` is copied from a running store. */
export const STORES = {
  closed: { tree: 'tables', compression: 'lz4', ...storage },
  killed: { tree: 'tables', compression: 'none', ...storage },
  rocksdb: { tree: 'rocksdb', ...storage },
} as const;

/** Returns all files under a directory of an in-memory disk, in base64. */
export async function filesOfDisk(disk: Disk, path: string): Promise<Record<string, string>> {
  const files: Record<string, string> = {};
  for (const name of await disk.list(path)) {
    const inner = `${path}/${name}`;
    const isDirectory = await disk.list(inner).then(
      () => true,
      () => false,
    );
    if (isDirectory) Object.assign(files, await filesOfDisk(disk, inner));
    else if (!/^(LOCK|reserve)$/.test(name))
      files[inner] = Buffer.from(await disk.readFile(inner)).toString('base64');
  }
  return files;
}

export async function extractToDisk(
  files: Readonly<Record<string, string>>,
  disk: MemoryDisk,
): Promise<void> {
  for (const [path, content] of Object.entries(files)) {
    const parts = path.split('/').slice(0, -1);
    for (let depth = 1; depth <= parts.length; depth++) {
      const directory = parts.slice(0, depth).join('/');
      if (!(await disk.exists(directory))) await disk.makeDirectory(directory);
    }
    const file = await disk.open(path, 'create');
    await file.write([Buffer.from(content, 'base64')], 0);
    await file.sync();
    await file.close();
    for (let depth = parts.length; depth >= 0; depth--)
      await disk.syncDirectory(parts.slice(0, depth).join('/'));
  }
}
