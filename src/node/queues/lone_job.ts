/**
 * Recognizes the transaction of a plain `enqueue` before it is logged. A worker that waits can then claim the
 * job in the same log entry, which saves one of the two syncs before it begins.
 *
 * Invariant: the claim compares the job's key with the revision that it expects, so a wrong guess only fails.
 */
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import type { Command } from '../../kv/model/command.ts';
import { equalKeys } from '../../kv/model/keyspace.ts';
import { IMPLIED_KEY_BYTES, isImplied, type QueueKeys } from '../../layer_rules/queue/job_keys.ts';
import { type Entry, recordIn } from './queue_store.ts';

/** The ready key of a job, as it will be once the next command is applied. */
export interface ComingJob extends Entry {
  readonly payload: Uint8Array;
}

/** Returns the name of the queue for which the command may be a plain `enqueue`, or else undefined. */
export function queueNameOf(command: Command): string | undefined {
  const key = putsOf(command)?.[1].key;
  if (key === undefined || key.length <= IMPLIED_KEY_BYTES) return undefined;
  return nameOf(key).slice(0, -IMPLIED_KEY_BYTES);
}

/** REQUIRES: `queueNameOf` has returned the queue of `keys`. */
export function comingJobOf(command: Command, keys: QueueKeys, revision: number): ComingJob | undefined {
  const [payload, ready] = putsOf(command)!;
  const parts = keys.partsOf(ready.key);
  if (!isImplied(parts) || !equalKeys(payload.key, keys.key(['value', parts[2]!]))) return undefined;
  const value = recordIn(parts, ready.value);
  return {
    parts,
    value,
    modRevision: revision,
    createRevision: revision,
    payload: Buffer.from(payload.value),
  };
}

function putsOf(command: Command) {
  const txn = command.type === 'asUser' ? command.command : command;
  if (txn.type !== 'txn' || txn.compares.length > 0 || txn.success.length !== 2) return undefined;
  const [first, second] = txn.success;
  return first?.type === 'put' && second?.type === 'put' && !first.ignoreValue
    ? ([first, second] as const)
    : undefined;
}
