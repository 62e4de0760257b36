/** Recognizes the keys `NAME/LEASE` of locks and elections (recipes/lock_queue.ts) among other records. */
import { KvError } from '../../foundation/errors.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { keyText } from './key_range.ts';

export const SLASH = 0x2f;
export const OWN_PREFIX = 'give locks a prefix of their own, such as "locks/"';

/** Returns whether the key is an entry of any queue. */
export function isContenderKey(key: Uint8Array, lease = 0n): boolean {
  const slash = lease === 0n ? -1 : key.lastIndexOf(SLASH);
  return slash >= 0 && namesLease(key.subarray(slash + 1), lease);
}

export function namesLease(suffix: Uint8Array, lease: bigint): boolean {
  if (lease === 0n) return false;
  const name = Buffer.from(suffix).toString('latin1').toLowerCase().replace(/^0+/, '');
  return [lease, BigInt.asUintN(64, lease)].some((id) => name === id.toString(16) || name === id.toString());
}

/** Adds the cause to the error of a record that cannot be decoded, if it is an entry of a queue. */
export function withLockName(error: unknown, { key, lease }: StoredRecord): unknown {
  if (!(error instanceof KvError && isContenderKey(key, lease))) return error;
  const name = keyText(key.subarray(0, key.lastIndexOf(SLASH)));
  const message = `${error.message}; this key belongs to the lock or election ${name}: ${OWN_PREFIX}`;
  return new KvError(error.code, message, { cause: error, details: error.details });
}
