/** The keys and values of the held loads: uniformly random keys, and values that no block can compress. */
import { randomBytes } from 'node:crypto';

/** So many keys that a put nearly always adds one. */
export const ENDLESS_KEYS = 1e9;
const POOL_BYTES = 4 * 1024 * 1024;

const below = (count: number): number => Math.floor(Math.random() * count);

export const keyOf = (n: number): string => `key${n}`;
export const randomKey = (keys: number): string => keyOf(below(keys));

export function randomValues(valueBytes: number): () => Buffer {
  const pool = randomBytes(POOL_BYTES + valueBytes);
  return () => {
    const start = below(POOL_BYTES);
    return pool.subarray(start, start + valueBytes);
  };
}
