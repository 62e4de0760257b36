/** Tests the option `ttlMs` of a collection's `update`. */
import * as assert from 'uvu/assert';
import { open } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { keysIn } from './collection_lab.ts';

const MINUTE_MS = 60_000;
const indexes = { email: { unique: true }, city: {} };
const USER = { email: 'a', city: 'Oslo' };

for (const where of ['alone', 'in a transaction'])
  for (const [before, ttlMs] of [
    ['missing'],
    ['lasting'],
    ['shorter', MINUTE_MS],
    ['longer', 60 * MINUTE_MS],
  ] as const)
    test(`expires a ${before} record with its entries when update has ttlMs ${where}`, async () => {
      await using store = await open({ memory: true });
      const users = collection<typeof USER>(store, 'users', { indexes });
      if (before !== 'missing') await users.put(1, USER, { ttlMs });
      const options = { ttlMs: 10 * MINUTE_MS };
      if (where === 'alone') await users.update(1, () => USER, options);
      else await store.transaction((tx) => users.in(tx).update(1, () => USER, options));
      await store.advanceTime(5 * MINUTE_MS);
      await users.update(1, (user) => user && { ...user, city: 'Rome' });
      await store.advanceTime(4 * MINUTE_MS);
      assert.equal(await keysIn(store, 'index'), ['city,Rome,1', 'email,a']);
      await store.advanceTime(2 * MINUTE_MS);
      assert.equal([await users.get(1), await keysIn(store, 'index')], [undefined, []]);
    });

test('refuses an update when ttlMs is 0', async () => {
  await using store = await open({ memory: true });
  await rejects(
    collection(store, 'users').update(1, () => USER, { ttlMs: 0 }),
    'INVALID_ARGUMENT',
  );
});

test.run();
