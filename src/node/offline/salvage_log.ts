/**
 * Recovers a single-node store whose log is damaged or partly lost. Keeps the tree and the subsequent log
 * entries that are still readable.
 *
 *     log.salvaging/  the new log while it is being written
 *     log.salvaged/   the complete new log, which replaces `log/`
 *     log.damaged-N/  the unmodified old log; unused and safe to remove
 *
 * Invariant: no part of the old log is deleted.
 */
import type { StorageConfig } from '../../config.ts';
import { KvError } from '../../errors.ts';
import type { Ports } from '../../ports.ts';
import type { Entry } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { verifyLog } from '../../storage/log/recovery/verify.ts';
import { salvageEntries } from '../../storage/log/salvage.ts';
import { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { markPath } from '../../storage/log/segments/durable_mark.ts';
import { readManifest } from '../../storage/tables/format/manifest.ts';
import { DAMAGED_LOG_PATTERN } from '../directory/damaged_log.ts';
import { detectMissingLog } from '../directory/node_storage.ts';

export interface SalvageLogOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: StorageConfig;
}

export interface SalvagedLog {
  /** The index of the last log entry after the salvage. */
  readonly lastIndex: number;
  /** The path that the damaged log was moved to. */
  readonly setAside: string;
}

/**
 * Returns undefined if the log is sound.
 * REQUIRES: the directory is locked, and is that of a single node with tables.
 */
export async function salvageLog(options: SalvageLogOptions): Promise<SalvagedLog | undefined> {
  const { disk, path } = options;
  const isBuilt = !(await disk.exists(`${path}/log`)) && (await disk.exists(`${path}/log.salvaged`));
  if (!isBuilt) {
    await disk.removeTree(`${path}/log.salvaged`);
    // Treat a missing log directory as an empty log.
    if (!(await disk.exists(`${path}/log`))) await disk.makeDirectory(`${path}/log`);
    if (await isSound(disk, path)) return undefined;
    await buildSalvagedLog(options);
  }
  return { setAside: await swapInSalvagedLog(disk, path), lastIndex: await lastIndexOf(options) };
}

async function isSound(disk: Disk, path: string): Promise<boolean> {
  const findings = await verifyLog(disk, `${path}/log`);
  if (findings.some(({ severity }) => severity === 'damage')) return false;
  return (await detectMissingLog(disk, path)) === undefined;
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
    const state = await salvageEntries(disk, `${path}/log`, index, (entries) => append(log, entries));
    const lastTerm = log.term(log.lastIndex()) ?? term;
    const newest = { term: Math.max(lastTerm, state?.term ?? 0), vote: 0, commit: index };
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

async function lastIndexOf(options: SalvageLogOptions): Promise<number> {
  const log = await openLog(options, `${options.path}/log`);
  try {
    return log.lastIndex();
  } finally {
    await log.close();
  }
}
