/**
 * Replays the commits of a cache and of the keys around it, which no client deletes.
 * - Only the cache's entries and its alarm are deleted.
 * - A read gives nothing, or a value that is no older than the last `set` or `delete` that had succeeded.
 */
import type { Commit } from '../events/commits.ts';
import { Violations } from '../events/observations.ts';

export const PAGES = 'pages';

/** Each key has one writer, whose values ascend. */
export interface CacheRead {
  readonly key: string;
  readonly value: number | undefined;
  readonly atLeast: number;
}

export class CacheReplay {
  readonly found = new Violations('caching');
  readonly counts = { 'ended cache entries': 0, 'keys beside a cache': 0, 'cache hits': 0 };
  readonly entries = new Set<string>();
  maxKeys = Number.POSITIVE_INFINITY;

  apply({ revision, changes }: Commit): void {
    for (const { parts, value } of changes) {
      const name = JSON.stringify(parts);
      const [section, ...rest] = parts[0] === 'cache' && parts[1] === PAGES ? parts.slice(2) : [];
      if (section === 'evictable' && rest.length > 0) {
        if (value !== undefined) this.entries.add(name);
        else if (this.entries.delete(name)) this.counts['ended cache entries']++;
      } else if (section === 'bound' && rest.length > 0) continue;
      else if (value === undefined)
        this.found.add(`${name} was deleted, and is no entry of a cache`, { revision });
      else if (section === 'bound') this.maxKeys = (value as { maxKeys: number }).maxKeys;
      else this.counts['keys beside a cache']++;
    }
  }

  checkRead({ key, value, atLeast }: CacheRead): void {
    if (value === undefined) return;
    this.counts['cache hits']++;
    if (value < atLeast)
      this.found.add(`the entry ${key} has the value ${value} after the change ${atLeast}`);
  }
}
