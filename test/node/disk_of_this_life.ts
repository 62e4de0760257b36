/**
 * Wraps a disk for one incarnation of a node. After the disk crashes, every operation on the wrapper fails.
 *
 * In these tests, a crashed node's pending promises keep running in the same process. Without the wrapper
 * they could remove a file that the restarted node is using.
 */
import { type Disk, DiskError } from '../../src/storage/disk/disk.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';

export function diskUntilCrash(disk: MemoryDisk): Disk {
  const born = disk.generation;
  const alive = async <T>(path: string, operation: () => Promise<T>): Promise<T> => {
    if (disk.generation !== born) throw new DiskError('IO', path, `${path}: the node lost its power`);
    return operation();
  };
  return {
    open: (path, mode) => alive(path, () => disk.open(path, mode)),
    readFile: (path) => alive(path, () => disk.readFile(path)),
    list: (path) => alive(path, () => disk.list(path)),
    exists: (path) => alive(path, () => disk.exists(path)),
    makeDirectory: (path) => alive(path, () => disk.makeDirectory(path)),
    rename: (from, to) => alive(from, () => disk.rename(from, to)),
    link: (from, to) => alive(from, () => disk.link(from, to)),
    remove: (path) => alive(path, () => disk.remove(path)),
    removeTree: (path) => alive(path, () => disk.removeTree(path)),
    syncDirectory: (path) => alive(path, () => disk.syncDirectory(path)),
    spaceLeftBytes: (path) => alive(path, () => disk.spaceLeftBytes(path)),
    lock: (path) => alive(path, () => disk.lock(path)),
  };
}
