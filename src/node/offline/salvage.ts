/**
 * Implements `kvorum check --salvage`: makes a single node's damaged directory usable again, and keeps all
 * data that is still readable. A cluster member repairs itself from a peer, but a single node has no other
 * copy. The salvage locks the directory, verifies the log and the tables, and then acts on what it found:
 *
 * - A damaged log that has lost no entry is rewritten.
 * - If entries are lost, the store begins a new history with a raised revision (recover.ts), because clients
 *   and backups may have seen them.
 * - Damaged tables are replaced by what is intact in them (salvage/salvaged_tree.ts).
 *
 * It needs node.json, an intact manifest, and either a table or the start of the log. It also needs disk
 * space for the damaged files, for the tables of keys that refer to lost values, and for the logged writes.
 *
 * Invariants:
 * - It runs only on explicit request, because it gives up acknowledged entries and keys.
 * - It never runs on a member of a multi-node cluster, which would forget its vote.
 * - After a crash at any point, repeating the call completes the salvage.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { StorageConfig } from '../../foundation/settings/config.ts';
import type { Entry } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { salvageEntries } from '../../storage/log/salvage.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { markPath } from '../../storage/log/segments/durable_mark.ts';
import { readManifest } from '../../storage/tables/format/manifest.ts';
import { type TreeReport, verifyTree } from '../../storage/tables/verify_tree.ts';
import { DAMAGED_LOG_PATTERN, hasPeers, memberAdvice } from '../directory/damaged_storage.ts';
import { type Identity, readIdentity } from '../directory/identity.ts';
import { LevelMark, markNewLog } from '../directory/level_mark.ts';
import { nodeNotFoundError, withLockedDirectory } from './locked_directory.ts';
import { openSyncedLog } from './new_directory.ts';
import { DEFAULT_BUMP_REVISION } from './raised_revision.ts';
import { buildRecoveredFiles, isRecoveryBuilt, LOST_KEYS_FILE, swapInRecoveredFiles } from './recover.ts';
import {
  buildSalvagedTree,
  resumeTreeSwap,
  swapInSalvagedTree,
  type TreeSalvageOptions,
} from './salvage/salvaged_tree.ts';
import { findLogDamage, inspectSurvivor } from './survivor.ts';

interface SalvageOptions extends TreeSalvageOptions {
  /** Called once the salvaged log is in place. */
  readonly onLogSalvaged: (log: SalvagedLog) => void;
}

/**
 * What a salvage found in the LSM tree. `sound`: the tree needed no repair. `damaged`: the salvage has
 * replaced it with a tree of its intact records. `unusable`: corruption, such as a lost manifest, prevents
 * its salvage.
 */
type TreeOutcome =
  | { readonly state: 'sound' }
  | { readonly state: 'damaged'; readonly loss?: { readonly message: string; readonly keysFile: string } }
  | { readonly state: 'unusable'; readonly error: unknown };

/**
 * @throws KvError INVALID_ARGUMENT (nothing is damaged, or the node has peers), UNSUPPORTED, LOCKED,
 * NOT_FOUND, CORRUPT (damage that prevents the log's salvage), CONFIG_INVALID, NO_SPACE, STORAGE_FAILED
 */
export async function salvage(options: SalvageOptions): Promise<TreeOutcome> {
  const { disk, path } = options;
  const isInterrupted = (): Promise<boolean> => isRecoveryBuilt(disk, path);
  if (!(await disk.exists(`${path}/node.json`)) && !(await isInterrupted())) throw nodeNotFoundError(path);
  return withLockedDirectory(disk, path, async () => {
    if (await isInterrupted()) return beginNewHistory(options);
    const identity = await salvageableIdentity(disk, path);
    const wasSwapped = await resumeTreeSwap(disk, path);
    // Treat a missing log directory as an empty log.
    if (!(await disk.exists(`${path}/log`))) await disk.makeDirectory(`${path}/log`);
    const wasLogBuilt = await isSalvagedLogBuilt(disk, path);
    if (wasLogBuilt) await rewriteLog(options);
    const isLogDamaged = (await findLogDamage(disk, path)).length > 0;
    const tree = await verifyTree(disk, `${path}/tree`);
    if (!isLogDamaged && tree.damages.length === 0) {
      if (wasSwapped || wasLogBuilt) return { state: wasSwapped ? 'damaged' : 'sound' };
      throw new KvError('INVALID_ARGUMENT', `the log of ${path} is intact: there is nothing to salvage`);
    }
    try {
      return await salvageDamage(options, identity, tree, isLogDamaged);
    } catch (error) {
      if (isLogDamaged || !isCorruptionError(error)) throw error;
      return { state: 'unusable', error };
    }
  });
}

async function salvageDamage(
  options: SalvageOptions,
  identity: Identity,
  tree: TreeReport,
  isLogDamaged: boolean,
): Promise<TreeOutcome> {
  const { disk, path } = options;
  const survivor = await inspectSurvivor(disk, path, tree);
  // Check again that this is a single node, now with the membership from the log. A member that joined after
  // the last flush appears only there.
  if (survivor.configuration.members.some(({ id }) => id !== identity.nodeId))
    throw memberError(path, identity);
  if (isLogDamaged && survivor.loss === undefined) await rewriteLog(options);
  if (tree.damages.length > 0)
    await buildSalvagedTree(options, survivor, new Set(tree.damages.map(({ file }) => file)));
  else if (survivor.loss === undefined) return { state: 'sound' };
  else await buildRecoveredFiles({ ...options, bumpRevision: DEFAULT_BUMP_REVISION }, survivor);
  if (await isRecoveryBuilt(disk, path)) return beginNewHistory(options, survivor.loss !== undefined);
  await swapInSalvagedTree(disk, path);
  return { state: 'damaged' };
}

async function rewriteLog(options: SalvageOptions): Promise<void> {
  options.onLogSalvaged(await salvageLog({ ...options, config: options.config.storage }));
}

async function beginNewHistory(options: SalvageOptions, hasLostEntries = false): Promise<TreeOutcome> {
  const { disk, path, config } = options;
  const { setAside, loss } = await swapInRecoveredFiles(disk, path);
  const keysFile = `${path}/${LOST_KEYS_FILE}${setAside}`;
  const wasTreeDamaged = loss !== undefined && (await disk.exists(keysFile));
  if (hasLostEntries || !wasTreeDamaged) {
    // Report the last entry that was kept from the old log. The new log's last index is one higher, because
    // `OfflineStore.finish` counts the new cluster's initial state as an entry.
    const lastIndex = (await lastIndexOf({ ...options, config: config.storage })) - 1;
    options.onLogSalvaged({ lastIndex, setAside: `${path}/log${setAside}`, loss });
  }
  return wasTreeDamaged ? { state: 'damaged', loss: { message: loss, keysFile } } : { state: 'sound' };
}

function memberError(path: string, identity: Identity): KvError {
  return new KvError(
    'INVALID_ARGUMENT',
    `${path} belongs to a member of a cluster: ${memberAdvice(identity)}`,
  );
}

async function salvageableIdentity(disk: Disk, path: string): Promise<Identity> {
  const identity = await readIdentity(disk, path);
  if (identity === undefined) throw nodeNotFoundError(path);
  if (await hasPeers(disk, path, identity)) throw memberError(path, identity);
  if (identity.tree !== 'tables')
    throw new KvError(
      'UNSUPPORTED',
      `salvage does not support the storage backend "${identity.tree}", only "tables"`,
    );
  return identity;
}

interface SalvageLogOptions {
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

/**
 * Whether an interrupted salvage has built its new log and moved the old one away, so that only the last
 * rename is left. `log/` then exists again, but is empty.
 */
async function isSalvagedLogBuilt(disk: Disk, path: string): Promise<boolean> {
  return (await disk.exists(`${path}/log.salvaged`)) && (await disk.list(`${path}/log`)).length === 0;
}

/**
 * Replaces a damaged log with a sound one that holds the entries after the tree's applied index.
 *
 *     log.salvaging/  the new log while it is being written
 *     log.salvaged/   the complete new log, which replaces `log/`
 *     log.damaged-N/  the unmodified old log; unused and safe to remove
 *
 * Invariant: no part of the old log is deleted.
 *
 * REQUIRES: the directory is locked, is that of a single node with tables, and has `log/`.
 */
async function salvageLog(options: SalvageLogOptions): Promise<SalvagedLog> {
  const { disk, path } = options;
  if (await isSalvagedLogBuilt(disk, path)) await disk.removeTree(`${path}/log`);
  else {
    await disk.removeTree(`${path}/log.salvaged`);
    await buildSalvagedLog(options);
  }
  return { setAside: await swapInSalvagedLog(disk, path), lastIndex: await lastIndexOf(options) };
}

/**
 * Copies the usable entries of the damaged log into a new log, `log.salvaged/`. The damaged log is not
 * changed.
 */
async function buildSalvagedLog(options: SalvageLogOptions): Promise<void> {
  const { disk, path } = options;
  const tempPath = `${path}/log.salvaging`;
  await disk.removeTree(tempPath);
  await removeMark(disk, tempPath);
  const { index, term } = (await readManifest(disk, `${path}/tree`))?.applied ?? { index: 0, term: 0 };
  const log = await openSyncedLog({ ...options, path: tempPath });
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
  await markNewLog(disk, tempPath, (await LevelMark.read(disk, `${path}/log`)).level);
  // Remove `log.salvaging.durable`, which records the new log's last durable position under the log's
  // temporary name. Once the log is renamed to `log/`, the next startup writes `log.durable` instead.
  await removeMark(disk, tempPath);
  await disk.rename(tempPath, `${path}/log.salvaged`);
  await disk.syncDirectory(path);
}

async function append(log: SegmentedLog, entries: readonly Entry[]): Promise<void> {
  const bytes = entries.reduce((sum, { data }) => sum + data.byteLength, 0);
  while (!log.hasSpace(bytes, entries.length)) {
    if (log.diskFull) throw new KvError('NO_SPACE', 'not enough disk space for a second copy of the log');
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
  const log = await openSyncedLog({ ...options, path: `${options.path}/log` });
  try {
    return log.lastIndex();
  } finally {
    await log.close();
  }
}
