/**
 * A new data directory from a snapshot: the store of a cluster that is gone, or a copy of one that goes on, under a new cluster id.
 *
 * Everything is built in `PATH.restoring`, which gets its name when it is whole. Members are those given; sessions and alarms end; users, leases and quotas stay (a lease that has run out
 * meanwhile ends when the cluster starts).
 *
 * Invariants (known failure 26): the revision never goes down for a client that saw more of the old store than the snapshot holds: it is raised by `bumpRevision`, and everything below is
 * compacted, so that whoever watches or reads from an old revision is told. Founders that restore one snapshot with the same members and numbers begin alike, and as one cluster.
 */
import { createHash } from 'node:crypto';
import type { Config } from '../../config.ts';
import { KvError } from '../../errors.ts';
import type { Ports } from '../../ports.ts';
import type { Member } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { makeDurableDirectory } from '../../storage/disk/durable_directory.ts';
import type { SnapshotReader } from '../../storage/snapshot/snapshot_reader.ts';
import { openPortable } from '../../storage/snapshot/trailer.ts';
import { foundRestored } from '../directory/founding.ts';
import { openStorage } from '../directory/node_storage.ts';
import { asStorageError } from '../directory/storage_error.ts';
import { decodeNodeState, encodeNodeState } from '../node_state.ts';
import type { Begun } from './offline_store.ts';
import { withRaisedRevision } from './raised_revision.ts';

export interface NewDirectoryOptions {
  readonly disk: Disk;
  readonly ports: Ports;
  readonly config: Config;
  /** The data directory: missing, or empty. */
  readonly path: string;
  /** Which of the members this node is. */
  readonly nodeId: number;
  readonly members: readonly Member[];
  readonly bumpRevision: number;
}

export interface RestoreOptions extends NewDirectoryOptions {
  /** The snapshot, with or without a trailer (storage/snapshot/trailer.ts). */
  readonly file: string;
}

export interface Restored {
  readonly clusterId: string;
  /** The store's revision, which is the compacted one as well. */
  readonly revision: number;
  readonly records: number;
}

/** @throws KvError INVALID_ARGUMENT (the directory is not empty, a number makes no sense), CORRUPT, NOT_FOUND, NO_SPACE, STORAGE_FAILED */
export async function restoreDirectory(options: RestoreOptions): Promise<Restored> {
  const { disk, file } = options;
  return makeDirectory(options, async (building) => {
    if (!(await disk.exists(file))) throw new KvError('NOT_FOUND', `there is no file ${file}`);
    const reader = await openPortable(disk, file);
    try {
      return await build(options, building, reader);
    } finally {
      await reader.close();
    }
  });
}

/** Lets `build` fill a directory, which gets its name when that has ended well. */
export async function makeDirectory<T>(
  { disk, path }: Pick<NewDirectoryOptions, 'disk' | 'path'>,
  build: (building: string) => Promise<T>,
): Promise<T> {
  const building = `${path}.restoring`;
  try {
    if ((await disk.exists(path)) && (await disk.list(path)).length > 0)
      throw new KvError('INVALID_ARGUMENT', `${path} is not empty: a restore makes a new directory`);
    try {
      await disk.removeTree(building);
      const built = await build(building);
      await disk.removeTree(path);
      await disk.rename(building, path);
      await disk.syncDirectory(parentOf(path));
      return built;
    } catch (error) {
      await disk.removeTree(building);
      throw error;
    }
  } catch (error) {
    throw asStorageError(error);
  }
}

async function build(options: RestoreOptions, path: string, reader: SnapshotReader): Promise<Restored> {
  const { disk, ports, config, nodeId, members, bumpRevision } = options;
  const { index, term, state } = reader.applied;
  const kv = withRaisedRevision(decodeNodeState(state).kv, bumpRevision);
  const seed = seedOf(options, { index, term, revision: kv.revision });
  const identity = foundRestored(nodeId, members, config.storage.tree, seed);
  const { configuration, clusterId } = identity;
  await makeDurableDirectory(disk, path);
  const storage = await openStorage({ disk, path, config, ports, create: async () => identity });
  try {
    const applied = { index, term, state: encodeNodeState({ configuration, kv }) };
    await storage.engine.install(applied, reader.records());
    await storage.log.reset(index, term);
    // Nobody may take part in a term from before.
    await storage.log.append({ term, vote: 0, commit: index }, [], true);
  } finally {
    await storage.close();
  }
  return { clusterId, revision: kv.revision, records: reader.recordCount };
}

/** What a new cluster's id is made of. Founders must agree on it without a word; a cluster of one has nobody to agree with. */
export function seedOf(
  { members, ports }: Pick<NewDirectoryOptions, 'members' | 'ports'>,
  { index, term, revision }: Begun,
): Uint8Array {
  if (members.length === 1) return ports.random.bytes(8);
  return createHash('sha256')
    .update(JSON.stringify([members, index, term, revision]))
    .digest();
}

function parentOf(path: string): string {
  const end = path.lastIndexOf('/');
  return end < 0 ? '.' : end === 0 ? '/' : path.slice(0, end);
}
