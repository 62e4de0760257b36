/**
 * Keeps the deletes of keys that seldom exist (`isCleanup`) from pushing a transaction over its limits.
 *
 * Invariant: a cleanup is left out only if a linearizable read has found that its key is missing or expires.
 * The commit does not compare that key, so a delete may be a cleanup only if skipping it loses no data.
 */
import type { Operation } from '../../kv/model/command.ts';
import type { StoreLimits } from '../requests/operations.ts';
import type { Snapshot } from './snapshot.ts';
import { isCleanup, type Write } from './write_buffer.ts';

const READS_AT_ONCE = 256;

/** Leaves half of the largest request for comparisons and the encoding. */
export function mayNotFit(writes: readonly Operation[], limits: StoreLimits): boolean {
  let bytes = 0;
  for (const write of writes)
    if (write.type !== 'txn') bytes += write.key.length + (write.type === 'put' ? write.value.length : 0);
  return writes.length > limits.maxTxnOperations || bytes > limits.maxCommandBytes / 2;
}

/** Drops the cleanups of missing keys, and those of expiring keys if too many operations would remain. */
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
