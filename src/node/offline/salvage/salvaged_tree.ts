/**
 * The part of `kvorum check --salvage` that replaces a single node's damaged tree with one that holds all
 * intact records. It copies the tree without its damaged blocks (mended_tree.ts). If data is lost, it then
 * replays the log over the copy (lossy_replay.ts), and deletes the keys that cannot be trusted
 * (settle_losses.ts).
 *
 * If no client can see a difference, as when only compacted versions were damaged, only the tree is swapped:
 *
 *     tree.recovered/   the new tree while it is being built
 *     tree.salvaged/    the complete new tree, which replaces `tree/`
 *     tree.salvaging/   the old tree while it is being removed
 *
 * Otherwise the store begins a new history, with a new cluster ID and a raised revision (recover.ts), because
 * backups and replicas still hold the data that the store has lost.
 *
 * Invariants:
 * - The old tree is unchanged until the new one is complete. A failure before that removes the new files.
 * - If a read at some revision could meet lost data, that revision is marked as compacted.
 */
import { hasCode, KvError } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { Entry } from '../../../raft/types.ts';
import type { Disk } from '../../../storage/disk/disk.ts';
import { salvageEntries } from '../../../storage/log/salvage.ts';
import { tablePath } from '../../../storage/tables/format/format.ts';
import { totalFileBytes } from '../../../storage/tables/format/levels.ts';
import {
  MANIFEST_NAME,
  type Manifest,
  readManifest,
  replaceManifest,
} from '../../../storage/tables/format/manifest.ts';
import { type MendedTree, mendTree } from '../../../storage/tables/salvage/mended_tree.ts';
import { TABLES_DIRECTORY } from '../../../storage/tables/table_store.ts';
import { LevelMark } from '../../directory/level_mark.ts';
import { releaseDiskReserve } from '../../directory/space_gauge.ts';
import { asStorageError } from '../../stop_reason.ts';
import { type OfflineConfig, OfflineStore } from '../offline_store.ts';
import { DEFAULT_BUMP_REVISION } from '../raised_revision.ts';
import {
  finishRecoveredFiles,
  isRecoveryBuilt,
  LOST_KEYS_FILE,
  removeCounts,
  removeRecoveredFiles,
} from '../recover.ts';
import type { Survivor } from '../survivor.ts';
import { LossyReplay } from './lossy_replay.ts';
import { LostKeys } from './lost_keys.ts';
import { Settlement } from './settle_losses.ts';

const FILLER_BYTES = 16;
const MIB = 1024 * 1024;

export interface TreeSalvageOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: OfflineConfig;
  /**
   * Called for each key whose version count restarts at 1, because its earlier versions are lost. It is
   * called before the new tree takes effect, so that even an interrupted salvage has reported every such key.
   */
  readonly onKeyRestarted: (storedKey: Uint8Array) => void;
}

/**
 * Builds a new LSM tree from the intact records of a damaged one. If no data that a client can read is lost,
 * the result is the directory `tree.salvaged`. If such data is lost, the result is the files of a new
 * cluster, as `kvorum recover` builds them.
 * REQUIRES: the directory is locked.
 * @param damaged The paths of the damaged tables.
 * @throws KvError CORRUPT without a manifest; NO_SPACE, CONFIG_INVALID, STORAGE_FAILED; DiskError
 */
export async function buildSalvagedTree(
  options: TreeSalvageOptions,
  survivor: Survivor,
  damaged: ReadonlySet<string>,
): Promise<void> {
  const { disk, path, config } = options;
  const [from, to] = [`${path}/tree`, `${path}/tree.recovered`];
  const manifest = await readManifest(disk, from);
  if (manifest === undefined) throw new KvError('CORRUPT', `${from}/${MANIFEST_NAME} is missing`);
  try {
    await removeRecoveredFiles(disk, path);
    const { blockSizeBytes, tableSizeBytes, compression } = config.storage;
    const tables = { blockSizeBytes, tableSizeBytes, compression };
    const mended = await mendTree({ disk, from, to, manifest, damaged, tables });
    if (!mended.isWhole || survivor.loss !== undefined) await replayAndSettle(options, survivor, mended);
  } catch (error) {
    if (await isRecoveryBuilt(disk, path)) throw error;
    await removeRecoveredFiles(disk, path);
    if (!hasCode(asStorageError(error), 'NO_SPACE')) throw error;
    if (await releaseDiskReserve(disk, path)) return buildSalvagedTree(options, survivor, damaged);
    throw noSpaceError(options, manifest, damaged, error);
  }
  if (await isRecoveryBuilt(disk, path)) return;
  await disk.rename(to, `${path}/tree.salvaged`);
  await disk.syncDirectory(path);
  await removeRecoveredFiles(disk, path);
}

async function replayAndSettle(
  options: TreeSalvageOptions,
  survivor: Survivor,
  { gaps, isWhole }: MendedTree,
): Promise<void> {
  const { disk, path, ports, config } = options;
  const tree = `${path}/tree.recovered`;
  let replay!: LossyReplay;
  const store = await OfflineStore.open({
    disk,
    path: tree,
    ports,
    config,
    configuration: survivor.configuration,
    replay: (engine, machine) => {
      replay = new LossyReplay(engine, machine, gaps, ports.random.bytes(FILLER_BYTES));
      return replay;
    },
  });
  try {
    const apply = async (entries: readonly Entry[]): Promise<void> => {
      for (const entry of entries) await store.apply(entry);
    };
    await salvageEntries(disk, `${path}/log`, store.index, apply, { term: store.term });
    const file = await disk.open(`${path}/${LOST_KEYS_FILE}.recovered`, 'create');
    const lost = new LostKeys(file);
    const settlement = new Settlement(store, replay, lost);
    try {
      for (const { start, end } of gaps.flat()) lost.addRange(start, end);
      await settlement.run((await LevelMark.read(disk, `${path}/log`)).level, gaps.length > 0);
      await file.sync();
    } finally {
      await file.close();
    }
    for (const key of replay.restartedKeys) options.onKeyRestarted(key);
    const isOnlyHistory = replay.isExact && !settlement.hasWritten && gaps.length === 0 && !survivor.loss;
    const readableRevision = isOnlyHistory ? settlement.readableRevision : store.revision;
    const hideLosses = (): Promise<void> => raiseCompactRevision(disk, tree, readableRevision);
    if (isOnlyHistory && readableRevision <= store.stateMachine.compactRevision) {
      await store.close();
      return await hideLosses();
    }
    settlement.adoptCounts();
    const message = [survivor.loss?.message ?? [], isWhole ? [] : lost.summary].flat().join('; ');
    await finishRecoveredFiles({ ...options, bumpRevision: DEFAULT_BUMP_REVISION }, survivor, store, {
      loss: { ...survivor.loss, message },
      ...(isOnlyHistory && { compactRevision: readableRevision }),
      onTreeClosed: hideLosses,
    });
  } finally {
    await store.close();
  }
}

/**
 * Raises the compact revision in the tree's manifest to `revision`. Old versions that were overwritten or
 * deleted by then, whose values may be lost to damage, are then left out of snapshots, and merges can drop
 * them.
 */
async function raiseCompactRevision(disk: Disk, tree: string, revision: number): Promise<void> {
  const manifest = (await readManifest(disk, tree))!;
  if (revision <= manifest.compactRevision) return;
  await replaceManifest(disk, tree, {
    ...manifest,
    sequence: manifest.sequence + 1,
    compactRevision: revision,
  });
}

function noSpaceError(
  { path }: TreeSalvageOptions,
  { levels }: Manifest,
  damaged: ReadonlySet<string>,
  cause: unknown,
): KvError {
  const isDamaged = (fileNumber: number): boolean =>
    damaged.has(tablePath(`${path}/tree/${TABLES_DIRECTORY}`, fileNumber));
  const copied = levels
    .files()
    .filter(({ fileNumber, references }) => [fileNumber, ...(references?.keys() ?? [])].some(isDamaged));
  const mebibytes = Math.ceil(totalFileBytes(copied) / MIB);
  return new KvError(
    'NO_SPACE',
    `not enough disk space to salvage the tables of ${path}, which are unchanged: it takes up to ${mebibytes} MiB, and the size of the log`,
    { cause },
  );
}

/**
 * Replaces the damaged `tree/` with the rebuilt `tree.salvaged/`, and deletes the damaged tree. Each rename
 * is synced before the next step, so that a rerun can finish after a crash.
 */
export async function swapInSalvagedTree(disk: Disk, path: string): Promise<void> {
  const [tree, salvaged, old] = [`${path}/tree`, `${path}/tree.salvaged`, `${path}/tree.salvaging`];
  await removeCounts(disk, path);
  await disk.removeTree(old);
  if (await disk.exists(tree)) await disk.rename(tree, old);
  await disk.syncDirectory(path);
  await disk.rename(salvaged, tree);
  await disk.syncDirectory(path);
  await disk.removeTree(old);
}

/**
 * Finishes a salvage that crashed after it moved the damaged tree away, but before it renamed `tree.salvaged`
 * to `tree`. Returns whether that was the case. An empty `tree/` counts as moved away, because a node that
 * starts after the crash creates one. If `tree/` holds data, `tree.salvaged` may be out of date and is
 * deleted.
 */
export async function resumeTreeSwap(disk: Disk, path: string): Promise<boolean> {
  const isInterrupted =
    (await disk.exists(`${path}/tree.salvaged`)) &&
    (await readManifest(disk, `${path}/tree`))?.applied === undefined;
  if (isInterrupted) await swapInSalvagedTree(disk, path);
  for (const name of ['tree.salvaged', 'tree.salvaging'])
    if (await disk.exists(`${path}/${name}`)) await disk.removeTree(`${path}/${name}`);
  return isInterrupted;
}
