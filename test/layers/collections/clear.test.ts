/** Tests that `clear` empties a collection in one write if that fits, and otherwise in batches. */
import * as assert from 'uvu/assert';
import { open } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { test } from '../../support/suite.ts';
import { keysIn } from './collection_lab.ts';

for (const [maxDeleteRangeKeys, isOneWrite] of [
  [1_500, true],
  [1_499, false],
] as const)
  test(`clears 500 records with two indexes in ${isOneWrite ? 'one write' : 'batches'}`, async () => {
    await using store = await open({ memory: true, config: { limits: { maxDeleteRangeKeys } } });
    const indexes = { email: { unique: true }, city: {} };
    const users = collection<{ email: string; city: string }>(store, 'users', { indexes });
    const others = collection<number>(store, 'users2');
    await others.put(1, 1);
    await users.putMany(
      Array.from({ length: 500 }, (_, id) => ({ id, value: { email: `e${id}`, city: 'Oslo' } })),
    );
    const revisionNow = async (): Promise<number> => (await store.range({ limit: 1 })).revision;
    const before = await revisionNow();
    assert.equal(await users.clear(), { deleted: 500 });
    assert.is((await revisionNow()) === before + 1, isOneWrite);
    assert.equal(await keysIn(store), ['indexes']);
    assert.is(await others.get(1), 1);
    await users.put(7, { email: 'e1', city: 'Rome' });
    assert.is((await users.findOne('email', 'e1'))?.id, 7);
  });

test.run();
