/** Batched increments whose transaction conflicts with another client. */
import * as assert from 'uvu/assert';
import { type CounterStore, Counters } from '../../src/client/increment.ts';
import { open } from '../../src/index.ts';
import { test } from '../suite.ts';

test('a rejected increment is not applied when its batch is retried', async () => {
  const store = await open({ memory: true });
  try {
    let transactions = 0;
    const counters = new Counters();
    const contended: CounterStore = {
      getEntry: (key) => store.getEntry(key),
      async txn(request) {
        if (++transactions === 2) await store.put('n', '0');
        return store.txn(request);
      },
    };
    const steps = [Number.MAX_SAFE_INTEGER, 100, -1];
    const outcomes = await Promise.allSettled(steps.map((by) => counters.add(contended, 'n', by, undefined)));
    assert.equal(
      outcomes.map(({ status }) => status),
      ['fulfilled', 'rejected', 'fulfilled'],
    );
    assert.is(Buffer.from((await store.get('n'))!).toString(), '-1');
  } finally {
    await store.close();
  }
});

test.run();
