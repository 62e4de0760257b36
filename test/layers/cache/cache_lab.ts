/** What the tests of caches share. */
import type { AnyStore } from '../../../src/client/internals.ts';
import type { Cache } from '../../../src/layers/cache.ts';
import { until } from '../../support/waiting.ts';

export const entriesOf = (name: string): string[] => ['cache', name, 'evictable'];

/** Sets the keys `k{from}` to `k{to - 1}`, each at a revision of its own. */
export async function fill(
  target: Cache<unknown>,
  from: number,
  to: number,
  value: unknown = 1,
): Promise<void> {
  await Promise.all(Array.from({ length: to - from }, (_, i) => target.set(`k${from + i}`, value)));
}

export const untilKeys = (store: AnyStore, name: string, keys: number): Promise<unknown> =>
  until(async () => (await store.count(entriesOf(name))) === keys, `${keys} entries in ${name}`);

export const untilCounted = (store: AnyStore, quotas = 1): Promise<unknown> =>
  until(
    async () => (await store.maintenance.quotas()).filter(({ counted }) => counted).length === quotas,
    `${quotas} counted quotas`,
  );
