/** A reclaim cannot be undone, so it takes no unclear value for a request to drop the history. */
import * as assert from 'uvu/assert';
import { open, stringCodec } from '../../../src/index.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

test('refuses a reclaim when keepHistory is empty but not false', async () => {
  await using store = await open({ memory: true, codec: stringCodec });
  const { revision } = await store.put('key', 'old');
  await store.put('key', 'new');
  for (const keepHistory of [null, '', Number.NaN])
    await rejects(store.maintenance.reclaim({ keepHistory } as object), 'INVALID_ARGUMENT');
  assert.is(await store.get('key', { revision }), 'old');
});

test.run();
