/** Finds the names of the queues or logs of a store. Neither is registered: each exists through its keys. */
import { decodeTuple, encodeTuple } from '../client/requests/tuples.ts';
import type { Store } from '../client/types/store_types.ts';
import { bytesBelow } from '../foundation/encoding/tuple_layout.ts';
import { earlierKey, keyAfter, laterKey } from '../foundation/record.ts';
import type { Range } from '../layer_rules/queue/job_keys.ts';

const afterAll = (...parts: string[]): Uint8Array => bytesBelow(encodeTuple(parts)).end;

/** Unlike a range, this scan is not charged to the quotas of the prefixes that it might reach. */
async function firstKeyIn(store: Store, gte: Uint8Array, lt: Uint8Array) {
  for await (const entry of store.scan({ gte, lt, limit: 1, keysOnly: true })) return entry;
  return undefined;
}

/**
 * Skips from name to name, so the number of jobs or entries does not matter. A cursor is a key.
 * @param within Sorted ranges of keys to search. An empty end is beyond all keys.
 */
export async function layerNames(
  layer: 'queue' | 'log',
  store: Store,
  limit: number,
  cursor = '',
  within: readonly Range[] = [{ start: Buffer.of(), end: Buffer.of() }],
): Promise<{ names: string[]; cursor?: string }> {
  const names: string[] = [];
  const afterLayer = afterAll(layer);
  let [from, steps] = [laterKey(afterAll(layer, ''), Buffer.from(cursor, 'base64url')), 0];
  for (const { start, end } of within) {
    const lt = end.length > 0 ? earlierKey(end, afterLayer) : afterLayer;
    from = laterKey(from, start);
    while (Buffer.compare(from, lt) < 0) {
      const entry = await firstKeyIn(store, from, lt);
      if (entry === undefined) break;
      if (steps++ === limit) return { names, cursor: Buffer.from(from).toString('base64url') };
      const name = decodeTuple(entry.key)?.[1];
      if (typeof name === 'string') names.push(name);
      from = typeof name === 'string' ? afterAll(layer, name) : keyAfter(entry.key);
    }
  }
  return { names };
}
