/**
 * Implements `kvorum recover`: creates a single-node cluster from the data directory of a member whose
 * cluster has permanently lost quorum, like etcd's `--force-new-cluster`.
 *
 * It inspects the directory (survivor.ts), replays the log into a copy of the tree, raises the revision
 * (raised_revision.ts), and swaps the new files in. A salvage that loses data ends with the same steps.
 *
 *     tree.recovered/  log.recovered/   the new tree and log while they are being built
 *     recovery/node.json                the new identity; marks both complete, so a rerun only swaps
 *     loss.before-recovery-N            what damage has cost, if anything; `kvorum check` shows it
 *     lost-keys.before-recovery-N       the keys that a salvage has lost (salvage/lost_keys.ts)
 *     NAME.before-recovery-N            the previous contents; unused and safe to remove
 *
 * Recovery keeps every log entry, even those that the node did not know to be committed: they may have
 * reached a majority and been acknowledged.
 *
 * A directory of the `rocksdb` engine gets the built-in tables, so its disk needs space for a second copy of
 * the data. Otherwise the old files take little space at first, because they share tables with the new store.
 *
 * Invariants:
 * - No old file is modified or deleted.
 * - After a crash at any point, repeating the call completes the recovery. Until then no node starts from the
 *   directory (node_storage.ts).
 * - The cluster gets a new id, so the lost nodes cannot rejoin it.
 */

import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { Entry } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { makeDurableDirectory } from '../../storage/disk/disk.ts';
import { COUNTS_NAME } from '../../storage/engine/counts_file.ts';
import { salvageEntries } from '../../storage/log/salvage.ts';
import { markPath } from '../../storage/log/segments/durable_mark.ts';
import { linkTree } from '../../storage/tables/linked_tree.ts';
import { recoveredIdentity } from '../directory/bootstrap.ts';
import { replaceFile, writeChecksummedJson } from '../directory/checksummed_json.ts';
import { hasPeers } from '../directory/damaged_storage.ts';
import { readIdentity, writeIdentity } from '../directory/identity.ts';
import { LevelMark, markNewLog } from '../directory/level_mark.ts';
import { beginLineage, LINEAGE_FILE, parentAt, readLineageFile } from '../directory/lineage_record.ts';
import { RECOVERY_DIRECTORY } from '../directory/node_storage.ts';
import { nodeNotFoundError, withLockedDirectory } from './locked_directory.ts';
import { createLogAt } from './new_directory.ts';
import { type OfflineConfig, OfflineStore } from './offline_store.ts';
import { withRaisedRevision } from './raised_revision.ts';
import { inspectSurvivor, LOSS_FILE, readLoss, type Survivor } from './survivor.ts';

export const LOST_KEYS_FILE = 'lost-keys';
const BACKUP_SUFFIX_PATTERN = /\.before-recovery-(\d{1,6})(?:\.durable)?$/;
/** Placeholders for a node whose addresses are unknown. The node records its real addresses at startup. */
const PLACEHOLDER_ADDRESSES = { peerAddress: '127.0.0.1:7401', clientAddress: '127.0.0.1:7400' };

interface RecoverOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: OfflineConfig;
  readonly bumpRevision: number;
  /** Asks for confirmation before anything is written. Not called when an interrupted recovery resumes. */
  readonly confirm: (survivor: Survivor) => Promise<boolean>;
  /** Reports the number of log entries applied so far and the total. */
  readonly onProgress?: ((done: number, total: number) => void) | undefined;
}

export interface RecoverResult {
  readonly clusterId: string;
  readonly nodeId: number;
  /**
   * The suffix that the recovery has appended to the names of the old files, such as `.before-recovery-1`.
   */
  readonly setAside: string;
  /** Describes the entries that were lost to damage. */
  readonly loss?: string;
}

/**
 * Runs the recovery. Returns undefined if `confirm` declines it.
 * @throws KvError LOCKED, NOT_FOUND, INVALID_ARGUMENT (already a single-node cluster), CORRUPT,
 * NO_SPACE, STORAGE_FAILED
 */
export async function recoverDirectory(options: RecoverOptions): Promise<RecoverResult | undefined> {
  const { disk, path, confirm } = options;
  if (!(await disk.exists(`${path}/node.json`)) && !(await isRecoveryBuilt(disk, path)))
    throw nodeNotFoundError(path);
  return withLockedDirectory(disk, path, async () => {
    if (!(await isRecoveryBuilt(disk, path))) {
      const survivor = await inspectSurvivor(disk, path);
      await refuseSingleNode(disk, survivor);
      if (!(await confirm(survivor))) return undefined;
      await buildRecoveredFiles(options, survivor);
    }
    return await swapInRecoveredFiles(disk, path);
  });
}

/** Whether a recovery has built all its new files, so that it only has to move them into place. */
export const isRecoveryBuilt = (disk: Disk, path: string): Promise<boolean> =>
  disk.exists(`${path}/${RECOVERY_DIRECTORY}/node.json`);

async function refuseSingleNode(disk: Disk, survivor: Survivor): Promise<void> {
  const { path, identity, configuration, damages } = survivor;
  if (configuration.members.some(({ id }) => id !== identity.nodeId)) return;
  // A recovery is normally refused for a single node, but allow it for a damaged one that once had peers.
  // `kvorum check --salvage` refuses such a node, so a recovery is its only repair.
  if (damages.length > 0 && (await hasPeers(disk, path, identity))) return;
  throw new KvError(
    'INVALID_ARGUMENT',
    `${path} belongs to a single-node cluster, which has no quorum to recover: start it (kvorum serve --data ${path}), or check it for damage (kvorum check ${path})`,
  );
}

/**
 * Builds the new cluster's tree, log and node.json beside the old files, by replaying the log into a copy of
 * the tree.
 * REQUIRES: the directory is locked.
 */
export async function buildRecoveredFiles(
  options: Omit<RecoverOptions, 'confirm'>,
  survivor: Survivor,
): Promise<void> {
  const { disk, path, ports, config, onProgress } = options;
  const { configuration, lastIndex } = survivor;
  const tree = `${path}/tree.recovered`;
  await removeRecoveredFiles(disk, path);
  if (survivor.identity.tree === 'tables') await linkTree(disk, `${path}/tree`, tree);
  else {
    const { copyToTables } = await import('../directory/rocksdb_conversion.ts');
    await makeDurableDirectory(disk, tree);
    // `copyToTables` checks that the Raft log continues where RocksDB's data ends. `inspectSurvivor` has
    // already checked that, so pass a first log index of 0, which always passes.
    await copyToTables(options, { firstIndex: () => 0, lastIndex: () => lastIndex }, tree);
  }
  const store = await OfflineStore.open({ disk, path: tree, ports, config, configuration });
  try {
    const first = store.index;
    const apply = async (entries: readonly Entry[]): Promise<void> => {
      for (const entry of entries) await store.apply(entry);
      onProgress?.(store.index - first, lastIndex - first);
    };
    await salvageEntries(disk, `${path}/log`, first, apply, { term: store.term });
    await finishRecoveredFiles(options, survivor, store, { loss: survivor.loss });
  } finally {
    await store.close();
  }
}

/** Removes the new tree, log and other files that an unfinished recovery or salvage has left. */
export async function removeRecoveredFiles(disk: Disk, path: string): Promise<void> {
  for (const name of ['tree.recovered', 'log.recovered', RECOVERY_DIRECTORY])
    await disk.removeTree(`${path}/${name}`);
  await removeFile(disk, markPath(`${path}/log.recovered`));
  await removeFile(disk, `${path}/${LOST_KEYS_FILE}.recovered`);
}

/** Removes `history.counts`, which describes a tree that is about to be replaced. */
export const removeCounts = (disk: Disk, path: string): Promise<void> =>
  removeFile(disk, `${path}/${COUNTS_NAME}`);

interface NewHistory {
  readonly loss: { readonly message: string } | undefined;
  /** The new store's compaction revision. By default, all revisions before the raised one are compacted. */
  readonly compactRevision?: number;
  readonly onTreeClosed?: () => Promise<void>;
}

/** Closes `store`, which has applied the log to `tree.recovered`, and writes the other new files. */
export async function finishRecoveredFiles(
  { disk, path, ports, config, bumpRevision }: Omit<RecoverOptions, 'confirm'>,
  { identity, configuration, term }: Survivor,
  store: OfflineStore,
  { loss, compactRevision, onTreeClosed }: NewHistory,
): Promise<void> {
  const log = `${path}/log.recovered`;
  const member = configuration.members.find(({ id }) => id === identity.nodeId);
  const self = member ?? { id: identity.nodeId, ...PLACEHOLDER_ADDRESSES };
  const lastId = Math.max(configuration.lastId, self.id);
  const newIdentity = recoveredIdentity(ports.random, self, lastId);
  const { clusterId } = identity;
  const { lineage } = await readLineageFile(disk, path, clusterId);
  const parent = parentAt({ clusterId, lineage }, store);
  const level = await store.level().catch(async (error: unknown) => {
    if (!isCorruptionError(error)) throw error;
    return (await LevelMark.read(disk, `${path}/log`)).level;
  });
  const start = await store.finish(newIdentity.configuration, term, (state) => ({
    ...withRaisedRevision(state, bumpRevision),
    ...(compactRevision !== undefined && { compactRevision }),
  }));
  await onTreeClosed?.();
  await createLogAt({ disk, path: log, ports, config: config.storage }, start.index, start.term);
  await markNewLog(disk, log, level);
  // Remove `log.recovered.durable`, which records the new log's last durable position under the log's
  // temporary name. Once the log is renamed to `log/`, the next startup writes `log.durable` instead.
  await removeFile(disk, markPath(log));
  await makeDurableDirectory(disk, `${path}/${RECOVERY_DIRECTORY}`);
  await disk.syncDirectory(path);
  await beginLineage(disk, `${path}/${RECOVERY_DIRECTORY}`, newIdentity.clusterId, parent);
  if (loss !== undefined) await writeChecksummedJson(disk, `${path}/${RECOVERY_DIRECTORY}`, LOSS_FILE, loss);
  await writeIdentity(disk, `${path}/${RECOVERY_DIRECTORY}`, newIdentity);
}

/** Moves the old files aside and the recovered files into place. Each step is synced before the next. */
export async function swapInRecoveredFiles(disk: Disk, path: string): Promise<RecoverResult> {
  const recovered = await readIdentity(disk, `${path}/${RECOVERY_DIRECTORY}`);
  if (recovered === undefined)
    throw new KvError('INTERNAL', 'node.json is missing from the recovered data directory');
  const move = async (from: string, to: string): Promise<void> => {
    if (!(await disk.exists(`${path}/${from}`))) return;
    await disk.rename(`${path}/${from}`, `${path}/${to}`);
    await disk.syncDirectory(path);
  };
  const numbers = (await disk.list(path)).map((name) => Number(BACKUP_SUFFIX_PATTERN.exec(name)?.[1] ?? 0));
  const newest = Math.max(0, ...numbers);
  const hasIdentityFile = await disk.exists(`${path}/node.json`);
  const isDone = hasIdentityFile && (await readIdentity(disk, path))?.clusterId === recovered.clusterId;
  // Choose the suffix `before-recovery-N` for the old files. Normally N is one above the highest in use. But
  // the old node.json is the first file to be renamed. So if it is gone or already replaced, an interrupted
  // run has begun with the highest N, and this run continues with that N.
  const suffix = `before-recovery-${hasIdentityFile && !isDone ? newest + 1 : newest}`;
  if (!isDone) {
    for (const name of ['node.json', 'epochs.json', 'applied.state', 'snapshots'])
      await move(name, `${name}.${suffix}`);
    await removeCounts(disk, path);
    await move(`${LOST_KEYS_FILE}.recovered`, `${LOST_KEYS_FILE}.${suffix}`);
    for (const name of ['log', 'tree']) {
      if (!(await disk.exists(`${path}/${name}.recovered`))) continue;
      await move(markPath(name), markPath(`${name}.${suffix}`));
      await move(name, `${name}.${suffix}`);
      await move(`${name}.recovered`, name);
    }
    if (await disk.exists(`${path}/${RECOVERY_DIRECTORY}/${LINEAGE_FILE}`)) {
      await move(LINEAGE_FILE, `${LINEAGE_FILE}.${suffix}`);
      await move(`${RECOVERY_DIRECTORY}/${LINEAGE_FILE}`, LINEAGE_FILE);
    }
    // Copy the report of the losses instead of moving it, because a crash during a move between directories
    // may leave the file in neither.
    const report = `${path}/${RECOVERY_DIRECTORY}/${LOSS_FILE}`;
    if (await disk.exists(report))
      await replaceFile(disk, path, `${LOSS_FILE}.${suffix}`, await disk.readFile(report));
    await writeIdentity(disk, path, recovered);
  }
  await disk.removeTree(`${path}/${RECOVERY_DIRECTORY}`);
  await disk.syncDirectory(path);
  const loss = await readLoss(disk, `${path}/${LOSS_FILE}.${suffix}`);
  return {
    clusterId: recovered.clusterId,
    nodeId: recovered.nodeId,
    setAside: `.${suffix}`,
    ...(loss && { loss }),
  };
}

async function removeFile(disk: Disk, path: string): Promise<void> {
  if (await disk.exists(path)) await disk.remove(path);
}
