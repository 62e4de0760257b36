/** Equality, hashing and range tests for keys as unsigned bytes. storage/record.ts defines their order. */
import { compareKeys } from '../../foundation/record.ts';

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
