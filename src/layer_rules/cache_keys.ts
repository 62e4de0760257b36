/**
 * The keys of a cache, below `['cache', name]`, and its bound (docs/internals/formats/cache.md).
 * A key is a string here, with one character for each byte. The web console uses this file too.
 */

import { STRING_BREAK, STRING_TAG, stringParts } from '../foundation/encoding/tuple_layout.ts';
import { fieldsOf } from '../foundation/is_object.ts';

export const BOUND: string = stringParts(['bound']);
/** At this alarm (log/log_keys.ts), the leader sets the quota that counts the cache. */
export const BOUND_ALARM: string = stringParts(['bound', 'new']);
export const ENTRIES: string = stringParts(['evictable']);
export const KEYV_MARKS: string = stringParts(['marks', 'keyv']);
/** Matches the end of a cache's prefix, after that of its view, and captures the name. */
export const CACHE_NAME: RegExp = new RegExp(`${STRING_TAG}cache${STRING_BREAK}([^\\0]+)\\0$`);

/** Returns the prefix of a cache if the key is that and `ending`. */
export function cacheBefore(key: string, ending: string): string | undefined {
  const prefix = key.slice(0, -ending.length);
  return key.endsWith(ending) && CACHE_NAME.test(prefix) ? prefix : undefined;
}

/** As in a quota, 0 means unlimited. */
export type CacheBound = Readonly<Record<'maxBytes' | 'maxKeys', number>>;

/** Twice the greatest limit is still a safe integer. */
export const isLimit = (value: unknown): value is number =>
  Number.isInteger(value) && Number(value) >= 0 && Number(value) <= 1e15;

/** Returns undefined for every value that no handle would store, so that other data makes no cache. */
export function boundOf(stored: unknown): CacheBound | undefined {
  const { maxBytes = 0, maxKeys = 0, ...others } = fieldsOf(stored);
  if (!isLimit(maxBytes) || !isLimit(maxKeys) || Object.keys(others).length > 0) return undefined;
  return maxBytes + maxKeys > 0 ? { maxBytes, maxKeys } : undefined;
}
