/** The stored bound of a cache, and the quota that follows from it. The web console uses this file too. */
import { fieldsOf } from '../../foundation/is_object.ts';

/** As in a quota, 0 means unlimited. Stored as JSON. */
export interface CacheBound {
  readonly maxBytes: number;
  readonly maxKeys: number;
}

/** Its ceiling is still a safe integer. */
export const MAX_BOUND = 1e15;
/** Room for the writes between two looks of the leader. */
const SPARE: CacheBound = { maxBytes: 64 * 1024 * 1024, maxKeys: 100_000 };

const isLimit = (value: unknown): value is number =>
  Number.isInteger(value) && Number(value) >= 0 && Number(value) <= MAX_BOUND;

/** Returns undefined for every value that no handle would store, so that other data makes no cache. */
export function boundOf(stored: unknown): CacheBound | undefined {
  const { maxBytes = 0, maxKeys = 0, ...others } = fieldsOf(stored);
  if (!isLimit(maxBytes) || !isLimit(maxKeys) || Object.keys(others).length > 0) return undefined;
  return maxBytes + maxKeys > 0 ? { maxBytes, maxKeys } : undefined;
}

/** Returns the limits of the quota that counts a cache's entries. Beyond them, a `set` is dropped. */
export const ceilingOf = ({ maxBytes, maxKeys }: CacheBound): CacheBound => ({
  maxBytes: maxBytes && 2 * maxBytes + SPARE.maxBytes,
  maxKeys: maxKeys && 2 * maxKeys + SPARE.maxKeys,
});

/** False for limits that only an operator can have set. */
export const mayBeCeiling = (limits: CacheBound): boolean =>
  (['maxBytes', 'maxKeys'] as const).every((name) => limits[name] === 0 || limits[name] > SPARE[name]);
