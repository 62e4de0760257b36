/** Sends the key commands through a collection's rules, which are loaded only for a key of one. */

import { internalsOf } from '../../client/internals.ts';
import { storedKeyOf } from '../../client/requests/key_range.ts';
import { checkValue } from '../../client/requests/operations.ts';
import type { AnyKey, Store, Value } from '../../client/types/store_types.ts';
import { collectionKeyOf } from '../../layers/collections/keys.ts';
import type { Item } from '../../layers/collections/loader.ts';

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

/** For the commands that cannot keep a collection's indexes, and so refuse its keys. */
export const RAW_OPTION = ['--raw', 'allow keys of a collection, and bypass its indexes'] as const;
