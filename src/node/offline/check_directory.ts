/**
 * Implements `kvorum check`: verifies all checksums, ordering and lengths in the log, tree and snapshots of a
 * stopped node. An operator runs it after a CORRUPT error to learn how much is damaged.
 *
 * For example, a flipped bit in a table is reported among the `damages`, with the affected key range. A torn
 * write at the end of the log is only one of the `notes`, because the next start truncates it.
 *
 * Invariants:
 * - The check modifies nothing.
 * - It reports every corruption with its file and offset, not only the first, except within RocksDB.
 */
import { isCorruptionError, KvError, messageOf } from '../../foundation/errors.ts';
import type { AppliedState, KeyRange } from '../../foundation/record.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { verifyLog } from '../../storage/log/recovery/verify.ts';
import { openSnapshot, verifySnapshot } from '../../storage/snapshot/snapshot_reader.ts';
import { MANIFEST_NAME } from '../../storage/tables/format/manifest.ts';
import { TABLES_DIRECTORY } from '../../storage/tables/table_store.ts';
import { verifyTree } from '../../storage/tables/verify_tree.ts';
import {
  DAMAGED_LOG_PATTERN,
  hasPeers,
  isDamagedTreeName,
  logRecoveryAdvice,
} from '../directory/damaged_storage.ts';
import { EpochRecord } from '../directory/epoch_record.ts';
import { type Identity, readIdentity } from '../directory/identity.ts';
import { withReleaseHint } from '../directory/last_release.ts';
import { LevelMark } from '../directory/level_mark.ts';
import { detectMissingLog } from '../directory/node_storage.ts';
import { decodeNodeState } from '../node_state.ts';
import { lockDirectory, nodeNotFoundError } from './locked_directory.ts';
import { LOST_KEYS_FILE } from './recover.ts';
import { LOSS_FILE, readLoss } from './survivor.ts';
import { verifyRocksDb } from './verify_rocksdb.ts';

const SET_ASIDE_NOTE = 'left over from a repair or recovery, and no longer used';
const OLD_FILES_PATTERN = /^(log|tree)\.before-recovery-\d+$/;

export interface Damage {
  readonly file: string;
  readonly offset: number | undefined;
  readonly problem: string;
  /**
   * The range of keys whose records may be lost or wrong, if known. These are keys as the tree stores them,
   * so each begins with a byte that separates users' keys from internal ones. `end` is exclusive.
   */
  readonly keyRange?: KeyRange;
}
interface CheckReport {
  readonly node: { readonly nodeId: number; readonly clusterId: string; readonly tree: string };
  /** Number of files checked. */
  readonly files: number;
  readonly damages: readonly Damage[];
  /** Informational findings, such as a torn write at the end of the log or files that were not checked. */
  readonly notes: readonly Damage[];
  /**
   * Descriptions of the data that earlier salvages and recoveries have lost. Each is reported until the
   * operator deletes its file, `loss.before-recovery-N`.
   */
  readonly losses: readonly string[];
}

/**
 * @throws KvError LOCKED if a node has the directory open, NOT_FOUND if it holds no node, CORRUPT if
 * node.json is damaged, UNSUPPORTED_VERSION if a later release wrote it
 */
export async function checkDirectory(
  disk: Disk,
  path: string,
  progress: (done: number, total: number) => void,
): Promise<CheckReport> {
  if (!(await disk.exists(`${path}/node.json`))) throw nodeNotFoundError(path);
  const lock = await lockDirectory(disk, path);
  try {
    await LevelMark.read(disk, `${path}/log`);
    const identity = await readIdentity(disk, path);
    if (identity === undefined) throw new KvError('NOT_FOUND', `${path} is not a Kvorum data directory`);
    const { nodeId, clusterId, tree } = identity;
    const snapshots = await filesIn(disk, `${path}/snapshots`);
    const segments = await filesIn(disk, `${path}/log`);
    const tables = tree === 'tables' ? await filesIn(disk, `${path}/tree/${TABLES_DIRECTORY}`) : [];
    const total = snapshots.length + segments.length + tables.length + 1;
    progress(0, total);
    const damages: Damage[] = [];
    const notes: Damage[] = [];
    const logStart = await checkLog(disk, path, damages, notes);
    if (damages.length > 0) {
      const problem = await logRecoveryAdvice(disk, path, identity);
      notes.push({ file: `${path}/log`, offset: undefined, problem });
    }
    await checkEpochs(disk, path, identity, damages, notes);
    let done = segments.length;
    const treePath = `${path}/tree`;
    const report =
      tree === 'tables'
        ? await verifyTree(disk, treePath, (tablesDone) => progress(done + tablesDone, total))
        : await verifyRocksDb(disk, treePath);
    checkTree(report, treePath, logStart, damages, notes);
    if (
      report.damages.some(({ keyRange }) => keyRange !== undefined) &&
      !(await hasPeers(disk, path, identity))
    ) {
      const problem = `"kvorum check --salvage ${path}" keeps all that is intact and lists the lost keys; a missing table of keys costs every older key in its range`;
      notes.push({ file: treePath, offset: undefined, problem });
    }
    const losses: string[] = [];
    for (const name of await disk.list(path)) {
      const file = `${path}/${name}`;
      if (isDamagedTreeName(name) || DAMAGED_LOG_PATTERN.test(name) || OLD_FILES_PATTERN.test(name))
        notes.push({ file, offset: undefined, problem: SET_ASIDE_NOTE });
      if (name.startsWith(`${LOST_KEYS_FILE}.before-recovery-`))
        notes.push({ file, offset: undefined, problem: 'lists the keys that a salvage has lost' });
      if (name.startsWith(`${LOSS_FILE}.before-recovery-`))
        losses.push(`${file}: ${await readLoss(disk, file)}`);
    }
    done += tables.length;
    for (const file of snapshots) {
      progress(done++, total);
      // Skip incomplete snapshot files. The node deletes them at startup.
      if (!file.endsWith('.kvsnap')) continue;
      for (const item of await verifyStateFile(disk, file)) damages.push(item);
    }
    progress(total, total);
    return { node: { nodeId, clusterId, tree }, files: total, damages, notes, losses };
  } catch (error) {
    throw await withReleaseHint(error, disk, path);
  } finally {
    await lock.release();
  }
}

async function checkEpochs(
  disk: Disk,
  path: string,
  identity: Identity,
  damages: Damage[],
  notes: Damage[],
): Promise<void> {
  const file = `${path}/epochs.json`;
  try {
    const { lost } = await EpochRecord.open(disk, path, identity);
    if (lost !== '') notes.push({ file, offset: undefined, problem: lost });
  } catch (error) {
    if (!isCorruptionError(error)) throw error;
    damages.push({ file, offset: 0, problem: messageOf(error) });
  }
}

/** Verifies the log. Returns the index before its first entry, or 0 if there is no readable log. */
async function checkLog(disk: Disk, path: string, damages: Damage[], notes: Damage[]): Promise<number> {
  const lost =
    (await detectMissingLog(disk, path)) ??
    ((await disk.exists(`${path}/log`)) ? undefined : 'the log is missing');
  if (lost !== undefined) {
    damages.push({ file: `${path}/log`, offset: undefined, problem: lost });
    return 0;
  }
  let start = 0;
  const findings = await verifyLog(disk, `${path}/log`, (startIndex) => {
    start = startIndex;
  });
  for (const { severity, file, offset, problem } of findings) {
    if (severity === 'damage') damages.push({ file, offset, problem });
    else
      notes.push({
        file,
        offset,
        problem: `${problem}: a torn write, which the next start truncates`,
      });
  }
  return start;
}

interface TreeReport {
  readonly applied: AppliedState | undefined;
  readonly damages: readonly Damage[];
  readonly notes: readonly Damage[];
}

function checkTree(
  report: TreeReport,
  path: string,
  logStart: number,
  damages: Damage[],
  notes: Damage[],
): void {
  for (const item of report.damages) damages.push(item);
  for (const item of report.notes) notes.push(item);
  const manifest = `${path}/${MANIFEST_NAME}`;
  const appliedIndex = report.applied?.index ?? 0;
  if (report.applied?.index === 0 && logStart > 0) {
    const problem = 'the LSM tree was emptied to make space for a snapshot, which the next start fetches';
    notes.push({ file: path, offset: undefined, problem });
  } else if (
    appliedIndex < logStart &&
    !report.damages.some(({ file }) => file === manifest || file === path)
  ) {
    const problem = `the LSM tree is missing or belongs to another node: it holds entries up to ${appliedIndex} only, and the log begins after entry ${logStart}`;
    damages.push({ file: path, offset: undefined, problem });
  }
  if (report.applied === undefined) return;
  try {
    decodeNodeState(report.applied.state);
  } catch (error) {
    damages.push({ file: manifest, offset: 0, problem: stateErrorMessage(error) });
  }
}

/** @throws KvError UNSUPPORTED_VERSION */
function stateErrorMessage(error: unknown): string {
  if (error instanceof KvError && error.code === 'UNSUPPORTED_VERSION') throw error;
  return messageOf(error);
}

async function verifyStateFile(disk: Disk, file: string): Promise<Damage[]> {
  const damages: Damage[] = [...(await verifySnapshot(disk, file))];
  if (damages.length > 0) return damages;
  const reader = await openSnapshot(disk, file);
  try {
    decodeNodeState(reader.applied.state);
  } catch (error) {
    damages.push({ file, offset: 0, problem: stateErrorMessage(error) });
  } finally {
    await reader.close();
  }
  return damages;
}

async function filesIn(disk: Disk, directory: string): Promise<string[]> {
  try {
    return (await disk.list(directory)).map((name) => `${directory}/${name}`);
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND') return [];
    throw error;
  }
}
