/**
 * Keeps the deletes of keys that seldom exist (`isCleanup`) from pushing a transaction over its limits.
 *
 * Invariant: a cleanup is left out only if a linearizable read has found that its key is missing or expires.
 * The commit does not compare that key, so no data may be lost if it stays.
 */
import type { DeleteOp, Operation } from '../../kv/model/command.ts';
import type { StoreCore } from '../store_core.ts';
import { KeyRequest } from '../store_reads.ts';
import type { ChannelOptions } from '../types/channel.ts';
import { LATEST } from './snapshot.ts';
import { isCleanup } from './write_buffer.ts';

const READS_AT_ONCE = 256;
/** A client does not know the largest request of every store. Beside this many bytes, the reads are cheap. */
const MANY_BYTES = 1024 * 1024;

const flattened = (operations: readonly Operation[]): Operation[] =>
  operations.flatMap((one) => (one.type === 'txn' ? [one, ...flattened(one.success)] : [one]));

const without = (operations: readonly Operation[], dropped: ReadonlySet<Operation>): Operation[] =>
  operations
    .filter((one) => !dropped.has(one))
    .map((one) => (one.type === 'txn' ? { ...one, success: without(one.success, dropped) } : one));

/** @param room How many operations fit, including nested ones. */
export function mayNotFit(operations: readonly Operation[], room: number): boolean {
  const all = flattened(operations);
  let bytes = 0;
  for (const one of all) if (one.type === 'put') bytes += one.key.length + one.value.length;
  return all.length > room || bytes > MANY_BYTES;
}

/** Drops the cleanups of missing keys, and those of expiring keys if the rest would exceed `room`. */
export async function withNeededCleanups(
  core: StoreCore,
  operations: readonly Operation[],
  room: number,
  options: ChannelOptions,
): Promise<Operation[]> {
  const all = flattened(operations);
  const cleanups = all.filter(isCleanup);
  const [missing, expiring] = [new Set<Operation>(), new Set<Operation>()];
  const read = async (cleanup: DeleteOp): Promise<void> => {
    const { record } = await core.channel.get(new KeyRequest(cleanup.key, LATEST), options);
    if (record === undefined) missing.add(cleanup);
    else if (record.expiresAtMs !== 0) expiring.add(cleanup);
  };
  while (cleanups.length > 0) await Promise.all(cleanups.splice(0, READS_AT_ONCE).map(read));
  const needed = without(operations, missing);
  return all.length - missing.size > room ? without(needed, expiring) : needed;
}
