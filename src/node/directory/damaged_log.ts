/**
 * What to do about a log that is damaged, or has lost a part that was durable.
 *
 * With its log a node has lost its term, its vote and entries that it has acknowledged. In a cluster it must not take part again as if it had them: others may count on it.
 * A store of one node has promised nothing to other nodes, but nobody else has its data either.
 */
import { KvError } from '../../errors.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { decodeNodeState } from '../node_state.ts';
import { readAppliedStateBackup } from './applied_state_backup.ts';
import { appliedOf } from './damaged_tree.ts';
import type { Identity } from './identity.ts';

/** The names under which damaged logs are set aside (salvage_log.ts). */
export const LOG_ASIDE = /^log\.damaged-(\d{1,6})$/;

/** Whether other nodes are, or were, members beside this one, as far as the directory tells without its log. */
export async function hasPeers(
  disk: Disk,
  path: string,
  { configuration, nodeId }: Identity,
): Promise<boolean> {
  const configurations = [configuration];
  for (const read of [() => appliedOf(disk, `${path}/tree`), () => readAppliedStateBackup(disk, path)]) {
    try {
      const applied = await read();
      if (applied !== undefined) configurations.push(decodeNodeState(applied.state).configuration);
    } catch {
      // What is wrong with the log must be told, also where more is wrong than that.
    }
  }
  // Founded with nobody: it has joined a cluster that was there before.
  if (configuration.members.length === 0) return true;
  return configurations.some(({ members }) => members.some(({ id }) => id !== nodeId));
}

/** The way out, as the end of a sentence that says what is wrong with the log. */
export async function wayOutOfDamagedLog(disk: Disk, path: string, identity: Identity): Promise<string> {
  if (await hasPeers(disk, path, identity)) {
    return (
      'the node no longer has all that it promised to its cluster, so it does not start. Put the file back as it was, or remove the node ' +
      `(kvorum member remove ${identity.nodeId}) and let it join again with an empty directory`
    );
  }
  return (
    'nobody else has what is missing. Put the file back as it was, or restore a snapshot into a new directory (kvorum restore), or go on with what can still be read ' +
    `(kvorum check --salvage ${path})`
  );
}

/** The error with which the log was refused, with the way out. */
export async function withWayOut(
  error: KvError,
  disk: Disk,
  path: string,
  identity: Identity,
): Promise<KvError> {
  const wayOut = await wayOutOfDamagedLog(disk, path, identity);
  return new KvError(error.code, `${error.message}; ${wayOut}`, { cause: error, details: error.details });
}
