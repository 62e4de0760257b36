/**
 * Deletes a range of any size, which one `deleteRange` would refuse.
 *
 * Invariant: each step starts behind the previous one, so keys that others write again cannot prolong it.
 */
import { internalsOf } from '../../client/internals.ts';
import type { KeyBounds, Store, Tuple } from '../../client/types/store_types.ts';

/** This many keys of the greatest length fit into a command of the default size. */
const STEP_KEYS = 250;

interface Selection {
  readonly limit?: number;
  readonly reverse?: boolean;
  only?(key: Tuple): boolean;
}

/** Deletes the first `limit` keys in steps, so it is not atomic. */
export async function deleteKeys(
  view: Store<never, unknown, Tuple>,
  bounds: KeyBounds = {},
  { limit = Number.POSITIVE_INFINITY, reverse = false, only = () => true }: Selection = {},
): Promise<void> {
  const stepKeys = Math.min(STEP_KEYS, internalsOf(view).limits.maxTxnOperations);
  let rest = bounds;
  for (let left = limit; left > 0; ) {
    const step = { ...rest, reverse, keysOnly: true, limit: Math.min(left, stepKeys) };
    const { entries, more } = await view.range(step);
    const last = entries.at(-1);
    if (last === undefined) return;
    const selected = entries.filter(({ key }) => only(key));
    if (selected.length > 0) await view.batch(selected.map(({ key }) => ({ type: 'delete', key })));
    left = more ? left - entries.length : 0;
    rest = { ...rest, [reverse ? 'lt' : 'gt']: last.key };
  }
}
