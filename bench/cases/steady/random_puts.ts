/** The keys and values of the held loads: uniformly random keys, and values that no block can compress. */
import { createHash } from 'node:crypto';

/** So many keys that a put nearly always adds one. */
export const ENDLESS_KEYS = 1e9;
const POOL_BYTES = 4 * 1024 * 1024;

const below = (count: number, random = Math.random): number => Math.floor(random() * count);

export const keyOf = (n: number): string => `key${n}`;
export const randomKey = (keys: number): string => keyOf(below(keys));

export function randomValues(valueBytes: number, random = Math.random): () => Buffer {
  const pool = createHash('shake256', { outputLength: POOL_BYTES + valueBytes })
    .update('values')
    .digest();
  return () => {
    const start = below(POOL_BYTES, random);
    return pool.subarray(start, start + valueBytes);
  };
}
