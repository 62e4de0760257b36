/** Increments by compare-and-set: when they are used, and a batch that conflicts with another client. */
import * as assert from 'uvu/assert';
import { type CounterStore, Counters } from '../../src/client/increment.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { open } from '../../src/index.ts';
import { increment } from '../kv/commands.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

test('does not apply a rejected increment when its batch is retried', async () => {
  const store = await open({ memory: true });
  try {
    let transactions = 0;
    const counters = new Counters({ wallMs: () => 0, monotonicMs: () => 0 });
    const contended: CounterStore = {
      getEntry: (key) => store.getEntry(key),
      async txn(request) {
        if (++transactions === 2) await store.put('n', '0');
        return store.txn(request);
      },
    };
    const steps = [Number.MAX_SAFE_INTEGER, 100, -1];
    const outcomes = await Promise.allSettled(
      steps.map((by) => counters.compareAndSet(contended, increment('n', by))),
    );
    assert.equal(
      outcomes.map(({ status }) => status),
      ['fulfilled', 'rejected', 'fulfilled'],
    );
    assert.is(Buffer.from((await store.get('n'))!).toString(), '-1');
  } finally {
    await store.close();
  }
});

test('increment falls back to compare-and-set only when unsupported, and retries natively later', async () => {
  let nowMs = 1;
  const counters = new Counters({ wallMs: () => nowMs, monotonicMs: () => nowMs });
  const attempt = async (error?: KvError) =>
    counters.increment(
      increment('n', 1),
      async () => (error === undefined ? 1 : Promise.reject(error)),
      async () => 2,
    );
  assert.is(await codeOf(attempt(new KvError('UNSUPPORTED', '', { maybeApplied: true }))), 'UNSUPPORTED');
  assert.is(await codeOf(attempt(new KvError('NO_LEADER', ''))), 'NO_LEADER');
  assert.equal([await attempt(), await attempt(new KvError('UNSUPPORTED', '')), await attempt()], [1, 2, 2]);
  nowMs += 10_000;
  assert.is(await attempt(), 1);
});

test.run();
