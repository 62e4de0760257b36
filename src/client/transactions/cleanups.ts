/**
 * Drops needless deletes from a transaction that would otherwise exceed the limits of one command.
 *
 * A "cleanup" is a delete of a key that seldom exists (`isCleanup`). For example, when a queue erases a job,
 * it also deletes three keys that few jobs have, because that is cheaper than reading them first. In a
 * transaction over many jobs, these deletes alone can exceed `maxTxnOperations`. Only then does the commit
 * read those keys, and drop the deletes that it can do without.
 *
 * Invariant: a cleanup is dropped only if a linearizable read has found that its key is missing or has an
 * expiry. The commit does not compare that key, so mark a delete as a cleanup only if skipping it loses no
 * data.
 */
import type { Operation } from '../../kv/model/command.ts';
import type { StoreLimits } from '../requests/operations.ts';
import type { Snapshot } from './snapshot.ts';
import { isCleanup, type Write } from './write_buffer.ts';

const READS_AT_ONCE = 256;

/**
 * Whether the writes may exceed the limits of one command. Keys and values may fill only half of its bytes,
 * because the comparisons and the encoding need room too.
 */
export function mayNotFit(writes: readonly Operation[], limits: StoreLimits): boolean {
  let bytes = 0;
  for (const write of writes)
    if (write.type !== 'txn') bytes += write.key.length + (write.type === 'put' ? write.value.length : 0);
  return writes.length > limits.maxTxnOperations || bytes > limits.maxCommandBytes / 2;
}

/**
 * Returns a transaction's writes without the "cleanups" that it can do without. A cleanup is a delete, made
 * just in case, of a key that seldom exists. This reads those keys, and drops the deletes of the missing
 * ones. If the transaction still has too many operations, it also drops the deletes of keys that will expire
 * anyway.
 */
export async function withNeededCleanups(
  snapshot: Snapshot,
  writes: readonly Write[],
  { maxTxnOperations }: StoreLimits,
): Promise<Write[]> {
  const cleanups = writes.filter(isCleanup);
  const [missing, expiring] = [new Set<Write>(), new Set<Write>()];
  const read = async (cleanup: Write): Promise<void> => {
    const record = await snapshot.latest(cleanup.key);
    if (record === undefined) missing.add(cleanup);
    else if (record.expiresAtMs !== 0) expiring.add(cleanup);
  };
  while (cleanups.length > 0) await Promise.all(cleanups.splice(0, READS_AT_ONCE).map(read));
  const needed = writes.filter((write) => !missing.has(write));
  return needed.length > maxTxnOperations ? needed.filter((write) => !expiring.has(write)) : needed;
}
