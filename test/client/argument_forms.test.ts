/** Tests the arguments that programs compute: amounts, fractional TTLs, null positions, iterables. */
import * as assert from 'uvu/assert';
import { jsonCodec, open, type Transaction } from '../../src/index.ts';
import { KvorumSessionStore } from '../../src/layers/adapters/session.ts';
import { collection } from '../../src/layers/collections.ts';
import { rateLimit } from '../../src/layers/limiter.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const openJson = () => open({ memory: true, codec: jsonCodec(), keys: 'utf8' });
const wrong = (value: unknown): never => value as never;

test('refuses an amount that is undefined, and counts an omitted one as 1', async () => {
  await using store = await openJson();
  const calls = (amount: object, cost: object) => [
    () => store.increment('sum', amount),
    () => store.txn({ then: [{ type: 'increment', key: 'sum', ...amount }] }),
    () => store.transaction((tx) => tx.increment('sum', amount)),
    () => store.transaction((tx) => tx.add('sum', amount)),
    () => rateLimit(store, 'user', { limit: 5, windowMs: 60_000, ...cost }),
  ];
  for (const call of calls({ by: undefined }, { cost: undefined }))
    assert.match((await rejects(call, 'INVALID_ARGUMENT')).message, /^(by|cost) is undefined/);
  assert.is(await store.count(), 0);
  for (const call of calls({}, {})) await call();
  assert.is(await store.get('sum'), 4);
});

test('rounds a fractional ttlMs up in every write', async () => {
  await using store = await openJson();
  const records = collection(store, 'records');
  const writes = (life: { ttlMs: number }): (() => Promise<unknown>)[] => [
    () => store.put('k', 1, life),
    () => store.put('k', 1, { ...life, ifAbsent: true }),
    () => store.update('k', () => 1, life),
    () => store.increment('k', life),
    () => store.put('k', 1).then(() => store.touch('k', life)),
    () => store.batch([{ type: 'put', key: 'k', value: 1, ...life }]),
    () => store.txn({ then: [{ type: 'put', key: 'k', value: 1, ...life }] }),
    () => store.transaction((tx) => tx.put('k', 1, life)),
    () => store.transaction((tx) => tx.add('k', life)),
    () => records.put('k', {}, life),
    () => records.putMany([{ id: 'k', value: {} }], life),
    () => records.update('k', () => ({}), life),
  ];
  const bytes = store.withTupleKeys();
  for (const write of writes({ ttlMs: 60_000.25 })) {
    await write();
    const expiring = await bytes.count();
    await store.advanceTime(61_000);
    assert.ok((await bytes.count()) < expiring, String(write));
  }
  // Rounded down, it would mean no expiry.
  await store.put('brief', 1);
  await store.touch('brief', { ttlMs: 0.25 });
  await store.advanceTime(2);
  assert.is(await store.get('brief'), undefined);
  for (const write of writes({ ttlMs: -0.25 })) await rejects(write, 'INVALID_ARGUMENT');
});

test('rounds a fractional ttlMs up for leases, locks and sessions', async () => {
  await using store = await openJson();
  const life = { ttlMs: 60_000.25 };
  const granted = await store.leases.grant(life);
  assert.is(granted.ttlMs, 60_001);
  const lease = await store.leases.keepAlive(granted);
  await (await store.lock('a', life)).release();
  await (await store.lock('a', { ...life, lease })).release();
  lease.close();
  const sessions = new KvorumSessionStore(store, life);
  assert.not(await new Promise((resolve) => sessions.set('id', wrong({ cookie: {} }), resolve)));
});

test('starts at the beginning when a position or a cursor is null', async () => {
  await using store = await openJson();
  const [events, jobs] = [log(store, 'events', { keepMs: 60_000 }), queue(store, 'jobs')];
  await events.append('first');
  await jobs.enqueue('first', { group: 'g' });
  await jobs.enqueue('second');
  const entries = await events.read({ after: null });
  assert.is(entries[0]?.value, 'first');
  for await (const entry of events.follow({ after: null })) {
    assert.equal(entry, entries[0]);
    break;
  }
  assert.equal(await jobs.list({ state: 'ready', cursor: null }), await jobs.list({ state: 'ready' }));
  assert.is((await jobs.groups({ cursor: null })).entries.length, 1);
});

test('takes any iterable of keys, ids, operations and jobs', async () => {
  await using store = await openJson();
  const [records, jobs] = [collection(store, 'records'), queue(store, 'jobs')];
  const keys = new Set(['a', 'b']);
  await store.batch(keys.values().map((key) => ({ type: 'put', key, value: key })));
  assert.equal(await store.getMany(keys), ['a', 'b']);
  const seen = await store.transaction((tx) => {
    tx.batch(new Set([{ type: 'delete', key: 'a' }] as const));
    return tx.getMany(keys.values());
  });
  assert.equal(seen, [undefined, 'b']);
  await records.put('b', { n: 1 });
  assert.equal(await records.getMany(keys), [undefined, { n: 1 }]);
  assert.equal(await jobs.enqueueMany(keys.values().map((id) => ({ id, payload: id }))), ['a', 'b']);
  const twice = ['c', 'c'].values().map((key) => ({ type: 'delete', key }) as const);
  assert.is((await rejects(store.batch(twice), 'DUPLICATE_KEY')).details['key'], 'c');
});

test('refuses one key or a Map in place of a list of keys', async () => {
  await using store = await openJson();
  for (const reader of [store, collection(store, 'records')])
    for (const list of ['ab', '', new String('ab'), Buffer.from('ab'), new Map([['a', 'b']]), {}, null])
      await rejects(reader.getMany(wrong(list)), 'INVALID_ARGUMENT');
});

test('takes each item as it is yielded when a generator reuses its buffer', async () => {
  await using store = await open({ memory: true });
  function* reused() {
    const bytes = Buffer.alloc(1);
    for (const letter of 'ab') yield bytes.fill(letter);
  }
  await store.batch(reused().map((bytes) => ({ type: 'put', key: bytes, value: bytes })));
  assert.equal((await store.getMany(reused())).map(String), ['a', 'b']);
});

const USES_OF_ITERATOR: Record<
  string,
  (store: Awaited<ReturnType<typeof openJson>>) => (tx: never) => unknown
> = {
  batch() {
    const puts = [{ type: 'put', key: 'a', value: 1 } as const].values();
    return (tx: Transaction<unknown, unknown>) => tx.batch(puts);
  },
  putMany(store) {
    const records = [{ id: 1, value: {} }].values();
    return (tx) => collection(store, 'users').in(tx).putMany(records);
  },
  deleteMany(store) {
    const ids = [1].values();
    return (tx) => collection(store, 'users').in(tx).deleteMany(ids);
  },
};

for (const [name, prepare] of Object.entries(USES_OF_ITERATOR))
  test(`fails instead of dropping the writes of ${name} when a repeated transaction gets a used iterator`, async () => {
    await using store = await openJson();
    const write = prepare(store);
    let attempts = 0;
    const repeated = store.transaction(async (tx) => {
      await tx.get('contended');
      if (attempts++ === 0) await store.put('contended', 1);
      await write(tx as never);
    });
    assert.match((await rejects(repeated, 'INVALID_ARGUMENT')).message, 'used');
    assert.is(attempts, 2);
  });

test('stops an endless list of operations or jobs at the limit', async () => {
  await using store = await openJson();
  function* numbers() {
    for (let at = 0; ; at++) yield at;
  }
  await rejects(
    store.batch(numbers().map((at) => ({ type: 'delete', key: `k${at}` }))),
    'TOO_MANY_OPERATIONS',
  );
  const jobs = numbers().map((payload) => ({ payload }));
  await rejects(queue(store, 'jobs').enqueueMany(jobs), 'TOO_MANY_OPERATIONS');
});

test.run();
