/**
 * Layout of the ordered keyspace that user keys share with the store's internal indexes, and equality,
 * hashing and range tests for keys. foundation/record.ts defines their order.
 *
 * A stored key is a one-byte keyspace prefix followed by the key. Clients can access only the user keyspace.
 * Keys on the wire and in commands already include the prefix, so they are stored exactly as sent.
 *
 *     0x00  system keys: 0x00 't' expiresAtMs:u64be storedKey -> (empty)   expiry index
 *                        0x00 'l' lease:u64be storedKey -> (empty)         lease index
 *     0x01  user keys
 */
import { bufferAfter } from '../../foundation/encoding/byte_views.ts';
import { compareKeys } from '../../foundation/record.ts';

export const SPACE_SYSTEM = 0;
export const SPACE_USER = 1;

/** Exclusive upper bound of the user keyspace. */
export const USER_SPACE_END: Uint8Array = Uint8Array.of(SPACE_USER + 1);
export const USER_SPACE_START: Uint8Array = Uint8Array.of(SPACE_USER);

/** Converts a user key to a stored key by adding the keyspace prefix. */
export function storedKey(key: Uint8Array): Uint8Array {
  const stored = new Uint8Array(key.length + 1);
  stored[0] = SPACE_USER;
  stored.set(key, 1);
  return stored;
}

/** Returns a view of a stored key without its keyspace prefix. */
export function userKey(stored: Uint8Array): Buffer {
  return bufferAfter(stored, 1);
}

/**
 * Returns the exclusive upper bound of all keys with this prefix, by incrementing the last byte that is not
 * 0xff. Returns undefined if there is no such byte.
 */
export function prefixEnd(prefix: Uint8Array): Uint8Array | undefined {
  for (let last = prefix.length - 1; last >= 0; last--) {
    if (prefix[last] === 0xff) continue;
    const end = Uint8Array.from(prefix.subarray(0, last + 1));
    end[last] = (end[last] as number) + 1;
    return end;
  }
  return undefined;
}

export function equalKeys(a: Uint8Array, b: Uint8Array): boolean {
  const length = a.length;
  if (length !== b.length) return false;
  // Compare from the end, because an application's keys tend to share a prefix.
  for (let at = length - 1; at >= 0; at--) if (a[at] !== b[at]) return false;
  return true;
}

/** 32-bit FNV-1a hash. Callers must compare the keys to resolve collisions. */
export function hashKey(key: Uint8Array): number {
  // Signed, so that the loop stays in 32-bit integers.
  let hash = 0x811c9dc5 | 0;
  for (let at = 0; at < key.length; at++) hash = Math.imul(hash ^ (key[at] as number), 0x01000193);
  return hash;
}

/** Whether [start, end) contains `key`. Without `end`, the range is the single key `start`. */
export function rangeContains(start: Uint8Array, end: Uint8Array | undefined, key: Uint8Array): boolean {
  if (end === undefined) return equalKeys(start, key);
  return compareKeys(start, key) <= 0 && compareKeys(key, end) < 0;
}

/** Holds the cluster's feature level (node/upgrade/features.ts). */
export const LEVEL_KEY: Uint8Array = Uint8Array.of(SPACE_SYSTEM, 0x76);
