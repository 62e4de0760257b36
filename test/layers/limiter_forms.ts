/** Shows which form a store's calls of `rateLimit` take. Both functions leave no key behind. */
import { internalsOf } from '../../src/client/internals.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { CALLS_BEFORE_ASKING } from '../../src/layers/bounded_increments.ts';
import { rateLimit } from '../../src/layers/limiter.ts';

const RULE = { limit: 1e9, windowMs: 60_000 };

/** Makes enough calls for the store to ask for the feature level. */
export async function askForLevel(store: Store, calls = CALLS_BEFORE_ASKING + 1): Promise<void> {
  await Promise.all(Array.from({ length: calls }, () => rateLimit(store, 'form', RULE)));
  await store.delete(['limiter', 'form', RULE.windowMs]);
}

/** Whether a call is a single write, and no transaction. */
export async function sendsIncrement(store: Store): Promise<boolean> {
  const { core } = internalsOf(store);
  const { onWrite } = core;
  const sent: string[] = [];
  core.onWrite = ({ type }) => void sent.push(type);
  await rateLimit(store, 'form', RULE);
  core.onWrite = onWrite;
  await store.delete(['limiter', 'form', RULE.windowMs]);
  return sent.join() === 'write';
}
