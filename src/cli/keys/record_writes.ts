/** Sends the key commands through a collection's rules, which are loaded only for a key of one. */

import { internalsOf } from '../../client/internals.ts';
import { keyText, prefixRange, storedKeyOf } from '../../client/requests/key_range.ts';
import { checkValue } from '../../client/requests/operations.ts';
import type { AnyKey, Store, Value } from '../../client/types/store_types.ts';
import { collectionKeyOf, collectionsAround } from '../../layers/collections/keys.ts';
import type { Item } from '../../layers/collections/loader.ts';
import { note } from '../terminal/output.ts';

/**
 * Returns undefined, and writes nothing, if the key belongs to no collection. Without a value, deletes it.
 */
export async function writeRecord(
  store: Store,
  given: AnyKey,
  value: Value | undefined,
  life: Pick<Item, 'ttlMs' | 'keepsTtl' | 'lease'> = {},
): Promise<{ readonly revision: number; readonly deleted: boolean } | undefined> {
  const { core, limits } = internalsOf(store);
  const key = storedKeyOf(given, limits);
  const place = collectionKeyOf(key);
  if (place === undefined) return undefined;
  if (value !== undefined) checkValue(value, limits.maxValueBytes);
  const { writeOne } = await import('../../layers/collections/loader.ts');
  const { revision, old } = await writeOne(core, {
    place,
    key,
    value: value === undefined ? value : Buffer.from(value),
    ...life,
  });
  return { revision, deleted: old !== undefined };
}

/** For the commands that write keys exactly as they are told. */
export function warnOfBypass(store: Store, keys: readonly AnyKey[]): void {
  for (const given of keys) {
    const { start } = prefixRange(given, internalsOf(store).limits);
    const [around] = [...collectionsAround(start)].filter(([, parts]) => parts.length > 0);
    if (around === undefined) continue;
    note(
      `warning: ${keyText(start)} belongs to a collection, and this command bypasses its indexes; put and del keep them, and "kvorum collection check --repair" mends them`,
    );
    return;
  }
}
