/** Tests the calls of a cache, and the adapters on top of it. */
import Keyv from 'keyv-5';
import { createStorage } from 'unstorage';
import * as assert from 'uvu/assert';
import { richCodec } from '../../../src/client/rich_codec.ts';
import { KvorumRateLimitStore } from '../../../src/layers/adapters/express_rate_limit.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';
import { KvorumLevel } from '../../../src/layers/adapters/level.ts';
import { KvorumSessionStore } from '../../../src/layers/adapters/session.ts';
import { kvorumDriver } from '../../../src/layers/adapters/unstorage.ts';
import { cache } from '../../../src/layers/cache.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { failureOfSync, rejects, thrownBy } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { entriesOf, fill, untilCounted, untilKeys } from './cache_lab.ts';

useVirtualTime();

const BOUND = { maxKeys: 100 };

test('stores, expires, deletes and clears entries', () =>
  withLab(1, async (lab) => {
    const store = lab.node(1).store.withCodec(richCodec());
    const pages = cache(store, 'c', BOUND);
    await pages.set('first', new Date(5), { ttlMs: 999.5 });
    await Promise.all([
      pages.set('later', 1, { ttlMs: 1_000 }),
      pages.set(['a', 1], null),
      pages.set('a\0é', 2),
    ]);
    const all = () => Promise.all(['first', 'later', ['a', 1], 'a\0é'].map((key) => pages.get(key)));
    assert.equal(await all(), [new Date(5), 1, null, 2]);
    await sleep(1_500);
    assert.equal([await pages.delete('a\0é'), await pages.delete('a\0é')], [true, false]);
    assert.equal(await all(), [undefined, undefined, null, undefined]);
    await pages.clear();
    assert.is(await store.count(['cache']), 1);
  }));

test('reads the right entries when gets of many forms of keys overlap on a follower', () =>
  withLab(3, async (lab) => {
    const { store } = lab.follower(await lab.leader());
    const keys = ['', 'a', 'b', 'ab', 'é', 'a\0', 'x'.repeat(64), 'y'.repeat(64), 'x'.repeat(65)];
    for (const view of [store, store.withPrefix(['shop'])]) {
      const pages = cache(view, 'größe', BOUND);
      for (const key of keys) await pages.set([key], key);
      assert.equal(await Promise.all(keys.map((key) => pages.get(key))), keys);
    }
  }));

test('refuses unknown options, invalid bounds and invalid keys', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    for (const bound of [undefined, {}, { maxKeys: 0 }, { maxBytes: '1MB' }, { maxKeys: 1, max: 1 }])
      assert.is(failureOfSync(() => cache(store, 'c', bound as never)).code, 'INVALID_ARGUMENT');
    assert.is(failureOfSync(() => cache(store, '', BOUND)).code, 'INVALID_ARGUMENT');
    const pages = cache(store, 'c', BOUND);
    for (const [call, ...given] of [
      ['set', 'k', 1, 5_000],
      ['set', 'k', 1, { ttl: 5 }],
      ['set', 'k', 1, { ttlMs: 0 }],
      ['set', 'k', undefined],
      ['set', [], 1],
      ['get', 5],
      ['get', 'k', { revision: 1 }],
      ['getOrSet', 'k', 1],
      ['clear', 'k'],
    ] as const)
      await rejects(Reflect.apply(pages[call], pages, given), 'INVALID_ARGUMENT');
    assert.is(await store.count(), 0);
  }));

test('computes once for all callers, and stores neither an error nor undefined', () =>
  withLab(1, async (lab) => {
    const sums = cache(lab.node(1).store, 'c', BOUND);
    let runs = 0;
    const all = (key: string, compute: () => unknown) =>
      Promise.all([1, 2, 3].map(() => sums.getOrSet(key, () => sleep(++runs).then(compute))));
    const failure = new Error('no');
    assert.is(await thrownBy(all('k', () => Promise.reject(failure))), failure);
    assert.equal(await all('k', () => undefined), [undefined, undefined, undefined]);
    assert.equal(await all('k', () => null), [null, null, null]);
    assert.equal([await all('k', () => 1), runs], [[null, null, null], 3]);
  }));

test('does not store a result when the handle has changed its key meanwhile', () =>
  withLab(1, async (lab) => {
    const sums = cache(lab.node(1).store, 'c', BOUND);
    for (const [change, left] of [
      [() => sums.delete(['k']), undefined],
      [() => sums.clear(), undefined],
      [() => sums.set('k', 'new'), 'new'],
    ] as const) {
      assert.is(await sums.getOrSet('k', () => change().then(() => 'stale')), 'stale');
      assert.is(await sums.get('k'), left);
    }
  }));

test('keeps the value that another handle has set while a result was computed', () =>
  withLab(1, async (lab) => {
    const open = () => cache(lab.node(1).store, 'c', BOUND);
    const [sums, other] = [open(), open()];
    // Only the first result is stored together with the bound.
    for (const key of ['first', 'later']) {
      assert.is(await sums.getOrSet(key, () => other.set(key, 'new').then(() => 'stale')), 'stale');
      assert.is(await sums.get(key), 'new');
    }
  }));

test("returns an acknowledged value when an earlier caller's function still runs", () =>
  withLab(1, async (lab) => {
    const open = () => cache(lab.node(1).store, 'c', BOUND);
    const sums = open();
    const first = sums.getOrSet('k', () => sleep(1_000).then(() => 'stale'));
    await open().set('k', 'new');
    assert.is(await sums.getOrSet('k', () => 'unused'), 'new');
    assert.is(await first, 'stale');
  }));

test('reads the right entries when gets overlap while their keys expire', () =>
  withLab(1, async (lab) => {
    const pages = cache(lab.node(1).store, 'c', BOUND);
    await pages.set('b', 'stays');
    for (let round = 0; round < 5; round++) {
      await pages.set('a', 'ends', { ttlMs: 10 });
      await sleep(20);
      assert.equal(await Promise.all([pages.get('a'), pages.get('b')]), [undefined, 'stays']);
    }
  }));

for (const isNewHandle of [false, true]) {
  test(`leaves no old value when a quota drops the set of ${isNewHandle ? 'a new' : 'a used'} handle`, () =>
    withLab(1, async (lab) => {
      const { store } = lab.node(1);
      const used = cache(store, 'c', BOUND);
      const writers = (target: typeof used) => {
        const [keyv, driver] = [new KvorumKeyv(target), kvorumDriver(target)];
        return [
          { set: (value: string) => target.set('k', value), get: () => target.get('k') },
          { set: (value: string) => keyv.set('k', value), get: () => keyv.get('k') },
          { set: (value: string) => driver.setItem('k', value), get: () => driver.getItem('k') },
        ];
      };
      for (const { set } of writers(used)) await set('old');
      await store.maintenance.setQuota(['cache'], { maxBytes: 1 });
      await untilCounted(store, 2);
      for (const { set, get } of writers(isNewHandle ? cache(store, 'c', { maxKeys: 1_000 }) : used)) {
        assert.is(await get(), 'old');
        await set('longer than the old one');
        assert.is((await get()) ?? undefined, undefined);
      }
    }));
}

test('stores a higher bound when the quota of the entries drops the set', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    await fill(cache(store, 'c', { maxKeys: 2 }), 0, 2);
    await store.maintenance.setQuota(entriesOf('c'), { maxKeys: 2 });
    await untilCounted(store);
    await cache(store, 'c', { maxKeys: 3 }).set('third', 1);
    await sleep(1_000);
    assert.is(String(await store.get(['cache', 'c', 'bound'])), '{"maxKeys":3}');
    assert.equal([await store.count(entriesOf('c')), (await store.maintenance.quotas())[0]!.maxKeys], [2, 2]);
  }));

test('evicts the entries of Keyv and unstorage within one bound', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const shared = cache(store, 'c', { maxKeys: 10 });
    const keyv = new Keyv(new KvorumKeyv(shared), { throwOnErrors: true });
    const storage = createStorage({ driver: kvorumDriver(Promise.resolve(shared)) });
    for (let i = 0; i < 30; i++) await Promise.all([keyv.set(`k${i}`, i), storage.setItem(`k${i}`, -i)]);
    await untilKeys(store, 'c', 10);
    assert.equal(
      [await keyv.get('k29'), await storage.getItem('k29'), await keyv.get('k0')],
      [29, -29, undefined],
    );
    await keyv.clear();
    assert.is(await storage.getItem('k29'), -29);
    await shared.clear();
    await until(async () => (await store.count()) === 1, 'the bound alone');
  }));

for (const emptied of ['evicted', 'cleared']) {
  test(`keeps a namespace of Keyv 6 from another's clear when its first entries were ${emptied}`, () =>
    withLab(1, async (lab) => {
      const { store } = lab.node(1);
      const shared = cache(store, 'c', { maxKeys: 10 });
      const [named, plain] = [new KvorumKeyv(shared).on(), new KvorumKeyv(shared).on()];
      for (let i = 0; i < 30; i++) await named.set(`prices::${i}`, 'v');
      if (emptied === 'cleared') await shared.clear();
      await untilKeys(store, 'c', emptied === 'cleared' ? 0 : 10);
      await named.set('prices::tea', '4');
      await plain.set('user::1', 'Ada');
      await plain.clear();
      assert.equal(await plain.getMany(['prices::tea', 'user::1']), ['4', undefined]);
      assert.is(await store.count(['cache', 'c', 'marks']), 1);
    }));
}

test('marks a namespace of Keyv 6 later when a quota has dropped its first set', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const shared = cache(store, 'c', BOUND);
    const named = new KvorumKeyv(shared).on();
    await store.maintenance.setQuota(['cache'], { maxBytes: 1 });
    await untilCounted(store);
    await named.set('prices::tea', '3');
    assert.is(await store.count(), 0);
    await store.maintenance.setQuota(['cache'], { maxBytes: 1_000 });
    await named.set('prices::tea', '4');
    await new KvorumKeyv(shared).on().clear();
    assert.is(await named.get('prices::tea'), '4');
  }));

test('refuses a cache in the adapters whose data must stay', () =>
  withLab(1, async (lab) => {
    const given = cache(lab.node(1).store, 'c', BOUND) as never;
    for (const make of [
      () => new KvorumLevel(given),
      () => new KvorumSessionStore(given),
      () => new KvorumRateLimitStore(given, 'n'),
    ])
      assert.match(failureOfSync(make).message, 'a cache would evict');
  }));

test.run();
