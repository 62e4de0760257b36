/** Tests that the store's own writes refuse the keys of a collection, unless they are `raw`. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createStorage } from 'unstorage';
import * as assert from 'uvu/assert';
import { encodeTuple, open, type RawOption, type Store } from '../../../src/index.ts';
import { kvorumDriver } from '../../../src/layers/adapters/unstorage.ts';
import { collection } from '../../../src/layers/collections.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

type Key = Parameters<Store['delete']>[0];

const USERS = ['collection', 'users'];
const RECORD = [...USERS, 'record', 'ann'];
const WRITES: Record<string, (store: Store, key: Key, raw: RawOption) => Promise<unknown>> = {
  put: (store, key, raw) => store.put(key, '1', raw),
  'put with a condition': async (store, key, raw) =>
    store.put(key, '1', { ifRevision: (await store.getEntry(key))!.modRevision, ...raw }),
  delete: (store, key, raw) => store.delete(key, raw),
  deleteRange: (store, key, raw) => store.deleteRange({ gte: key, lte: key, ...raw }),
  touch: (store, key, raw) => store.touch(key, { ttlMs: 90_000, ...raw }),
  increment: (store, key, raw) => store.increment(key, raw),
  update: (store, key, raw) => store.update(key, () => '1', raw),
  batch: (store, key, raw) => store.batch([{ type: 'delete', key }], raw),
  txn: (store, key, raw) => store.txn({ then: [{ type: 'put', key, value: '1' }] }, raw),
  'nested txn': (store, key, raw) =>
    store.txn(
      {
        then: [{ type: 'txn', compare: [{ key, exists: false }], then: [], else: [{ type: 'delete', key }] }],
      },
      raw,
    ),
  'tx.put': (store, key, raw) => store.transaction((tx) => tx.put(key, '1', raw)),
  'tx.delete': (store, key, raw) => store.transaction((tx) => tx.delete(key, raw)),
  'tx.deleteRange': (store, key, raw) => store.transaction((tx) => tx.deleteRange({ key, ...raw })),
  'tx.batch': (store, key, raw) => store.transaction((tx) => tx.batch([{ type: 'delete', key }], raw)),
  'tx.touch': (store, key, raw) => store.transaction((tx) => tx.touch(key, { ttlMs: 90_000, ...raw })),
  'tx.increment': (store, key, raw) => store.transaction((tx) => tx.increment(key, raw)),
  'tx.update': (store, key, raw) => store.transaction((tx) => tx.update(key, () => '1', raw)),
};
/** The view that holds the collection, and the view and key that reach its record. */
const WAYS: ((store: Store) => readonly [Store, Store, Key])[] = [
  (store) => [store, store, RECORD],
  (store) => [store, store, encodeTuple(RECORD)],
  (store) => [store, store, Buffer.from(encodeTuple(RECORD)).toString()],
  (store) => [store, store.withPrefix([...USERS, 'record']), ['ann']],
  (store) => [store.withPrefix('app/'), store.withPrefix('app/'), RECORD],
  (store) => [store.withPrefix(['tenant', 7]), store, ['tenant', 7, ...RECORD]],
];

for (const [name, write] of Object.entries(WRITES))
  test(`refuses ${name} of a record's key in any form, unless it is raw`, async () => {
    await using store = await open({ memory: true });
    for (const way of WAYS) {
      const [home, view, key] = way(store);
      await collection(home, 'users').put('ann', 5);
      const before = await view.getEntry(key);
      const { message } = await rejects(write(view, key, {}), 'INVALID_ARGUMENT');
      assert.match(message, /collection "users".*raw: true/);
      assert.equal(await view.getEntry(key), before);
      await write(view, key, { raw: true });
      assert.not.equal(await view.getEntry(key), before);
    }
  });

test("refuses a reader thread's writes of a record's key, unless they are raw", async () => {
  const path = mkdtempSync(join(tmpdir(), 'kvorum-plain-writes-'));
  using _ = { [Symbol.dispose]: () => rmSync(path, { recursive: true }) };
  await using store = await open({ path, readers: 1 });
  const users = collection(store, 'users');
  await users.put('ann', 5);
  const program = (options: string): URL => {
    const text = `export default async (reader) => {
      const codes = [];
      for (const [call, ...value] of [['put', '1'], ['putSync', '2'], ['deleteSync']])
        await (async () => reader[call](${JSON.stringify(RECORD)}, ...value, ${options}))()
          .catch((error) => codes.push(error.code));
      return codes;
    }`;
    return new URL(`data:text/javascript,${encodeURIComponent(text)}`);
  };
  assert.equal(await store.readers[0]!.run(program('{}')), Array(3).fill('INVALID_ARGUMENT'));
  assert.is(await users.get('ann'), 5);
  assert.equal(await store.readers[0]!.run(program('{ raw: true }')), []);
  assert.is(await users.get('ann'), undefined);
});

test('deletes a range only when it covers no collection in part', async () => {
  await using store = await open({ memory: true });
  const users = collection(store, 'users', { indexes: { city: {} } });
  await users.put('ann', { city: 'Oslo' });
  for (const part of [
    { prefix: [...USERS, 'record'] },
    { prefix: [...USERS, 'index'] },
    { gte: RECORD },
    { lt: RECORD },
  ])
    await rejects(store.deleteRange(part), 'INVALID_ARGUMENT');
  await rejects(store.withPrefix([...USERS, 'record']).deleteRange({ prefix: '' }), 'INVALID_ARGUMENT');
  for (const prefix of ['', ['collection'], USERS, encodeTuple(USERS)]) {
    await users.put('ann', { city: 'Oslo' });
    assert.is((await store.deleteRange({ prefix })).deleted, 3);
  }
});

test('writes the keys that only resemble those of a collection', async () => {
  await using store = await open({ memory: true });
  for (const key of [
    'collection/users/record/1',
    USERS,
    ['collection', 7, 'record', 1],
    ['user', 1, ...USERS, 'item'],
  ])
    await store.put(key, '1');
  await rejects(store.put([...USERS, 'item'], '1'), 'INVALID_ARGUMENT');
  const storage = createStorage({ driver: kvorumDriver(store) });
  for (const remove of [() => storage.removeItem('collection:posts:index'), () => storage.clear()]) {
    await storage.setItem('collection:posts:index', 1);
    assert.is(await store.count(), 5);
    await remove();
    assert.is(await store.count(), 4);
  }
});

test.run();
