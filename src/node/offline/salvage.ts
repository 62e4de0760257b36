/**
 * Salvages a single node's directory under its lock: first a damaged log (salvage_log.ts), then the logged
 * puts whose previous record is in a damaged block (salvage_writes.ts).
 *
 * Invariants:
 * - It runs only on explicit request, because it gives up acknowledged entries or version numbers.
 * - It never runs on a member of a multi-node cluster, which would forget its vote.
 * - After a crash at any point, repeating the call completes the salvage.
 */
import type { Config } from '../../config.ts';
import { isCorruptionError, KvError } from '../../errors.ts';
import type { Ports } from '../../ports.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { verifyTree } from '../../storage/tables/verify_tree.ts';
import { hasPeers, logRecoveryAdvice } from '../directory/damaged_log.ts';
import { type Identity, readIdentity } from '../directory/identity.ts';
import { nodeNotFoundError, withLockedDirectory } from './locked_directory.ts';
import { type SalvagedLog, salvageLog } from './salvage_log.ts';
import { salvageWrites } from './salvage_writes.ts';

export interface SalvageOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: Config;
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
 * NOT_FOUND, CORRUPT (damage that prevents the log's salvage), NO_SPACE, STORAGE_FAILED
 */
export async function salvage(options: SalvageOptions): Promise<TreeOutcome> {
  const { disk, path } = options;
  if (!(await disk.exists(`${path}/node.json`))) throw nodeNotFoundError(path);
  return withLockedDirectory(disk, path, async () => {
    const identity = await salvageableIdentity(disk, path);
    const log = await salvageLog({ ...options, config: options.config.storage });
    if (log !== undefined) options.onLogSalvaged(log);
    const tree = await salvageTree(options, identity);
    if (log === undefined && tree.state === 'sound')
      throw new KvError('INVALID_ARGUMENT', `the log of ${path} is sound: there is nothing to salvage`);
    return tree;
  });
}

async function salvageableIdentity(disk: Disk, path: string): Promise<Identity> {
  const identity = await readIdentity(disk, path);
  if (identity === undefined) throw nodeNotFoundError(path);
  if (await hasPeers(disk, path, identity)) {
    const advice = await logRecoveryAdvice(disk, path, identity);
    throw new KvError('INVALID_ARGUMENT', `${path} belongs to a member of a cluster: ${advice}`);
  }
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
