/** Tests that a write far beyond `limits.maxCommandBytes` is refused before its values are copied. */
import * as assert from 'uvu/assert';
import { connect, open, type Store, startServer } from '../../src/index.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const VALUE = Buffer.alloc(2 ** 20);
/** The default limit holds this many values, without their keys. */
const FITTING = 16;

let taken = 0;
const PUTS = Array.from({ length: 100 }, (_, at) => ({
  type: 'put' as const,
  key: `k${at}`,
  get value() {
    taken = Math.max(taken, at + 1);
    return VALUE;
  },
}));

const CALLS: Record<string, (store: Store) => Promise<unknown>> = {
  batch: (store) => store.batch(PUTS),
  txn: (store) => store.txn({ then: PUTS }),
  'nested txn': (store) => store.txn({ then: PUTS.map((put) => ({ type: 'txn', then: [], else: [put] })) }),
  comparisons: (store) =>
    store.txn({
      compare: PUTS.map((put) => ({
        key: put.key,
        get value() {
          return put.value;
        },
      })),
      then: [],
    }),
  'puts of a transaction': (store) =>
    store.transaction((tx) => {
      for (const { key, value } of PUTS) tx.put(key, value);
    }),
  'batch of a transaction': (store) => store.transaction((tx) => tx.batch(PUTS)),
};

test('stops at the first value beyond the limit, in every kind of write and store', async () => {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  await using server = await startServer({ path: temporaryDirectory(), config });
  await server.whenLed();
  await using embedded = await open({ memory: true });
  await using client = await connect({ endpoints: [server.clientAddress] });
  for (const store of [embedded, client, server.store])
    for (const [name, call] of Object.entries(CALLS)) {
      taken = 0;
      await rejects(call(store), 'REQUEST_TOO_LARGE');
      assert.ok(taken <= FITTING + 1, `${name} took ${taken} values`);
    }
});

test('does not count the values that a transaction has overwritten or deleted', async () => {
  await using store = await open({ memory: true });
  await store.transaction((tx) => {
    for (const { key } of PUTS) {
      tx.put('same', VALUE);
      tx.put(key, VALUE);
      if (key < 'k5') tx.delete(key);
      else tx.deleteRange({ prefix: 'k' });
    }
  });
  assert.is(await store.count(), 1);
});

test.run();
