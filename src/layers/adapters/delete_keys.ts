/**
 * Deletes a range of any size, which one `deleteRange` would refuse.
 *
 * Invariant: each step starts behind the previous one, so keys that others write again cannot prolong it.
 */
import { internalsOf } from '../../client/internals.ts';
import { rangeOf } from '../../client/requests/key_range.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { namesOf } from '../../client/transactions/write_scope.ts';
import type { KeyBounds, Store, Tuple } from '../../client/types/store_types.ts';

/** This many keys of the greatest length fit into a command of the default size. */
const STEP_KEYS = 250;

interface Selection {
  readonly limit?: number;
  readonly reverse?: boolean;
  only?(key: Tuple): boolean;
}

type View = Store<never, unknown, Tuple>;

/** Runs `work` after the earlier writes within the bounds, and before the later ones. */
export async function inTurnOf(
  view: View,
  bounds: readonly KeyBounds[],
  work: () => Promise<void>,
): Promise<void> {
  const { core, limits } = internalsOf(view);
  const ranges = bounds.flatMap((one) => rangeOf(one, limits) ?? []).map(namesOf);
  await core.order.run({ ranges }, NO_OPTIONS, () => core.order.afterPlainWrites().then(work));
}

export function deleteKeys(view: View, bounds: KeyBounds = {}, selection: Selection = {}): Promise<void> {
  return inTurnOf(view, [bounds], () => deleteInSteps(view, bounds, selection));
}

/** Deletes the first `limit` keys, not atomically. REQUIRES: the caller has the turn. */
export async function deleteInSteps(
  view: View,
  bounds: KeyBounds,
  { limit = Number.POSITIVE_INFINITY, reverse = false, only = () => true }: Selection,
): Promise<void> {
  const { core, limits } = internalsOf(view);
  const stepKeys = Math.min(STEP_KEYS, limits.maxTxnOperations);
  let rest = bounds;
  for (let left = limit; left > 0; ) {
    const step = { ...rest, reverse, keysOnly: true, limit: Math.min(left, stepKeys) };
    const { entries, more } = await view.range(step);
    const last = entries.at(-1);
    if (last === undefined) return;
    const selected = entries.filter(({ key }) => only(key));
    if (selected.length > 0)
      await view.batch(
        selected.map(({ key }) => ({ type: 'delete', key })),
        core.order.inTurn,
      );
    left = more ? left - entries.length : 0;
    rest = { ...rest, [reverse ? 'lt' : 'gt']: last.key };
  }
}
