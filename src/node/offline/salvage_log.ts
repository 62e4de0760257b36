/**
 * Replaces a damaged log with a sound one that holds the entries after the tree's.
 *
 *     log.salvaging/  the new log while it is being written
 *     log.salvaged/   the complete new log, which replaces `log/`
 *     log.damaged-N/  the unmodified old log; unused and safe to remove
 *
 * Invariant: no part of the old log is deleted.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { StorageConfig } from '../../foundation/settings/config.ts';
import type { Entry } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { salvageEntries } from '../../storage/log/salvage.ts';
import { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { markPath } from '../../storage/log/segments/durable_mark.ts';
import { readManifest } from '../../storage/tables/format/manifest.ts';
import { DAMAGED_LOG_PATTERN } from '../directory/damaged_log.ts';

export interface SalvageLogOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: StorageConfig;
}

export interface SalvagedLog {
  /** The index of the last entry that was kept. */
  readonly lastIndex: number;
  /** The path that the damaged log was moved to. */
  readonly setAside: string;
  /** Describes the entries that were lost, if any. */
  readonly loss?: string | undefined;
}

/** Whether an interrupted salvage only has to swap its log in. A start in between leaves an empty `log/`. */
export async function isSalvagedLogBuilt(disk: Disk, path: string): Promise<boolean> {
  return (await disk.exists(`${path}/log.salvaged`)) && (await disk.list(`${path}/log`)).length === 0;
}

/** REQUIRES: the directory is locked, is that of a single node with tables, and has `log/`. */
export async function salvageLog(options: SalvageLogOptions): Promise<SalvagedLog> {
  const { disk, path } = options;
  if (await isSalvagedLogBuilt(disk, path)) await disk.removeTree(`${path}/log`);
  else {
    await disk.removeTree(`${path}/log.salvaged`);
    await buildSalvagedLog(options);
  }
  return { setAside: await swapInSalvagedLog(disk, path), lastIndex: await lastIndexOf(options) };
}

function openLog({ disk, ports, config }: SalvageLogOptions, path: string): Promise<SegmentedLog> {
  const { relaxedFlushMs, segmentSizeBytes, preallocateBytes, logCacheBytes: cacheBytes } = config;
  const durability = 'fsync';
  return SegmentedLog.open({
    disk,
    path,
    durability,
    relaxedFlushMs,
    segmentSizeBytes,
    preallocateBytes,
    cacheBytes,
    ports,
  });
}

/** Writes the new log, beside the old one. */
async function buildSalvagedLog(options: SalvageLogOptions): Promise<void> {
  const { disk, path } = options;
  const tempPath = `${path}/log.salvaging`;
  await disk.removeTree(tempPath);
  await removeMark(disk, tempPath);
  const { index, term } = (await readManifest(disk, `${path}/tree`))?.applied ?? { index: 0, term: 0 };
  const log = await openLog(options, tempPath);
  try {
    if (index > 0) await log.reset(index, term);
    const state = await salvageEntries(disk, `${path}/log`, index, (entries) => append(log, entries), {
      term,
    });
    const lastTerm = log.term(log.lastIndex()) ?? term;
    const newest = { term: Math.max(lastTerm, state.term), vote: 0, commit: index };
    await log.append(newest, [], true);
  } finally {
    await log.close();
  }
  // The next startup writes a new durable mark at the log's final path.
  await removeMark(disk, tempPath);
  await disk.rename(tempPath, `${path}/log.salvaged`);
  await disk.syncDirectory(path);
}

async function append(log: SegmentedLog, entries: readonly Entry[]): Promise<void> {
  const bytes = entries.reduce((sum, { data }) => sum + data.byteLength, 0);
  while (!log.hasSpace(bytes, entries.length)) {
    if (log.diskFull) throw new KvError('NO_SPACE', 'the disk has no room for a second copy of the log');
    await log.waitForSpace();
  }
  await log.append(undefined, entries, true);
}

/**
 * Replaces the old log with the salvaged one, syncing each step before the next. Returns the old log's new
 * path.
 */
async function swapInSalvagedLog(disk: Disk, path: string): Promise<string> {
  const numbers = (await disk.list(path)).map((name) => Number(DAMAGED_LOG_PATTERN.exec(name)?.[1] ?? 0));
  const newest = Math.max(0, ...numbers);
  const isOldLogMoved = !(await disk.exists(`${path}/log`));
  const setAside = `${path}/log.damaged-${isOldLogMoved ? newest : newest + 1}`;
  if (!isOldLogMoved) {
    await disk.rename(`${path}/log`, setAside);
    await disk.syncDirectory(path);
  }
  await removeMark(disk, `${path}/log`);
  await disk.rename(`${path}/log.salvaged`, `${path}/log`);
  await disk.syncDirectory(path);
  return setAside;
}

async function removeMark(disk: Disk, logPath: string): Promise<void> {
  const mark = markPath(logPath);
  if (!(await disk.exists(mark))) return;
  await disk.remove(mark);
  await disk.syncDirectory(logPath.slice(0, logPath.lastIndexOf('/')));
}

export async function lastIndexOf(options: SalvageLogOptions): Promise<number> {
  const log = await openLog(options, `${options.path}/log`);
  try {
    return log.lastIndex();
  } finally {
    await log.close();
  }
}
