/**
 * Keeps the deletes of keys that seldom exist (`isCleanup`) from pushing a transaction over its limits.
 *
 * Invariant: a cleanup is left out only if a linearizable read has found that its key is missing or expires.
 * The commit does not compare that key, so no data may be lost if it stays.
 */
import type { Operation } from '../../kv/model/command.ts';
import type { StoreCore } from '../store_core.ts';
import { KeyRequest } from '../store_reads.ts';
import type { ChannelOptions } from '../types/channel.ts';
import { LATEST } from './snapshot.ts';
import { isCleanup, type Write } from './write_buffer.ts';

const READS_AT_ONCE = 256;
/** Half of the largest request by default. The rest is for comparisons, cleanups and the encoding. */
const MANY_BYTES = 8 * 1024 * 1024;

/** @param room How many operations fit. */
export function mayNotFit(writes: readonly Operation[], room: number): boolean {
  let bytes = 0;
  for (const write of writes) if (write.type === 'put') bytes += write.key.length + write.value.length;
  return writes.length > room || bytes > MANY_BYTES;
}

/** Drops the cleanups of missing keys, and those of expiring keys if the rest would exceed `room`. */
export async function withNeededCleanups(
  core: StoreCore,
  writes: readonly Write[],
  room: number,
  options: ChannelOptions,
): Promise<Write[]> {
  const cleanups = writes.filter(isCleanup);
  const [missing, expiring] = [new Set<Write>(), new Set<Write>()];
  const read = async (cleanup: Write): Promise<void> => {
    const { record } = await core.channel.get(new KeyRequest(cleanup.key, LATEST), options);
    if (record === undefined) missing.add(cleanup);
    else if (record.expiresAtMs !== 0) expiring.add(cleanup);
  };
  while (cleanups.length > 0) await Promise.all(cleanups.splice(0, READS_AT_ONCE).map(read));
  const needed = writes.filter((write) => !missing.has(write));
  return needed.length > room ? needed.filter((write) => !expiring.has(write)) : needed;
}
