/**
 * Deletes a range of any size, which one `deleteRange` would refuse.
 *
 * Invariant: each step starts behind the previous one, so keys that others write again cannot prolong it.
 */
import { internalsOf } from '../../client/internals.ts';
import { rangeOf, storedKeyOf } from '../../client/requests/key_range.ts';
import { decodeTuple } from '../../client/requests/tuples.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { Clearing } from '../../client/transactions/clearing.ts';
import { nameOf } from '../../client/transactions/write_buffer.ts';
import { type NameRange, namesOf } from '../../client/transactions/write_scope.ts';
import type { KeyBounds, Store, Tuple } from '../../client/types/store_types.ts';

/** This many keys of the greatest length fit into a command of the default size. */
const STEP_KEYS = 250;

type View = Store<never, unknown, Tuple>;
interface Listed {
  readonly key: Tuple;
  readonly createRevision: number;
}

/**
 * Deletes the keys that are within the bounds at the call, not atomically. Later writes do not wait for that.
 * @param filterOf Returns which of those keys to delete. It is called once, after the earlier plain writes.
 */
export async function deleteKeys(
  view: View,
  allBounds: readonly KeyBounds[] = [{}],
  filterOf = async () => (_key: Tuple) => true,
): Promise<void> {
  const { core, limits } = internalsOf(view);
  let filter: ReturnType<typeof filterOf> | undefined;
  const deleteOld = async (entries: readonly Listed[], isSweep: boolean): Promise<void> => {
    filter ??= filterOf();
    const selects = await filter;
    const isOwn = (key: Tuple): boolean => isSweep || !clearing.isSwept(nameOf(storedKeyOf(key, limits)));
    // No await may follow this check, or the delete could follow a later write of its key.
    const old = entries.filter(({ key, createRevision }) => !clearing.isNew(createRevision) && isOwn(key));
    await deleteEach(
      view,
      old.filter(({ key }) => selects(key)),
    );
  };
  const clearing: Clearing = new Clearing(rangesOf(view, allBounds), {
    async sweep(names) {
      const skipped = limits.below?.start.length ?? 1;
      const keys = names.flatMap((name) => {
        const key = decodeTuple(Buffer.from(name, 'latin1').subarray(skipped));
        return key === undefined ? [] : [key];
      });
      const found = keys.map(
        async (key) => (await view.range({ gte: key, lte: key, keysOnly: true })).entries,
      );
      await deleteOld((await Promise.all(found)).flat(), true);
    },
    async batches() {
      for (const bounds of allBounds)
        await walkKeys(view, bounds, {}, (entries, revision) => {
          clearing.beginAt(revision);
          return deleteOld(entries, false);
        });
    },
  });
  await core.order.clear(clearing, NO_OPTIONS);
}

/** Deletes the first `limit` keys. Which those are depends on all keys, so later writes wait for the end. */
export async function deleteFirstKeys(view: View, bounds: KeyBounds, walk: Walk): Promise<void> {
  const { order } = internalsOf(view).core;
  await order.run({ ranges: rangesOf(view, [bounds]) }, NO_OPTIONS, async () => {
    await order.afterPlainWrites();
    await walkKeys(view, bounds, walk, (entries) => deleteEach(view, entries));
  });
}

function rangesOf(view: View, allBounds: readonly KeyBounds[]): NameRange[] {
  return allBounds.flatMap((bounds) => rangeOf(bounds, internalsOf(view).limits) ?? []).map(namesOf);
}

const stepKeysOf = (view: View): number => Math.min(STEP_KEYS, internalsOf(view).limits.maxTxnOperations);

/** REQUIRES: the caller has the ticket. */
function deleteEach(view: View, entries: readonly Listed[]): Promise<unknown> {
  const deletes = entries.map(({ key }) => ({ type: 'delete', key }) as const);
  const steps: Promise<unknown>[] = [];
  while (deletes.length > 0)
    steps.push(view.batch(deletes.splice(0, stepKeysOf(view)), internalsOf(view).core.order.hasTicket));
  return Promise.all(steps);
}

interface Walk {
  readonly limit?: number;
  readonly reverse?: boolean;
}

async function walkKeys(
  view: View,
  bounds: KeyBounds,
  { limit = Number.POSITIVE_INFINITY, reverse = false }: Walk,
  visit: (entries: readonly Listed[], revision: number) => Promise<unknown>,
): Promise<void> {
  let rest = bounds;
  for (let left = limit; left > 0; ) {
    const step = { ...rest, reverse, keysOnly: true, limit: Math.min(left, stepKeysOf(view)) };
    const { entries, more, revision } = await view.range(step);
    await visit(entries, revision);
    left = more && entries.length > 0 ? left - entries.length : 0;
    rest = { ...rest, [reverse ? 'lt' : 'gt']: entries.at(-1)?.key };
  }
}
