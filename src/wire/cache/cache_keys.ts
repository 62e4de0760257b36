/**
 * The keys of a cache, below `['cache', name]` (docs/internals/formats/cache.md).
 *
 *     ['bound']                     CacheBound (cache_bound.ts)
 *     ['bound', 'new']              an alarm (log/log_keys.ts), at which the leader sets the cache's quota
 *     ['evictable', user, ...key]   an entry; `user` is 'own', or the name of an adapter
 *
 * A key is a string here, with one character for each byte. The web console uses this file too.
 */
import { STRING_BREAK, STRING_TAG, stringParts } from '../../foundation/tuple_layout.ts';

export const BOUND: string = stringParts(['bound']);
export const BOUND_ALARM: string = stringParts(['bound', 'new']);
export const ENTRIES: string = stringParts(['evictable']);

const CACHE = new RegExp(`${STRING_TAG}cache${STRING_BREAK}([^\\0]+)\\0$`);

/** Returns the prefix of a cache, which begins with that of its view, if the key is that and `ending`. */
export function cacheBefore(key: string, ending: string): string | undefined {
  if (!key.endsWith(ending)) return undefined;
  const prefix = key.slice(0, -ending.length);
  return CACHE.test(prefix) ? prefix : undefined;
}

/** Splits what `cacheBefore` returns into the view's prefix and the cache's name. */
export function viewAndName(cache: string): [view: string, name: string] {
  const { index, 1: name } = CACHE.exec(cache)!;
  return [cache.slice(0, index), name!];
}
