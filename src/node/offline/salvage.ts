/**
 * Salvages a single node's directory under its lock.
 *
 * - A damaged log that has lost no entry is rewritten (salvage_log.ts).
 * - If entries are lost, the store begins a new history with a raised revision (recover.ts), because clients
 *   and backups may have seen them.
 * - Logged puts whose previous record is in a damaged block are applied (salvage_writes.ts).
 *
 * Invariants:
 * - It runs only on explicit request, because it gives up acknowledged entries or version numbers.
 * - It never runs on a member of a multi-node cluster, which would forget its vote.
 * - After a crash at any point, repeating the call completes the salvage.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { verifyTree } from '../../storage/tables/verify_tree.ts';
import { hasPeers, memberAdvice } from '../directory/damaged_log.ts';
import { type Identity, readIdentity } from '../directory/identity.ts';
import { nodeNotFoundError, withLockedDirectory } from './locked_directory.ts';
import type { OfflineConfig } from './offline_store.ts';
import { DEFAULT_BUMP_REVISION } from './raised_revision.ts';
import { buildRecoveredFiles, isRecoveryBuilt, swapInRecoveredFiles } from './recover.ts';
import { isSalvagedLogBuilt, lastIndexOf, type SalvagedLog, salvageLog } from './salvage_log.ts';
import { salvageWrites } from './salvage_writes.ts';
import { findLogDamage, inspectSurvivor } from './survivor.ts';

export interface SalvageOptions {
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
export type TreeOutcome =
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
      throw new KvError('INVALID_ARGUMENT', `the log of ${path} is sound: there is nothing to salvage`);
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
    throw new KvError('UNSUPPORTED', `a log beside a tree of the kind "${identity.tree}" cannot be salvaged`);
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
