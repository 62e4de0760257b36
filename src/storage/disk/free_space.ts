/**
 * Computes a disk's free space from `statfs` without overestimating it.
 *
 * Free blocks are counted in units of f_frsize. Older Node.js releases expose only f_bsize, the preferred I/O
 * size. The two are usually equal, but file systems backed by another machine (virtiofs, other FUSE file
 * systems, CephFS) may report an f_bsize that is 256 times larger.
 */
import type { StatsFs } from 'node:fs';

/** The assumed block size. File systems with smaller blocks also report a smaller f_bsize. */
const USUAL_BLOCK_BYTES = 4096;
/** Magic numbers of the file systems that count blocks in f_bsize: ext2 to ext4, XFS, Btrfs, ZFS, NFS. */
const COUNT_IN_BSIZE: ReadonlySet<number> = new Set([0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0x6969]);

export type FreeBlocks = Pick<StatsFs, 'type' | 'bsize' | 'bavail'> & { readonly frsize?: number };

export function freeBytes(stats: FreeBlocks, platform: NodeJS.Platform): number {
  return stats.bavail * blockBytes(stats, platform);
}

function blockBytes({ type, bsize, frsize }: FreeBlocks, platform: NodeJS.Platform): number {
  if (frsize !== undefined && frsize > 0) return frsize;
  // Platforms other than Linux always count blocks in `bsize`.
  if (platform !== 'linux' || COUNT_IN_BSIZE.has(type)) return bsize;
  return Math.min(bsize, USUAL_BLOCK_BYTES);
}
