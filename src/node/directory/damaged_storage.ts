/**
 * Decides what a node does at startup when its LSM tree or its log is damaged.
 *
 * A damaged tree cannot be opened, or ends before the log starts. If other voters have the data, the node
 * still starts. It renames a tree that fails to open to `tree.damaged-N`, deleting nothing, and opens an
 * empty one. It does not read, apply, flush or serve data until a peer's snapshot is installed (repair.ts).
 * It keeps voting and appending entries. That is safe because, unlike a wiped node, it still has its log,
 * term, vote and membership.
 *
 * The membership comes from an applied state at or after the start of the log: the old tree's manifest, the
 * backup (applied_state_backup.ts) or a file in `snapshots/`. A log that was never truncated is simply
 * replayed in full.
 *
 * A damaged log prevents startup, and this file only builds the advice for the operator. Losing the log loses
 * the node's term, vote and acknowledged entries. A cluster member must not resume as if it had them, because
 * its peers may rely on them. A single node has no such obligations, but also no peer with a copy of its
 * data.
 *
 * Invariants:
 * - Nothing is modified unless the node can then start.
 * - After a crash at any point, the next start makes the same decision.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import type { AppliedState } from '../../foundation/record.ts';
import { decodeConfiguration } from '../../raft/configuration.ts';
import { type Configuration, ENTRY_CONFIGURATION } from '../../raft/types.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { bytesOfFilesIn } from '../../storage/disk/file_sizes.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { readNewestSnapshotState } from '../../storage/snapshot/snapshot_files.ts';
import { readManifest } from '../../storage/tables/format/manifest.ts';
import { decodeNodeState, type NodeState } from '../node_state.ts';
import { readAppliedStateBackup } from './applied_state_backup.ts';
import type { Identity } from './identity.ts';

const DAMAGED_TREE_PATTERN = /^tree\.damaged-(\d{1,6})$/;
const PAGE_BYTES = 4 * 1024 * 1024;

/** Whether a directory entry is a damaged tree that was set aside. */
export function isDamagedTreeName(name: string): boolean {
  return DAMAGED_TREE_PATTERN.test(name);
}

export interface TreeRecoveryContext {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly identity: Identity;
  readonly log: SegmentedLog;
}

/**
 * The applied state from which a node starts. If the node's tree is damaged, this state comes from a file
 * that survived, such as `applied.state`. The node then runs with an empty tree until a peer's snapshot
 * repairs it.
 */
export interface KnownState {
  readonly index: number;
  /** 0 if `index` is 0. */
  readonly term: number;
  /** Undefined if `index` is 0. */
  readonly state: NodeState | undefined;
}

/**
 * Returns the applied state from which a node with a damaged tree can start, and then rebuild its data.
 * Returns undefined if no usable state has survived, or if there is no other voter to repair from.
 */
export async function findRecoveryState(context: TreeRecoveryContext): Promise<KnownState | undefined> {
  const known = await findAppliedState(context);
  if (known === undefined) return undefined;
  const { voters, votersOutgoing } = latestConfiguration(context, known);
  return new Set([...voters, ...votersOutgoing]).size > 1 ? known : undefined;
}

/** Renames the tree directory to `tree.damaged-N` and returns the new path. */
export async function setTreeAside({ disk, path }: TreeRecoveryContext): Promise<string> {
  const number = Math.max(0, ...(await damagedTreeNumbers(disk, path))) + 1;
  const name = `${path}/tree.damaged-${number}`;
  await disk.rename(`${path}/tree`, name);
  await disk.syncDirectory(path);
  return name;
}

/** Returns a copy of the tree's open error that also says where the tree was moved. */
export function withTreeSetAside(error: KvError, newPath: string): KvError {
  return new KvError(error.code, `${error.message}; the LSM tree was moved to ${newPath}`, {
    cause: error,
    details: { ...error.details, setAside: newPath },
  });
}

/**
 * Finds an applied state from which the log continues without a gap. Looks in the manifests of the current
 * tree and of damaged trees, in `applied.state`, and in `snapshots/`. Returns undefined if none is recent
 * enough.
 */
export async function findAppliedState(context: TreeRecoveryContext): Promise<KnownState | undefined> {
  const { disk, path, log } = context;
  const from = log.firstIndex() - 1;
  if (from === 0) return { index: 0, term: 0, state: undefined };
  const numbers = (await damagedTreeNumbers(disk, path)).sort((a, b) => b - a);
  for (const directory of ['tree', ...numbers.map((number) => `tree.damaged-${number}`)]) {
    const applied = await readTreeAppliedState(disk, `${path}/${directory}`);
    if (applied !== undefined && applied.index >= from) return decodeKnownState(applied);
  }
  const backup = await readAppliedStateBackup(disk, path);
  if (backup !== undefined && backup.index >= from) return decodeKnownState(backup);
  const snapshot = await readNewestSnapshotState(disk, `${path}/snapshots`);
  // Do not use a snapshot file whose index lies beyond the end of the log. The node may have received that
  // snapshot but never installed it.
  if (snapshot === undefined || snapshot.index < from || snapshot.index > log.lastIndex()) return undefined;
  return decodeKnownState(snapshot);
}

function decodeKnownState({ index, term, state }: AppliedState): KnownState {
  return { index, term, state: decodeNodeState(state) };
}

/** Returns the applied state from a tree's manifest, or undefined if the manifest is missing or corrupt. */
async function readTreeAppliedState(disk: Disk, path: string): Promise<AppliedState | undefined> {
  try {
    return (await readManifest(disk, path))?.applied;
  } catch (error) {
    if (isCorruptionError(error)) return undefined;
    throw error;
  }
}

/** Returns the latest configuration in the log, whether or not it is committed. */
function latestConfiguration(
  { log, identity }: TreeRecoveryContext,
  { index, state }: KnownState,
): Configuration {
  let configuration = state?.configuration ?? identity.configuration;
  for (let from = index + 1; from <= log.lastIndex();) {
    const entries = log.entries(from, log.lastIndex() + 1, PAGE_BYTES);
    for (const { kind, data } of entries)
      if (kind === ENTRY_CONFIGURATION) configuration = decodeConfiguration(data);
    from += entries.length;
  }
  return configuration;
}

/** Lists the directories `tree.damaged-N`, oldest first, each with the size of its tables. */
export async function damagedTrees(disk: Disk, path: string): Promise<{ path: string; sizeBytes: number }[]> {
  const trees = [];
  for (const number of (await damagedTreeNumbers(disk, path)).sort((a, b) => a - b)) {
    const tree = `${path}/tree.damaged-${number}`;
    trees.push({ path: tree, sizeBytes: await bytesOfFilesIn(disk, `${tree}/tables`) });
  }
  return trees;
}

async function damagedTreeNumbers(disk: Disk, path: string): Promise<number[]> {
  try {
    return (await disk.list(path)).flatMap((name) => {
      const match = DAMAGED_TREE_PATTERN.exec(name);
      return match === null ? [] : [Number(match[1])];
    });
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND') return [];
    throw error;
  }
}

/** Matches the names that salvage gives to corrupt log directories (offline/salvage.ts). */
export const DAMAGED_LOG_PATTERN = /^log\.damaged-(\d{1,6})$/;

/**
 * Whether this node has ever had peers, judging by node.json, the tree's manifest and `applied.state`. It
 * does not read the log, because the log may be damaged.
 */
export async function hasPeers(
  disk: Disk,
  path: string,
  { configuration, nodeId }: Identity,
): Promise<boolean> {
  const configurations = [configuration];
  for (const read of [
    () => readTreeAppliedState(disk, `${path}/tree`),
    () => readAppliedStateBackup(disk, path),
  ]) {
    try {
      const applied = await read();
      if (applied !== undefined) configurations.push(decodeNodeState(applied.state).configuration);
    } catch {
      // Skip a manifest or `applied.state` that cannot be read. The caller is usually reporting other damage,
      // such as a corrupt log, and an error from here would hide that report.
    }
  }
  // An empty initial configuration means that the node joined an existing cluster.
  if (configuration.members.length === 0) return true;
  return configurations.some(({ members }) => members.some(({ id }) => id !== nodeId));
}

export function memberAdvice({ nodeId }: Identity): string {
  return (
    'the node has lost data that it acknowledged to its cluster and cannot start. Restore the original file, or remove the node ' +
    `(server.removeMember(${nodeId}), or kvorum member remove ${nodeId}) and let it join again with an empty directory. If no other member is left, use kvorum recover`
  );
}

/** Returns recovery advice to append to a log corruption message. */
export async function logRecoveryAdvice(disk: Disk, path: string, identity: Identity): Promise<string> {
  if (await hasPeers(disk, path, identity)) return memberAdvice(identity);
  return (
    'no other node has the missing data. Restore the original file, restore a snapshot into a new directory (kvorum restore), or salvage the readable data ' +
    `(kvorum check --salvage ${path})`
  );
}

/** Returns a copy of a log error with recovery advice appended. */
export async function withRecoveryAdvice(
  error: KvError,
  disk: Disk,
  path: string,
  identity: Identity,
): Promise<KvError> {
  const advice = await logRecoveryAdvice(disk, path, identity);
  return new KvError(error.code, `${error.message}; ${advice}`, { cause: error, details: error.details });
}
