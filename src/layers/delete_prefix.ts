/** Deletes the keys of a prefix for a tool: however many they are, and through the rules of a collection. */

import { internalsOf } from '../client/internals.ts';
import { prefixRange } from '../client/requests/key_range.ts';
import type { AnyKey, Store } from '../client/types/store_types.ts';
import { nameOf } from '../foundation/encoding/byte_views.ts';
import { below } from '../foundation/encoding/tuple_layout.ts';
import { hasCode } from '../foundation/errors.ts';
import { BatchSize } from '../foundation/pacing/batch_size.ts';
import { collectionsAround } from './collections/keys.ts';

const INITIAL_BATCH_KEYS = 10_000;

interface DeletePrefixResult {
  readonly deleted: number;
  /** The revision of the last batch. */
  readonly revision: number;
}

/**
 * The delete is atomic if no index is involved and the server accepts its size. Otherwise it runs in batches.
 */
export async function deletePrefix(store: Store, prefix: AnyKey): Promise<DeletePrefixResult> {
  const ofRecords = await deleteRecords(store, prefix);
  if (ofRecords !== undefined) return ofRecords;
  try {
    return await store.deleteRange({ prefix, raw: true });
  } catch (error) {
    if (!hasCode(error, 'REQUEST_TOO_LARGE')) throw error;
    return deleteInBatches(store, prefix);
  }
}

async function deleteInBatches(store: Store, prefix: AnyKey): Promise<DeletePrefixResult> {
  const size = new BatchSize(INITIAL_BATCH_KEYS);
  let [deleted, revision] = [0, 0];
  for (;;) {
    const keys: Uint8Array[] = [];
    for await (const { key } of store.scan({ prefix, keysOnly: true, limit: size.items })) keys.push(key);
    const [first, last] = [keys.at(0), keys.at(-1)];
    if (first === undefined) return { deleted, revision };
    try {
      const part = await store.deleteRange({ gte: first, lte: last, raw: true });
      deleted += part.deleted;
      revision = part.revision;
    } catch (error) {
      if (!size.halveFor(error, keys.length)) throw error;
    }
  }
}

/** Returns undefined, and deletes nothing, unless the prefix selects a part of a collection with indexes. */
async function deleteRecords(store: Store, prefix: AnyKey): Promise<DeletePrefixResult | undefined> {
  const { core, limits } = internalsOf(store);
  const { start, end } = prefixRange(prefix, limits);
  for (const [keys, [section]] of collectionsAround(start)) {
    if (!['record', 'index', 'indexes', 'pending'].includes(String(section))) continue;
    const [{ clear }, { CollectionContext }, { derivedKeys }, { parseRegistry }] = await Promise.all([
      import('./collections/bulk.ts'),
      import('./collections/context.ts'),
      import('./collections/loader.ts'),
      import('./collections/registered.ts'),
    ]);
    const context = new CollectionContext(core, keys);
    const registry = await context.value(keys.registry, {});
    if (registry === undefined || parseRegistry(registry) === undefined) continue;
    if (section !== 'record') throw derivedKeys(keys);
    const range = Array.isArray(prefix) ? below(nameOf(start)) : { start: nameOf(start), end: nameOf(end) };
    const result = await clear(context, range, {}, true);
    return { ...result, revision: result.revision || core.seen.highest };
  }
  return undefined;
}
