/** Tests scans, cursors, counts and the calls on many records. */
import * as assert from 'uvu/assert';
import { z } from 'zod';
import { internalsOf } from '../../../src/client/internals.ts';
import { open } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { codeOf, rejects, thrownBy } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { idsOf, useStores } from './collection_lab.ts';

const { testBoth } = useStores();

interface User {
  n: number;
  email?: string;
  text?: string;
}
const numbered = (count: number, more = {}) =>
  Array.from({ length: count }, (_, id) => ({ id, value: { n: id, ...more } }));
const usersOf = (store: Parameters<typeof collection>[0]) =>
  collection<User>(store, 'users', { indexes: { n: {}, email: { unique: true } } });
async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = [];
  for await (const item of items) list.push(item);
  return list;
}

testBoth('takes no id for a part of a shorter value', async (store) => {
  const pages = collection<{ path: string[] }>(store, 'pages', {
    indexes: { at: { by: ({ path }) => [path] } },
  });
  await pages.put('guide', { path: ['docs'] });
  await pages.put('other', { path: ['docs', 'guide'] });
  assert.equal(
    [await idsOf(pages.find('at', ['docs', 'guide'])), await pages.count('at', ['docs', 'guide'])],
    [['other'], 1],
  );
  assert.equal(await idsOf(pages.findRange('at', { prefix: ['docs'], gte: 'a' })), ['other']);
});

testBoth('scans at one revision while the records change', async (store) => {
  const users = usersOf(store);
  await users.putMany(numbered(700));
  for (const scan of [users.scan(), users.scan('n', { gte: 0 })]) {
    const seen: number[] = [];
    for await (const { value } of scan) {
      if (seen.push(value.n) === 1) await users.deleteMany([350, 699]);
    }
    assert.equal(
      seen,
      numbered(700).map(({ id }) => id),
    );
    await users.putMany(numbered(700));
  }
  assert.equal(
    (await all(users.scan('n', { lt: 600 }, { limit: 40, reverse: true }))).map(({ id }) => id).at(-1),
    560,
  );
});

test('reads few records ahead of a scan when they are large', async () => {
  await using store = await open({ memory: true });
  const users = usersOf(store);
  await users.putMany(numbered(60, { text: 'x'.repeat(1 << 20) }));
  const { channel } = internalsOf(store).core;
  const get = channel.get.bind(channel);
  let [read, used] = [0, 0];
  channel.get = (...call) => {
    read++;
    return get(...call);
  };
  for await (const _ of users.scan('n', {})) assert.ok(read - used++ <= 20, `${read} read, ${used} used`);
  assert.is(used, 60);
});

testBoth('yields a record once when a transaction moves it ahead of its own scan', async (store) => {
  const users = usersOf(store);
  await users.putMany(numbered(50));
  await store.transaction(async (tx) => {
    for await (const { id, value } of users.in(tx).scan('n', {}))
      await users.in(tx).put(id, { n: value.n + 100 });
  });
  assert.is(await users.count('n', { gte: 100, lt: 150 }), 50);
});

test('leaves expired records out of a scan', async () => {
  await using store = await open({ memory: true });
  const users = usersOf(store);
  await users.putMany(numbered(100), { ttlMs: 60_000 });
  await users.put(7, { n: 7 });
  await store.advanceTime(60_001);
  assert.equal(
    [await all(users.scan('n', {})), await all(users.scan())].flat().map(({ id }) => id),
    [7, 7],
  );
});

testBoth(
  'continues at a cursor when the bounds have moved, but not for another value or order',
  async (store) => {
    const users = usersOf(store);
    await users.putMany(numbered(10));
    const { cursor } = await users.findRange('n', { gte: 2, reverse: true, limit: 3 });
    const next = (bounds: object) => idsOf(users.findRange('n', { ...bounds, reverse: true, cursor }));
    assert.equal(
      [await next({ gte: 4 }), await next({ lt: 3 }), await next({ gte: 8 })],
      [[6, 5, 4], [2, 1, 0], []],
    );
    await rejects(users.findRange('n', { gte: 2, cursor }), 'INVALID_ARGUMENT');
    await rejects(users.find('n', 7, { reverse: true, cursor }), 'INVALID_ARGUMENT');
    await rejects(users.list({ reverse: true, cursor }), 'INVALID_ARGUMENT');
    const page = await users.list({ gt: 1, limit: 2 });
    assert.equal(await idsOf(users.list({ lte: 5, cursor: page.cursor })), [4, 5]);
  },
);

testBoth('refuses the bounds of other libraries instead of returning every record', async (store) => {
  const users = usersOf(store);
  await users.putMany(numbered(3));
  for (const word of ['lessThan', 'greater_than_or_equal', 'below', 'between', 'equals', 'notIn']) {
    await rejects(users.findRange('n', { [word]: 1 }), 'INVALID_ARGUMENT');
    await rejects(users.list({ [word]: 1 }), 'INVALID_ARGUMENT');
  }
  const { message } = await rejects(users.findRange('n', { lessThan: 1 } as never), 'INVALID_ARGUMENT');
  assert.match(message, /lessThan.*\blt\b/);
});

testBoth('clears between bounds, and refuses a bound that is undefined', async (store) => {
  const users = usersOf(store);
  await users.putMany(numbered(10));
  for (const bounds of [{ lt: undefined }, { startsWith: '' }, { anyOf: undefined }])
    await rejects(users.clear(bounds), 'INVALID_ARGUMENT');
  assert.equal(
    [await users.clear({ lt: 4 }), await users.clear({ anyOf: [] }), await users.count('n', {})],
    [{ deleted: 4 }, { deleted: 0 }, 6],
  );
});

test('counts what a find returns after a delete without the function in a full store', async () => {
  await using store = await open({ memory: true });
  const users = collection<User>(store, 'users', { indexes: { even: { by: ({ n }) => n % 2 === 0 } } });
  for (const { id, value } of numbered(6)) await users.put(id, value);
  const prefix = ['collection', 'users'];
  await store.maintenance.setQuota(prefix, { maxKeys: await store.count({ prefix }) });
  await until(
    async () =>
      (await codeOf(
        store
          .put([...prefix, 'probe'], '', { raw: true })
          .then(() => store.delete([...prefix, 'probe'], { raw: true })),
      )) === 'QUOTA_EXCEEDED',
  );
  await collection(store, 'users').delete(0);
  assert.equal([await users.count('even', true), await idsOf(users.find('even', true))], [2, [2, 4]]);
  assert.equal(await collection(store, 'users').deleteMany([2, 9]), { deleted: 1 });
});

testBoth(
  'counts what a find returns once that has met the entry of a record deleted by hand',
  async (store) => {
    const users = usersOf(store);
    for (const { id, value } of numbered(3)) await users.put(id, value);
    await store.delete(['collection', 'users', 'record', 1], { raw: true });
    assert.equal(await idsOf(users.findRange('n', {})), [0, 2]);
    await until(async () => (await users.count('n', {})) === 2);
  },
);

test('updates an expiring record in one revision at a quota, and its entries expire with it', async () => {
  await using store = await open({ memory: true });
  const users = usersOf(store);
  await users.put(1, { n: 1 }, { ttlMs: 600_000 });
  const prefix = ['collection', 'users'];
  await store.maintenance.setQuota(prefix, { maxKeys: await store.count({ prefix }) });
  await store.advanceTime(100_000);
  const before = (await users.getEntry(1))!;
  const { revision } = await store.range({ prefix, limit: 1 });
  await users.update(1, () => ({ n: 2 }));
  assert.is((await users.getEntry(1))!.revision, revision + 1);
  const [entry] = (await store.range({ prefix: [...prefix, 'index'] })).entries;
  assert.ok(entry!.expiresAtMs! >= before.expiresAtMs! && entry!.expiresAtMs! < before.expiresAtMs! + 50_000);
});

testBoth('writes, reads and deletes many records in batches of its own', async (store) => {
  const users = usersOf(store);
  async function* source() {
    yield* numbered(2_100);
    yield { id: 5, value: { n: -5 } };
  }
  assert.equal(await users.putMany(source()), { written: 2_101 });
  assert.equal(await users.getMany([5, 'none', 2_099]), [{ n: -5 }, undefined, { n: 2_099 }]);
  const tagged = collection(store, 'tagged', { indexes: { tags: {} } });
  await tagged.putMany(numbered(30, { tags: Array.from({ length: 500 }, (_, at) => at) }));
  assert.is(await tagged.count('tags', 499), 30);
  assert.equal(await users.deleteMany(new Set([...numbered(1_500).map(({ id }) => id), 'none'])), {
    deleted: 1_500,
  });
  assert.equal([await users.count('n', {}), (await users.check()).found], [600, 0]);
});

testBoth('has written exactly the records before the one that fails', async (store) => {
  const schema = z.object({ n: z.int(), email: z.string().optional() });
  const users = collection(store, 'users', { schema, indexes: { email: { unique: true } } });
  const failures = [
    ['SCHEMA_VIOLATION', { id: 'bad', value: { n: 0.5 } }],
    ['UNIQUE_VIOLATION', { id: 'bad', value: { n: 0, email: 'taken' } }],
    ['CONDITION_FAILED', { id: 'first', value: { n: 0 } }],
    ['INVALID_ARGUMENT', { id: 'bad', value: { n: 0 }, ttlMs: 5 }],
    ['INVALID_ARGUMENT', { id: null as never, value: { n: 0 } }],
  ] as const;
  for (const [code, record] of failures) {
    await users.clear();
    await users.put('first', { n: 0, email: 'taken' });
    const { details } = await rejects(
      users.putMany(numbered(400).toSpliced(237, 0, record as never), { ifAbsent: true }),
      code,
    );
    assert.equal([details['done'], await users.count()], [237, 238], code);
    if (code !== 'INVALID_ARGUMENT') assert.is(details['id'], record.id);
  }
  function* broken() {
    yield* numbered(3);
    throw new Error('no more rows');
  }
  await users.clear();
  assert.match(
    String(await thrownBy(users.putMany(broken()))),
    'no more rows (putMany has stopped after 3 records)',
  );
  assert.is(
    (await rejects(users.deleteMany([0, 1, null as never, 2]), 'INVALID_ARGUMENT')).details['done'],
    2,
  );
  assert.equal(await idsOf(users.list()), [2]);
  for (const wrong of ['abc', undefined, { id: 1 }])
    await rejects(users.deleteMany(wrong as never), 'INVALID_ARGUMENT');
});

testBoth('commits the calls on many records with their transaction', async (store) => {
  const users = usersOf(store);
  const work = (fails: boolean) =>
    store.transaction(async (tx) => {
      await users.in(tx).putMany(numbered(300));
      assert.equal(await users.in(tx).deleteMany([1, 1, 2]), { deleted: 2 });
      assert.equal(await users.in(tx).getMany([1, 3]), [undefined, { n: 3 }]);
      if (fails) throw new Error('undone');
    });
  assert.equal([String(await thrownBy(work(true))), await users.count()], ['Error: undone', 0]);
  await work(false);
  assert.is(await users.count('n', {}), 298);
});

testBoth('fails in its second attempt when a transaction writes without in(tx)', async (store) => {
  const users = usersOf(store);
  await users.put(1, { n: 0 });
  let runs = 0;
  const work = (forgets: number) =>
    store.transaction(async (tx) => {
      await users.in(tx).get(1);
      if (runs++ < forgets) await users.update(1, (user) => ({ n: user!.n + 1 }));
      await users.in(tx).put(2, { n: 0 });
    });
  assert.match((await rejects(work(1_000), 'CONFLICT')).message, '.in(tx)');
  assert.is(runs, 2);
  runs = 0;
  await work(1);
  // Others' writes are ordinary conflicts, however many there are.
  await Promise.all(Array.from({ length: 30 }, () => users.update(2, async (user) => ({ n: user!.n + 1 }))));
  assert.equal(await users.get(2), { n: 30 });
});

testBoth('takes a record once when a selection covers several of its entries', async (store) => {
  const indexes = { tagged: { fields: ['customer', 'tags'] }, tags: {} } as const;
  const orders = collection<{ customer: string; tags: string[] }>(store, 'orders', { indexes });
  const tags = [['gift', 'express', 'paid'], ['paid'], []];
  await orders.putMany(
    numbered(300).map(({ id }) => ({ id, value: { customer: 'ann', tags: tags[id % 3]! } })),
  );
  for (const reverse of [false, true]) {
    const ids = (await all(orders.scan('tagged', 'ann', { reverse }))).map(({ id }) => id);
    assert.equal([ids.length, new Set(ids).size], [300, 300]);
  }
  const counts = [
    orders.count('tagged', 'ann'),
    orders.count('tagged', ['ann', 'paid']),
    orders.count('tags', { gte: 'a' }),
    orders.count('tags', 'gift'),
  ];
  assert.equal(await Promise.all(counts), [300, 200, 200, 100]);
});

test.run();
