/**
 * Recognizes the keys of caches in a scan: a valid bound, its alarm, its entries and Keyv's marks. Other
 * keys, however alike, are never evicted, so an export must keep them.
 */
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { below } from '../../foundation/encoding/tuple_layout.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import {
  BOUND,
  BOUND_ALARM,
  boundOf,
  cacheBefore,
  ENTRIES,
  KEYV_MARKS,
} from '../../layer_rules/cache_keys.ts';

export class CacheFilter {
  /** The caches that the scan is in. One may lie in a view below another's prefix. */
  readonly #caches: string[] = [];

  /** REQUIRES: the keys come in ascending order, in which a bound precedes its entries. */
  isOfCache({ key, value }: Pick<StoredRecord, 'key' | 'value'>): boolean {
    const caches = this.#caches;
    if (caches.length === 0 && key[key.length - 1] !== 0) return false;
    const name = nameOf(key);
    while (caches.length > 0 && !name.startsWith(caches.at(-1)!)) caches.pop();
    const cache = cacheBefore(name, BOUND);
    if (cache !== undefined && boundOf(tryParseJson(value))) return caches.push(cache) > 0;
    const holds = ({ start, end }: ReturnType<typeof below>): boolean => start <= name && name < end;
    return caches.some(
      (at) => holds(below(at + ENTRIES)) || holds(below(at + KEYV_MARKS)) || name === at + BOUND_ALARM,
    );
  }
}
