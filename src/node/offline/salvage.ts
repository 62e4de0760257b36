/**
 * Salvages a single node's directory under its lock.
 *
 * - A damaged log that has lost no entry is rewritten.
 * - If entries are lost, the store begins a new history with a raised revision (recover.ts), because clients
 *   and backups may have seen them.
 * - Logged puts whose previous record is in a damaged block are applied.
 *
 * Invariants:
 * - It runs only on explicit request, because it gives up acknowledged entries or version numbers.
 * - It never runs on a member of a multi-node cluster, which would forget its vote.
 * - After a crash at any point, repeating the call completes the salvage.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { StorageConfig } from '../../foundation/settings/config.ts';
import { parseExpiryRow } from '../../kv/expiry.ts';
import type { Command, Operation } from '../../kv/model/command.ts';
import { rangeContains, SPACE_SYSTEM, SPACE_USER } from '../../kv/model/keyspace.ts';
import { keyOfLeaseRow } from '../../kv/model/lease_rows.ts';
import { walkRange } from '../../kv/ranges/txn_ranges.ts';
import { ENTRY_COMMAND, type Entry } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import type { KvEngine } from '../../storage/engine/engine_port.ts';
import { NEWEST } from '../../storage/engine/prefetch.ts';
import { salvageEntries } from '../../storage/log/salvage.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { markPath } from '../../storage/log/segments/durable_mark.ts';
import { readManifest } from '../../storage/tables/format/manifest.ts';
import { verifyTree } from '../../storage/tables/verify_tree.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { decodeEntry } from '../../wire/commands/entry_codec.ts';
import { DAMAGED_LOG_PATTERN, hasPeers, memberAdvice } from '../directory/damaged_storage.ts';
import { type Identity, readIdentity } from '../directory/identity.ts';
import { LevelMark, markNewLog } from '../directory/level_mark.ts';
import { nodeNotFoundError, withLockedDirectory } from './locked_directory.ts';
import { openSyncedLog } from './new_directory.ts';
import { type OfflineConfig, OfflineStore, type OfflineStoreOptions } from './offline_store.ts';
import { DEFAULT_BUMP_REVISION } from './raised_revision.ts';
import { buildRecoveredFiles, isRecoveryBuilt, swapInRecoveredFiles } from './recover.ts';
import { findLogDamage, inspectSurvivor } from './survivor.ts';

interface SalvageOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: OfflineConfig;
  /** Called once the salvaged log is in place. */
  readonly onLogSalvaged: (log: SalvagedLog) => void;
  /** Called before a key's restart is flushed, so that an interrupted salvage has named every such key. */
  readonly onKeyRestarted: (storedKey: Uint8Array) => void;
}

/** `unusable`: the tree does not open, or a logged command needs damaged data. */
type TreeOutcome =
  | { readonly state: 'sound' | 'damaged' }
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
    if (await isInterrupted()) {
      await beginNewHistory(options);
      return salvageTree(options, await salvageableIdentity(disk, path));
    }
    const identity = await salvageableIdentity(disk, path);
    // Treat a missing log directory as an empty log.
    if (!(await disk.exists(`${path}/log`))) await disk.makeDirectory(`${path}/log`);
    if (await isSalvagedLogBuilt(disk, path)) return rewriteLog(options, identity);
    if ((await findLogDamage(disk, path)).length > 0) return salvageDamagedLog(options, identity);
    const tree = await salvageTree(options, identity);
    if (tree.state === 'sound')
      throw new KvError('INVALID_ARGUMENT', `the log of ${path} is intact: there is nothing to salvage`);
    return tree;
  });
}

async function salvageDamagedLog(options: SalvageOptions, identity: Identity): Promise<TreeOutcome> {
  const { disk, path } = options;
  const survivor = await inspectSurvivor(disk, path);
  // A member that joined after the last flush shows only in the log.
  if (survivor.configuration.members.some(({ id }) => id !== identity.nodeId))
    throw memberError(path, identity);
  if (survivor.loss === undefined) return rewriteLog(options, identity);
  const tree = await salvageTree(options, identity);
  if (tree.state === 'unusable') return tree;
  await buildRecoveredFiles({ ...options, bumpRevision: DEFAULT_BUMP_REVISION }, survivor);
  await beginNewHistory(options);
  return tree;
}

async function rewriteLog(options: SalvageOptions, identity: Identity): Promise<TreeOutcome> {
  options.onLogSalvaged(await salvageLog({ ...options, config: options.config.storage }));
  return salvageTree(options, identity);
}

async function beginNewHistory(options: SalvageOptions): Promise<void> {
  const { disk, path, config } = options;
  const { setAside, loss } = await swapInRecoveredFiles(disk, path);
  // The new history's initial state counts as one more entry.
  const lastIndex = (await lastIndexOf({ ...options, config: config.storage })) - 1;
  options.onLogSalvaged({ lastIndex, setAside: `${path}/log${setAside}`, loss });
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

async function salvageTree(options: SalvageOptions, { configuration }: Identity): Promise<TreeOutcome> {
  const { disk, path, ports, config, onKeyRestarted } = options;
  const tree = `${path}/tree`;
  try {
    if ((await verifyTree(disk, tree)).damages.length === 0) return { state: 'sound' };
    await salvageWrites({ disk, path: tree, ports, config, configuration }, `${path}/log`, onKeyRestarted);
    return { state: 'damaged' };
  } catch (error) {
    if (!isCorruptionError(error)) throw error;
    return { state: 'unusable', error };
  }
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
 * Replaces a damaged log with a sound one that holds the entries after the tree's.
 *
 *     log.salvaging/  the new log while it is being written
 *     log.salvaged/   the complete new log, which replaces `log/`
 *     log.damaged-N/  the unmodified old log; unused and safe to remove
 *
 * Invariant: no part of the old log is deleted.
 *
 * Whether an interrupted salvage only has to swap its log in. A start in between leaves an empty `log/`.
 */
async function isSalvagedLogBuilt(disk: Disk, path: string): Promise<boolean> {
  return (await disk.exists(`${path}/log.salvaged`)) && (await disk.list(`${path}/log`)).length === 0;
}

/** REQUIRES: the directory is locked, is that of a single node with tables, and has `log/`. */
async function salvageLog(options: SalvageLogOptions): Promise<SalvagedLog> {
  const { disk, path } = options;
  if (await isSalvagedLogBuilt(disk, path)) await disk.removeTree(`${path}/log`);
  else {
    await disk.removeTree(`${path}/log.salvaged`);
    await buildSalvagedLog(options);
  }
  return { setAside: await swapInSalvagedLog(disk, path), lastIndex: await lastIndexOf(options) };
}

/** Writes the new log, beside the old one. */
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
  // The next startup writes a new durable mark at the log's final path.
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

/**
 * Recovers a single-node store whose log holds a put over a record in a damaged table block. A start cannot
 * replay that put, because it needs the record's version number. This replay restarts such a key at version
 * 1, with the put's value, and flushes the result.
 *
 * Invariants:
 * - Nothing else is guessed: any other read of a damaged block ends the salvage, and so does a logged
 *   compare that the restart of a key could decide differently.
 * - The log is only read, and flushes are atomic, so the call can be repeated after a crash.
 *
 * REQUIRES: the directory is locked.
 * @throws KvError CORRUPT if the tree does not open or a command other than such a put needs damaged data
 */
async function salvageWrites(
  options: OfflineStoreOptions,
  logPath: string,
  onKeyRestarted: (storedKey: Uint8Array) => void,
): Promise<void> {
  const compared: ComparedKeys[] = [];
  let indexed: Set<string> | undefined;
  const mayRestartKey = (key: Uint8Array): boolean => {
    indexed ??= indexedKeys(store.engine);
    // The lost record's index row would stay behind.
    if (indexed.has(textOf(key))) return false;
    if (compared.some(({ start, end }) => rangeContains(start, end, key))) return false;
    onKeyRestarted(new Uint8Array(key));
    return true;
  };
  const store = await OfflineStore.open({ ...options, mayRestartKey });
  const visitLog = (visit: (entry: Entry) => MaybePromise<void>): Promise<unknown> =>
    salvageEntries(options.disk, logPath, store.index, async (entries) => {
      for (const entry of entries) await visit(entry);
    });
  try {
    await visitLog(({ kind, data }) => {
      if (kind === ENTRY_COMMAND)
        decodeEntry(data, (command) => addCompared(decodeCommand(command), compared));
    });
    await visitLog((entry) => store.apply(entry));
    await store.checkpoint();
  } finally {
    await store.close();
  }
}

/** Without `end`, the single key `start`. */
interface ComparedKeys {
  readonly start: Uint8Array;
  readonly end: Uint8Array | undefined;
}

/** Adds the keys whose version or create revision is compared. A compare with 0 only tests for existence. */
function addCompared(command: Command | Operation, compared: ComparedKeys[]): void {
  if (command.type === 'asUser') addCompared(command.command, compared);
  if (command.type !== 'txn') return;
  for (const { target, number, key, end } of command.compares) {
    if ((target === 'version' || target === 'createRevision') && number !== 0)
      compared.push({ start: new Uint8Array(key), end: end && new Uint8Array(end) });
  }
  for (const operation of [...command.success, ...command.failure]) addCompared(operation, compared);
}

/** Returns the keys that have a lease or an expiry time. */
function indexedKeys(engine: KvEngine): Set<string> {
  const keys = new Set<string>();
  const rows = { start: Uint8Array.of(SPACE_SYSTEM), end: Uint8Array.of(SPACE_USER), revision: NEWEST };
  const walk = { ...rows, reverse: false, maxKeys: Number.POSITIVE_INFINITY, withValues: () => false };
  walkRange(engine, walk, ({ key: row }) => {
    const key = keyOfLeaseRow(row) ?? parseExpiryRow(row)?.key;
    if (key !== undefined) keys.add(textOf(key));
    return true;
  });
  return keys;
}

function textOf(key: Uint8Array): string {
  return Buffer.from(key).toString('latin1');
}
