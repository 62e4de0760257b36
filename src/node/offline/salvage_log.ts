/**
 * Recovers a single-node store whose log is damaged or partly lost. Keeps the tree and the subsequent log
 * entries that are still readable.
 *
 *     log.salvaging/  the new log while it is being written
 *     log.salvaged/   the complete new log, which replaces `log/`
 *     log.damaged-N/  the unmodified old log; unused and safe to remove
 *
 * Invariants:
 * - Salvage runs only on explicit request, because the missing entries were acknowledged.
 * - It never runs on a member of a multi-node cluster, which would forget its vote.
 * - No part of the old log is deleted.
 * - After a crash at any point, repeating the call completes the salvage.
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
import { DAMAGED_LOG_PATTERN, hasPeers, logRecoveryAdvice } from '../directory/damaged_log.ts';
import { readIdentity } from '../directory/identity.ts';
import { detectMissingLog } from '../directory/node_storage.ts';
import { asStorageError } from '../directory/storage_error.ts';
import { lockDirectory } from './check_directory.ts';

export interface SalvageOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: StorageConfig;
}

export interface SalvageResult {
  /** The index of the last log entry after the salvage. */
  readonly lastIndex: number;
  /** The path that the damaged log was moved to. */
  readonly setAside: string;
}

/**
 * @throws KvError INVALID_ARGUMENT (the log is intact, or the node has peers), LOCKED, NOT_FOUND, CORRUPT
 * (damage outside the log), NO_SPACE, STORAGE_FAILED
 */
export async function salvageLog(options: SalvageOptions): Promise<SalvageResult> {
  const { disk, path } = options;
  if (!(await disk.exists(`${path}/node.json`))) throw new KvError('NOT_FOUND', `${path} holds no node`);
  const lock = await lockDirectory(disk, path);
  try {
    const isBuilt = !(await disk.exists(`${path}/log`)) && (await disk.exists(`${path}/log.salvaged`));
    if (!isBuilt) {
      await disk.removeTree(`${path}/log.salvaged`);
      await checkSalvageable(options);
      await buildSalvagedLog(options);
    }
    return { setAside: await swapInSalvagedLog(disk, path), lastIndex: await lastIndexOf(options) };
  } catch (error) {
    throw asStorageError(error);
  } finally {
    await lock.release();
  }
}

async function checkSalvageable({ disk, path }: SalvageOptions): Promise<void> {
  // Treat a missing log directory as an empty log.
  if (!(await disk.exists(`${path}/log`))) await disk.makeDirectory(`${path}/log`);
  const identity = await readIdentity(disk, path);
  if (identity === undefined) throw new KvError('NOT_FOUND', `${path} holds no node`);
  if (await hasPeers(disk, path, identity)) {
    const advice = await logRecoveryAdvice(disk, path, identity);
    throw new KvError('INVALID_ARGUMENT', `${path} belongs to a member of a cluster: ${advice}`);
  }
  if (identity.tree !== 'tables')
    throw new KvError('UNSUPPORTED', `a log beside a tree of the kind "${identity.tree}" cannot be salvaged`);
  const damages = (await verifyLog(disk, `${path}/log`)).filter(({ severity }) => severity === 'damage');
  if (damages.length === 0 && (await detectMissingLog(disk, path)) === undefined)
    throw new KvError('INVALID_ARGUMENT', `the log of ${path} is sound: there is nothing to salvage`, {
      details: { isLogSound: true },
    });
}

function openLog({ disk, ports, config }: SalvageOptions, path: string): Promise<SegmentedLog> {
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
async function buildSalvagedLog(options: SalvageOptions): Promise<void> {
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

async function lastIndexOf(options: SalvageOptions): Promise<number> {
  const log = await openLog(options, `${options.path}/log`);
  try {
    return log.lastIndex();
  } finally {
    await log.close();
  }
}
