/**
 * Builds the recovery advice for a Raft log that is corrupt or has lost durable data.
 *
 * Losing the log loses the node's term, vote and acknowledged entries. A cluster member must not resume as if
 * it had them, because its peers may rely on them. A single node has no such obligations, but also no replica
 * of its data.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { decodeNodeState } from '../node_state.ts';
import { readAppliedStateBackup } from './applied_state_backup.ts';
import { readTreeAppliedState } from './damaged_tree.ts';
import type { Identity } from './identity.ts';

/** Matches the names that salvage gives to corrupt log directories (salvage_log.ts). */
export const DAMAGED_LOG_PATTERN = /^log\.damaged-(\d{1,6})$/;

/** Whether this node has or had peers, judging by the files other than its log. */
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
      // Ignore further damage, so that it does not mask the log error.
    }
  }
  // An empty initial configuration means that the node joined an existing cluster.
  if (configuration.members.length === 0) return true;
  return configurations.some(({ members }) => members.some(({ id }) => id !== nodeId));
}

export function memberAdvice({ nodeId }: Identity): string {
  return (
    'the node no longer has all that it promised to its cluster, so it does not start. Put the file back as it was, or remove the node ' +
    `(kvorum member remove ${nodeId}) and let it join again with an empty directory. If no other member is left, use kvorum recover`
  );
}

/** Returns recovery advice to append to a log corruption message. */
export async function logRecoveryAdvice(disk: Disk, path: string, identity: Identity): Promise<string> {
  if (await hasPeers(disk, path, identity)) return memberAdvice(identity);
  return (
    'nobody else has what is missing. Put the file back as it was, or restore a snapshot into a new directory (kvorum restore), or go on with what can still be read ' +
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
