/**
 * What `statfs` says of the room on a disk, never more than there is.
 *
 * Free space is counted in blocks of f_frsize. Node.js tells that size only from some release on; before, it tells f_bsize, the size that is best for transfers. Most file systems have one size
 * for both, but those that pass on what another machine says (virtiofs and other FUSE file systems, CephFS) may name one that is 256 times as large.
 */
import type { StatsFs } from 'node:fs';

/** Blocks are smaller only where the size for transfers is, too. */
const USUAL_BLOCK_BYTES = 4096;
/** File systems that count in f_bsize, by the number that statfs has for their kind: ext2 to ext4, XFS, Btrfs, ZFS, NFS. */
const COUNT_IN_BSIZE: ReadonlySet<number> = new Set([0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0x6969]);

export type FreeBlocks = Pick<StatsFs, 'type' | 'bsize' | 'bavail'> & { readonly frsize?: number };

export function freeBytes(stats: FreeBlocks, platform: NodeJS.Platform): number {
  return stats.bavail * blockBytes(stats, platform);
}

function blockBytes({ type, bsize, frsize }: FreeBlocks, platform: NodeJS.Platform): number {
  if (frsize !== undefined && frsize > 0) return frsize;
  // Elsewhere bsize is what blocks are counted in.
  if (platform !== 'linux' || COUNT_IN_BSIZE.has(type)) return bsize;
  return Math.min(bsize, USUAL_BLOCK_BYTES);
}
