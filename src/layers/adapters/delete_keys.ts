/**
 * Deletes a range of any size, which one `deleteRange` would refuse.
 *
 * Invariant: each step starts behind the previous one, so keys that others write again cannot prolong it.
 */
import { internalsOf } from '../../client/internals.ts';
import { rangeOf } from '../../client/requests/key_range.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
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
 * @param filterOf Returns which of those keys to delete. It is called once, after the earlier writes.
 */
export async function deleteKeys(
  view: View,
  bounds: KeyBounds = {},
  filterOf = async () => (_key: Tuple) => true,
): Promise<void> {
  await internalsOf(view).core.order.clear(rangesOf(view, bounds), NO_OPTIONS, async () => {
    const selects = await filterOf();
    let upTo = Number.POSITIVE_INFINITY;
    await walkKeys(view, bounds, {}, (entries, revision) => {
      upTo = Math.min(upTo, revision);
      const old = entries.filter(({ key, createRevision }) => createRevision <= upTo && selects(key));
      return deleteEach(view, old);
    });
  });
}

/** Deletes the first `limit` keys. Which those are depends on all keys, so later writes wait for the end. */
export async function deleteFirstKeys(view: View, bounds: KeyBounds, walk: Walk): Promise<void> {
  const { order } = internalsOf(view).core;
  await order.run({ ranges: rangesOf(view, bounds) }, NO_OPTIONS, async () => {
    await order.afterPlainWrites();
    await walkKeys(view, bounds, walk, (entries) => deleteEach(view, entries));
  });
}

const rangesOf = (view: View, bounds: KeyBounds): NameRange[] =>
  [rangeOf(bounds, internalsOf(view).limits) ?? []].flat().map(namesOf);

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
  for (let left = limit; left > 0;) {
    const step = { ...rest, reverse, keysOnly: true, limit: Math.min(left, stepKeysOf(view)) };
    const { entries, more, revision } = await view.range(step);
    await visit(entries, revision);
    left = more && entries.length > 0 ? left - entries.length : 0;
    rest = { ...rest, [reverse ? 'lt' : 'gt']: entries.at(-1)?.key };
  }
}
