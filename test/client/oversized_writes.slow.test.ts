/** Tests that a write far beyond `limits.maxCommandBytes` is refused before its values are copied. */
import * as assert from 'uvu/assert';
import { connect, open, type Store, startServer, type Transaction } from '../../src/index.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { codeOf, codeOfSync, rejects } from '../support/outcomes.ts';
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

const TEXT = 'x'.repeat(VALUE.length - 16);
const JOBS = PUTS.map((put) => ({
  id: put.key,
  get payload() {
    return put.value && TEXT;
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
  enqueueMany: (store) => queue(store, 'jobs').enqueueMany(JOBS),
  'jobs with ids in a transaction': (store) =>
    store.transaction((tx) => {
      for (const { id, payload } of JOBS) queue(store, 'jobs').in(tx).enqueue(payload, { id });
    }),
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

test('holds no more payloads than the limit when a transaction adds jobs concurrently', async () => {
  await using store = await open({ memory: true });
  await store.transaction(async (tx) => {
    const jobs = queue(store, 'jobs').in(tx);
    const outcomes: string[] = [];
    const add = async (id: string) => outcomes.push(await codeOf(jobs.add(TEXT.slice(1_000), { id })));
    await Promise.all(JOBS.slice(0, FITTING + 4).map(({ id }) => add(id)));
    // The last job is refused without waiting for those before it.
    assert.ok(outcomes.indexOf('REQUEST_TOO_LARGE') < outcomes.lastIndexOf('fine'), outcomes.join());
    assert.is(outcomes.filter((one) => one === 'fine').length, FITTING);
  });
});

test('refuses the first addition or job beyond the limit on operations', async () => {
  await using store = await open({ memory: true, config: { limits: { maxTxnOperations: 100 } } });
  const jobs = queue(store, 'jobs');
  for (const add of [(tx, id) => tx.add(id), (tx, id) => jobs.in(tx).enqueue(1, { id })] satisfies ((
    tx: Transaction,
    id: string,
  ) => unknown)[]) {
    let accepted = 0;
    const adding = store.transaction((tx) => {
      for (; accepted < 1_000; accepted++) add(tx, `k${accepted}`);
    });
    await rejects(adding, 'TOO_MANY_OPERATIONS');
    assert.is(accepted, 100);
  }
});

test('counts a repeated counter or id once', async () => {
  await using store = await open({ memory: true, config: { limits: { maxTxnOperations: 100 } } });
  const jobs = queue(store, 'jobs');
  await store.transaction((tx) => {
    for (let at = 0; at < 200; at++) tx.add(`k${at % 100}`);
  });
  assert.is(
    (await jobs.enqueueMany(Array(200).fill({ id: 'same', payload: TEXT.slice(-100_000) }))).length,
    200,
  );
  assert.is((await jobs.length()).ready, 1);
});

test('appends no entry to a log when its counter does not fit', async () => {
  await using store = await open({ memory: true, config: { limits: { maxTxnOperations: 100 } } });
  const events = log(store, 'events', { keepMs: 60_000 });
  await store.transaction((tx) => {
    for (let at = 0; at < 99; at++) tx.add(`k${at}`);
    assert.is(
      codeOfSync(() => events.in(tx).append(1)),
      'TOO_MANY_OPERATIONS',
    );
  });
  assert.equal([await events.read(), await events.lag('reader')], [[], 0]);
});

test.run();
