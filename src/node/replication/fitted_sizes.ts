/**
 * Scales the memtable, table and log segment sizes down to fit a small disk.
 *
 * For example, with 128 MiB available, `fitToDisk` limits each of the three to 4 MiB.
 *
 * The store flushes whole memtables, compacts whole tables and truncates whole segments. This file calls
 * those "units". To recover from a full disk, the store needs free space for a few units
 * (docs/internals/decisions/0019_space_for_reclaiming.md), so a small disk needs small units. The configured
 * sizes are upper bounds and apply unchanged if the disk can hold `MIN_UNITS_PER_DISK` units.
 *
 * Invariant: no unit is larger than configured, or smaller than `MIN_UNIT_BYTES` unless configured so.
 */
import type { Config, StorageConfig } from '../../foundation/settings/config.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { bytesOfFilesIn, fileBytes } from '../../storage/disk/file_sizes.ts';

const MIB = 1024 * 1024;
const MIN_UNITS_PER_DISK = 32;
const MIN_UNIT_BYTES = MIB;
const DATA_DIRECTORIES = ['log', 'tree/tables', 'snapshots'];

/**
 * Returns the config with its memtable, table and log sizes scaled down to fit a small disk. The store's
 * existing files count as available space.
 */
export async function fitToDisk(disk: Disk, path: string, config: Config): Promise<Config> {
  const { storage } = config;
  const enoughBytes = MIN_UNITS_PER_DISK * largestUnitBytes(storage);
  let bytes = await freeBytesAt(disk, path);
  if (bytes < enoughBytes) bytes += await storeSizeBytes(disk, path, enoughBytes - bytes);
  return bytes >= enoughBytes ? config : { ...config, storage: fitSizes(storage, bytes) };
}

/** @param diskBytes The maximum disk space available to the store. */
export function fitSizes(storage: StorageConfig, diskBytes: number): StorageConfig {
  const unitBytes = Math.max(MIN_UNIT_BYTES, Math.floor(diskBytes / MIN_UNITS_PER_DISK));
  return {
    ...storage,
    memtableSizeBytes: Math.min(storage.memtableSizeBytes, unitBytes),
    tableSizeBytes: Math.min(storage.tableSizeBytes, unitBytes),
    segmentSizeBytes: Math.min(storage.segmentSizeBytes, unitBytes),
    preallocateBytes: Math.min(storage.preallocateBytes, Math.floor(unitBytes / 8)),
    checkpointLogBytes: Math.min(storage.checkpointLogBytes, 2 * unitBytes),
    logRetainBytes: Math.min(storage.logRetainBytes, unitBytes),
  };
}

export function largestUnitBytes(storage: StorageConfig): number {
  return Math.max(storage.memtableSizeBytes, storage.tableSizeBytes, storage.segmentSizeBytes);
}

/** Returns the free bytes on the file system of `path`, which need not exist yet. */
async function freeBytesAt(disk: Disk, path: string): Promise<number> {
  for (let at = path; ; at = parentOf(at)) {
    try {
      return await disk.spaceLeftBytes(at);
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      // If the directory is missing, try its parent. After any other error, treat the disk as unlimited: the
      // store reports the problem when it opens the directory.
      if (error.code !== 'NOT_FOUND' || at === parentOf(at)) return Number.POSITIVE_INFINITY;
    }
  }
}

function parentOf(path: string): string {
  const end = Math.max(path.lastIndexOf('/'), path.lastIndexOf('\\'));
  return end > 0 ? path.slice(0, end) : end === 0 ? '/' : '.';
}

/** Returns the total size of the store's files. Stops counting at `enoughBytes`. */
async function storeSizeBytes(disk: Disk, path: string, enoughBytes: number): Promise<number> {
  let bytes = await fileBytes(disk, `${path}/reserve`);
  for (const directory of DATA_DIRECTORIES)
    bytes += await bytesOfFilesIn(disk, `${path}/${directory}`, enoughBytes - bytes);
  return bytes;
}
