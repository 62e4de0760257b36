/**
 * Fits the pieces in which a store takes and gives back room to the size of its disk.
 *
 * The log is cut by whole segments, a memtable is flushed and a table rewritten as a whole. To work itself free on a full disk the store needs room for a few of them
 * (docs/decisions/0019_room_to_work_free.md), so on a small disk they have to be small. Settings are upper bounds: where the disk has room for PIECES pieces they hold as they are.
 *
 * Invariant: no piece is larger than what was configured, nor smaller than MIN_PIECE_BYTES unless it was configured so.
 */
import type { Config, StorageConfig } from '../../config.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';

const MIB = 1024 * 1024;
const PIECES = 32;
const MIN_PIECE_BYTES = MIB;
const DATA_DIRECTORIES = ['log', 'tree/tables', 'snapshots'];

/** Settings as they suit the disk, from what is free there and what the data directory holds. */
export async function fitToDisk(disk: Disk, path: string, config: Config): Promise<Config> {
  const { storage } = config;
  const enoughBytes = PIECES * largestPiece(storage);
  let bytes = await spaceAt(disk, path);
  if (bytes < enoughBytes) bytes += await bytesIn(disk, path, enoughBytes - bytes);
  return bytes >= enoughBytes ? config : { ...config, storage: fitSizes(storage, bytes) };
}

/** `diskBytes`: what the store could take at most. */
export function fitSizes(storage: StorageConfig, diskBytes: number): StorageConfig {
  const piece = Math.max(MIN_PIECE_BYTES, Math.floor(diskBytes / PIECES));
  return {
    ...storage,
    memtableSizeBytes: Math.min(storage.memtableSizeBytes, piece),
    tableSizeBytes: Math.min(storage.tableSizeBytes, piece),
    segmentSizeBytes: Math.min(storage.segmentSizeBytes, piece),
    preallocateBytes: Math.min(storage.preallocateBytes, Math.floor(piece / 8)),
    checkpointLogBytes: Math.min(storage.checkpointLogBytes, 2 * piece),
    logRetainBytes: Math.min(storage.logRetainBytes, piece),
  };
}

export function largestPiece(storage: StorageConfig): number {
  return Math.max(storage.memtableSizeBytes, storage.tableSizeBytes, storage.segmentSizeBytes);
}

/** Free bytes on the disk on which a directory lies, or will lie. */
async function spaceAt(disk: Disk, path: string): Promise<number> {
  for (let at = path; ; at = parentOf(at)) {
    try {
      return await disk.spaceLeftBytes(at);
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      // Whatever else is wrong with the directory is said by whoever opens it.
      if (error.code !== 'NOT_FOUND' || at === parentOf(at)) return Number.POSITIVE_INFINITY;
    }
  }
}

function parentOf(path: string): string {
  const end = Math.max(path.lastIndexOf('/'), path.lastIndexOf('\\'));
  return end > 0 ? path.slice(0, end) : end === 0 ? '/' : '.';
}

/** Bytes of the files of a store; counting ends at `enoughBytes`. */
async function bytesIn(disk: Disk, path: string, enoughBytes: number): Promise<number> {
  let bytes = await fileBytes(disk, `${path}/reserve`);
  for (const directory of DATA_DIRECTORIES) {
    const place = `${path}/${directory}`;
    if (!(await disk.exists(place))) continue;
    for (const name of await disk.list(place)) {
      if (bytes >= enoughBytes) return bytes;
      bytes += await fileBytes(disk, `${place}/${name}`);
    }
  }
  return bytes;
}

async function fileBytes(disk: Disk, path: string): Promise<number> {
  try {
    const file = await disk.open(path, 'read');
    try {
      return file.sizeBytes();
    } finally {
      await file.close();
    }
  } catch (error) {
    // Missing, or not to be read: opening the store says what is wrong.
    if (error instanceof DiskError) return 0;
    throw error;
  }
}
