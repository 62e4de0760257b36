/** Tests what the outside suites leave out of the adapters for Level and Keyv, and unstorage's driver. */
import { Keyv } from 'keyv-5';
import { createStorage } from 'unstorage';
import * as assert from 'uvu/assert';
import { jsonCodec, open, type Store } from '../../../src/index.ts';
import { KvorumRateLimitStore } from '../../../src/layers/adapters/express_rate_limit.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';
import { KvorumLevel } from '../../../src/layers/adapters/level.ts';
import { KvorumSessionStore } from '../../../src/layers/adapters/session.ts';
import { kvorumDriver } from '../../../src/layers/adapters/unstorage.ts';
import { rejects, thrownBy } from '../../support/outcomes.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

test('keeps each adapter to its own keys when all share a view with a codec and a prefix', async () => {
  await using store = await open({ memory: true, keys: 'tuple' });
  const view = store.withPrefix(['app']).withCodec(jsonCodec<number>()).withTextKeys();
  await view.put(['mine'], 1);
  const level = new KvorumLevel(view);
  const keyv = new Keyv(new KvorumKeyv(view), { throwOnErrors: true });
  const storage = createStorage({ driver: kvorumDriver(view) });
  await Promise.all([level.put('a', 'x'), keyv.set('a', 'y'), storage.setItem('a:b', 'z')]);
  const owners = async () => (await store.range()).entries.map(({ key }) => key.slice(0, 2).join());
  assert.equal(await owners(), ['app,keyv', 'app,level', 'app,mine', 'app,unstorage']);
  assert.equal(await Promise.all([level.get('a'), keyv.get('a'), storage.getItem('a:b')]), ['x', 'y', 'z']);
  await Promise.all([level.clear(), keyv.clear(), storage.clear()]);
  await Promise.all([level.close(), keyv.disconnect(), storage.dispose()]);
  assert.equal(await owners(), ['app,mine']);
});

test('refuses to make an adapter when the store or an option is wrong', async () => {
  await using store = await open({ memory: true });
  await rejects(() => new KvorumLevel('./data' as never), 'INVALID_ARGUMENT');
  await rejects(() => new KvorumLevel(store, { errorIfExists: true } as never), 'INVALID_ARGUMENT');
  await rejects(() => new KvorumKeyv(store, { namespace: 'a' } as never), 'INVALID_ARGUMENT');
  await rejects(() => kvorumDriver(store, { ttlMs: 5 } as never), 'INVALID_ARGUMENT');
});

test('clears a Level range in steps when it exceeds the limits of one write', async () => {
  const config = { limits: { maxDeleteRangeKeys: 4, maxTxnOperations: 4 } };
  await using store = await open({ memory: true, config });
  const db = new KvorumLevel(store);
  for (const key of 'abcdefghijklmnopqrst') await db.put(key, '');
  await db.clear({ lt: 't', reverse: true, limit: 9 });
  assert.is((await db.keys().all()).join(''), 'abcdefghijt');
  await db.clear({ gt: 'a' });
  assert.equal(await db.keys().all(), ['a']);
});

test('orders Level keys as bytes when they are empty or hold 0x00 and 0xff', async () => {
  await using store = await open({ memory: true });
  const db = new KvorumLevel(store, { keyEncoding: 'hex' });
  const keys = ['', '00', '0000', '00ff', '01', 'ff', 'ff00', 'ffff'];
  await db.batch(keys.toReversed().map((key) => ({ type: 'put', key, value: key })));
  assert.equal(await db.keys().all(), keys);
  assert.equal(await db.keys({ gt: '00', lte: 'ff' }).all(), keys.slice(2, 6));
});

test('keeps failing a Level iterator, and does not end it, when its scan has failed', async () => {
  const store = await open({ memory: true });
  const db = new KvorumLevel(store);
  await db.put('a', '1');
  const iterator = db.iterator();
  await store.close();
  await rejects(iterator.next(), 'CLOSED');
  await rejects(iterator.next(), 'CLOSED');
  assert.is(Object(await thrownBy(new KvorumLevel(store).open())).cause.code, 'CLOSED');
});

test("expires the store's key when Keyv gives a TTL", async () => {
  await using store = await open({ memory: true });
  const keyv = new Keyv(new KvorumKeyv(store), { throwOnErrors: true });
  await keyv.set('forever', 1, Number.POSITIVE_INFINITY);
  await keyv.set('short', 1, 0.5);
  await keyv.set('past', 1, -5);
  await until(async () => (await store.count()) === 1);
  assert.is(await keyv.get('forever'), 1);
});

test("clears one Keyv namespace when another's name extends it and keys have no prefix", async () => {
  await using store = await open({ memory: true });
  const inNamespace = (namespace: string) =>
    new Keyv(new KvorumKeyv(store), { namespace, useKeyPrefix: false });
  const [short, long] = [inNamespace('a'), inNamespace('a:b')];
  await Promise.all([short.set('key', 1), long.set('key', 2)]);
  await short.clear();
  assert.equal([await short.get('key'), await long.get('key')], [undefined, 2]);
  assert.equal(await long.getMany(['missing', 'key']), [undefined, 2]);
  const listed: unknown[] = [];
  for await (const entry of long.iterator!(undefined)) listed.push(entry);
  assert.equal(listed, [['key', 2]]);
  assert.equal([await short.delete('key'), await long.delete('key')], [false, true]);
});

test('reads, lists and removes items when unstorage mounts the driver', async () => {
  await using store = await open({ memory: true });
  const storage = createStorage().mount('db', kvorumDriver(store));
  await storage.setItem('db:user:1', { name: 'Ada' });
  await storage.setItem('db:users:1', '');
  await storage.setItemRaw('db:user:photo', Uint8Array.of(0xff, 0));
  assert.equal(await storage.getItem('db/user/1'), { name: 'Ada' });
  assert.equal([...(await storage.getItemRaw('db:user:photo'))], [0xff, 0]);
  assert.equal(await storage.getKeys('db:user'), ['db:user:1', 'db:user:photo']);
  assert.equal([await storage.hasItem('db:users:1'), await storage.hasItem('db:users')], [true, false]);
  await storage.removeItem('db:user:1');
  assert.equal([await storage.getItem('db:user:1'), await storage.getItemRaw('db:user:1')], [null, null]);
  assert.equal(await storage.getKeys(), ['db:user:photo', 'db:users:1']);
});

test("takes unstorage's ttl as seconds, and writes nothing when it is wrong", async () => {
  await using store = await open({ memory: true });
  const storage = createStorage({ driver: kvorumDriver(store) });
  for (const options of [{ ttl: -1 }, { ttl: '5' }, { ttlMs: 5 }])
    await rejects(storage.setItem('a', 1, options), 'INVALID_ARGUMENT');
  await rejects(storage.setItemRaw('a', { not: 'bytes' }), 'INVALID_ARGUMENT');
  assert.is(await store.count(), 0);
  await storage.setItem('a', 1, { ttl: 600 });
  assert.is(Math.round((await storage.getMeta('a')).ttl! / 60), 10);
  await storage.setItem('a', 1);
  assert.is((await storage.getMeta('a')).ttl, undefined);
});

test("reports another writer's changes to unstorage when it watches, until it stops", async () => {
  await using store = await open({ memory: true });
  const writer = createStorage({ driver: kvorumDriver(store) });
  const watched = async () => {
    const storage = createStorage({ driver: kvorumDriver(store) });
    const seen: string[] = [];
    return { storage, seen, stop: await storage.watch((event, key) => seen.push(`${event} ${key}`)) };
  };
  const watchers = [await watched(), await watched(), await watched()] as const;
  const [stopped, disposed, running] = watchers;
  await writer.setItem('a:b', 1);
  await until(() => watchers.every(({ seen }) => seen.length === 1));
  await Promise.all([stopped.stop(), disposed.storage.dispose()]);
  await writer.removeItem('a:b');
  await until(() => running.seen.length === 2);
  assert.equal(
    watchers.map(({ seen }) => seen.join()),
    ['update a:b', 'update a:b', 'update a:b,remove a:b'],
  );
});

test("passes the error to onError when the driver's watch fails", async () => {
  await using store = await open({ memory: true });
  const errors: Error[] = [];
  kvorumDriver(store, { onError: (error) => errors.push(error) }).watch(() => undefined);
  await store.withPrefix(['unstorage']).put('no tuple', '');
  await until(() => errors.length > 0);
  assert.match(errors[0]!.message, 'not a tuple');
});

test('refuses to clear, and keeps both, when two namespaces of Keyv 5 share an adapter', async () => {
  await using store = await open({ memory: true });
  const adapter = new KvorumKeyv(store);
  const named = (namespace: string, useKeyPrefix = true) =>
    new Keyv(adapter, { namespace, useKeyPrefix, throwOnErrors: true });
  const cache = named('first');
  cache.namespace = 'cache';
  await cache.clear();
  const orders = named('orders');
  await Promise.all([cache.set('7', 'page'), orders.set('7', 'paid')]);
  assert.match((await rejects(cache.clear(), 'INVALID_ARGUMENT')).message, 'cache, orders');
  assert.equal([await cache.get('7'), await orders.get('7')], ['page', 'paid']);
  await rejects(named('bare', false).set('7', 'other'), 'INVALID_ARGUMENT');
});

test("keeps unstorage's items apart by base, and takes buffers, a null ttl and a default one", async () => {
  await using store = await open({ memory: true });
  const storage = createStorage();
  for (const base of ['cache', 'cache2'])
    storage.mount(base, kvorumDriver(store, { base: `app:${base}:`, ttl: 600 }));
  await storage.setItemRaw('cache:a', Uint8Array.of(1, 2).buffer);
  await storage.setItemRaw('cache2:a', new DataView(Uint8Array.of(3, 4).buffer, 1), { ttl: null });
  assert.equal([...(await storage.getItemRaw('cache:a'))], [1, 2]);
  await storage.clear('cache');
  assert.equal([await storage.getKeys(), [...(await storage.getItemRaw('cache2:a'))]], [['cache2:a'], [4]]);
  assert.is(Math.round((await storage.getMeta('cache2:a')).ttl! / 60), 10);
});

test("goes on with unstorage's watch when a listener throws or rejects", async () => {
  await using store = await open({ memory: true });
  const errors: string[] = [];
  const driver = kvorumDriver(store, { onError: ({ message }) => errors.push(message) });
  driver.watch((_, key) => {
    if (key === 'a') throw new Error(key);
    return Promise.reject(new Error(key));
  });
  for (const key of 'abc') await driver.setItem(key, '');
  await until(() => errors.join('') === 'abc');
  driver.dispose();
});

test('serves calls made before a promised store is open, and fails each when it does not open', async () => {
  const uses = (store: Promise<Store>) => [
    new KvorumLevel(store).put('a', '1'),
    new KvorumKeyv(store).set('a', '1'),
    kvorumDriver(store).setItem('a', '1'),
    new KvorumRateLimitStore(store, 'a').resetKey('a'),
    new Promise((resolve, reject) =>
      new KvorumSessionStore(store).set('a', {}, (error) => (error ? reject(error) : resolve(0))),
    ),
  ];
  const opening = open({ memory: true });
  await Promise.all(uses(opening));
  await using store = await opening;
  assert.is(await store.count(), 4);
  const outcomes = await Promise.allSettled(uses(open({})));
  assert.equal(new Set(outcomes.map(({ status }) => status)), new Set(['rejected']));
});

test('claims permanence for Level only when the store has a directory', async () => {
  const opening = open({ memory: true });
  const promised = new KvorumLevel(opening);
  await promised.open();
  await using inMemory = await opening;
  await using onDisk = await open({ path: temporaryDirectory() });
  const levels = [promised, new KvorumLevel(inMemory), new KvorumLevel(onDisk)];
  assert.equal(
    levels.map(({ supports }) => supports.permanence),
    [false, false, true],
  );
  for (const level of levels) await level.close();
});

test.run();
