/** Tests the leader's eviction against real nodes in virtual time. */
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import type { Store, Tuple } from '../../../src/client/types/store_types.ts';
import { MAX_QUOTAS } from '../../../src/kv/quotas.ts';
import { cache } from '../../../src/layers/cache.ts';
import { ClusterLab, withLab } from '../../node/cluster_lab.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { entriesOf, fill, untilCounted, untilKeys } from './cache_lab.ts';

useVirtualTime();

async function numbersIn(store: Store, name: string): Promise<number[]> {
  const { entries } = await store.withTupleKeys().range(entriesOf(name));
  return entries.map(({ key }) => Number(String(key.at(-1)).slice(1))).sort((a, b) => a - b);
}

test('evicts from the oldest quarter when the leader has not seen the writes', () =>
  withLab(1, async (lab) => {
    const { store, node } = lab.node(1);
    await fill(cache(store, 'c', { maxKeys: 400 }), 0, 440);
    await untilKeys(store, 'c', 400);
    const kept = await numbersIn(store, 'c');
    assert.is(kept.filter((n) => n >= 110).length, 330);
    assert.is(node.parts.caches.evictions(), 40);
  }));

test('evicts in the order of the last writes, without a scan, when the leader has seen them all', () =>
  withLab(1, async (lab) => {
    const { store, node } = lab.node(1);
    const pages = cache(store, 'c', { maxKeys: 10 });
    await fill(pages, 0, 1);
    await untilCounted(store);
    await fill(pages, 0, 10);
    await Promise.all([pages.set('k0', 2), pages.get('k1'), pages.delete('k2')]);
    const { engine } = node.parts.storage;
    const scan = engine.scan.bind(engine);
    let scans = 0;
    engine.scan = (request) => {
      if (Buffer.from(request.start).includes('evictable')) scans++;
      return scan(request);
    };
    await fill(pages, 10, 14);
    await until(() => node.parts.caches.evictions() === 3, 'the evictions');
    assert.is(scans, 0);
    assert.equal(await numbersIn(store, 'c'), [0, 5, 6, 7, 8, 9, 10, 11, 12, 13]);
  }));

test('ends just within a bound in bytes when entries differ in size', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const pages = cache(store, 'c', { maxBytes: 50_000 });
    for (let round = 0; round < 4; round++) {
      for (let i = 0; i < 200; i++) await pages.set(`k${i + 150 * round}`, 'x'.repeat((i * 37) % 1_000));
      await sleep(1_000);
      const { bytes, maxBytes } = (await store.maintenance.quotas())[0]!;
      assert.is(maxBytes, 100_000 + 64 * 1024 * 1024);
      assert.ok(bytes <= 50_000 && bytes > 45_000, `${bytes} bytes`);
    }
  }));

test('evicts no key beside the entries, even if their quota counts it', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const foreign: Tuple[] = [
      ['cache', 'c'],
      ['cache', 'c', 'evictable'],
      ['cache', 'c', 'evictable\0', 'own', 'k'],
      ['cache', 'c', 'evictables', 'own', 'k'],
      ['cache', 'c', 'Evictable', 'own', 'k'],
      ['cache', 'c\0', 'evictable', 'own', 'k'],
      ['cache', 'cc', 'evictable', 'own', 'k'],
      ['app', 'cache', 'c', 'evictable', 'own', 'k'],
    ];
    const pages = cache(store, 'c', { maxKeys: 1 });
    // The second round comes when the leader lists the writes.
    for (let round = 0; round < 2; round++) {
      for (const key of foreign) await store.put(key, 'mine');
      await fill(pages, 0, 5);
      await sleep(2_000);
      assert.equal(
        (await store.getMany(foreign)).map(String),
        foreign.map(() => 'mine'),
      );
      assert.is(await store.count([...entriesOf('c'), 'own']), 0);
    }
  }));

test("evicts nothing, and keeps an operator's quota, when keys only look like a cache", () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const bounds = [undefined, '1', '{}', '{"maxKeys":"1"}', '{"maxkeys":1}', '{"maxKeys":1,"owner":"me"}'];
    for (const [at, bound] of bounds.entries()) {
      const name = `c${at}`;
      for (let i = 0; i < 5; i++) await store.put([...entriesOf(name), 'own', i], '');
      if (bound) await store.put(['cache', name, 'bound'], bound);
      await store.put(['cache', name, 'bound', 'new'], '', { ttlMs: 1 });
      await store.maintenance.setQuota(entriesOf(name), { maxKeys: at % 2 ? 2 : 200_000 });
    }
    await store.maintenance.setQuota(entriesOf('empty'), { maxKeys: 2 });
    await sleep(3_000);
    assert.is(await store.count(['cache']), 6 * 5 + 5);
    assert.is((await store.maintenance.quotas()).length, 7);
  }));

test('keeps the caches of two views apart', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const [a, b] = [store.withPrefix(['a']), store.withPrefix('b/')];
    await Promise.all([fill(cache(a, 'c', { maxKeys: 3 }), 0, 9), fill(cache(b, 'c', { maxKeys: 6 }), 0, 9)]);
    await untilKeys(a, 'c', 3);
    await untilKeys(b, 'c', 6);
    assert.is(await store.count(['cache']), 0);
  }));

test('stops evicting when the bound is deleted, and removes the quota with the last entry', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const pages = cache(store, 'c', { maxKeys: 2 });
    await fill(pages, 0, 1);
    await untilCounted(store);
    await store.delete(['cache', 'c', 'bound']);
    await fill(pages, 0, 9);
    await sleep(1_000);
    assert.is(await store.count(entriesOf('c')), 9);
    await pages.clear();
    await until(async () => (await store.maintenance.quotas()).length === 0, 'the removal');
    await sleep(10_000);
    await fill(pages, 0, 9);
    await untilKeys(store, 'c', 2);
  }));

test('evicts after a restart when the node has stopped before the first alarm', () =>
  withLab(1, async (lab) => {
    await fill(cache(lab.node(1).store, 'c', { maxKeys: 5 }), 0, 50);
    assert.is(lab.node(1).node.parts.storage.stateMachine.quotas.list.length, 0);
    await lab.stopNode(1);
    await lab.startNode(1);
    await untilKeys((await lab.leader()).store, 'c', 5);
  }));

for (const afterMs of [0, 100, 200, 300, 500]) {
  test(`evicts alike on all members when the leader crashes ${afterMs} ms after the last set`, () =>
    withLab(3, async (lab) => {
      const old = await lab.leader();
      await old.store.put('other', '');
      await fill(cache(old.store, 'c', { maxKeys: 20 }), 0, 300);
      await sleep(afterMs);
      lab.crash(old.id);
      await untilKeys((await lab.leader()).store, 'c', 20);
      await lab.startNode(old.id);
      const kept = await numbersIn((await lab.leader()).store, 'c');
      for (const { store } of lab.nodes.values()) {
        assert.equal(await numbersIn(store, 'c'), kept);
        assert.ok(await store.get('other'));
      }
      assert.ok(kept.length === 20 && kept.includes(299));
    }));
}

async function setQuotas(store: Store, count: number): Promise<void> {
  const prefixes = Array.from({ length: count }, (_, i) => encodeTuple(['team', i]));
  await Promise.all(prefixes.map((prefix) => store.maintenance.setQuota(prefix, { maxKeys: 1 })));
}

for (const nodes of [1, 3]) {
  test(`refuses only a new cache when no quota is left on ${nodes} nodes`, () =>
    withLab(nodes, async (lab) => {
      const leader = await lab.leader();
      const { store } = nodes === 1 ? leader : lab.follower(leader);
      await fill(cache(store, 'old', { maxKeys: 5 }), 0, 1);
      await untilCounted(store);
      await setQuotas(store, MAX_QUOTAS - 1);
      const pages = cache(store, 'c', { maxKeys: 5 });
      for (const call of [() => pages.set('k', 1), () => pages.getOrSet('k', () => 1)])
        assert.match((await rejects(call(), 'UNSUPPORTED')).message, 'a new cache needs a quota');
      assert.is(await store.count(['cache', 'c']), 0);
      await fill(cache(store, 'old', { maxKeys: 3 }), 0, 9);
      await untilKeys(store, 'old', 3);
      await store.maintenance.removeQuota(['team', 0]);
      await fill(pages, 0, 9);
      await untilKeys(store, 'c', 5);
    }));
}

test('refuses one of two caches at its next bound when both were admitted to the last quota', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    await setQuotas(store, MAX_QUOTAS - 1);
    const [a, b] = [cache(store, 'a', { maxKeys: 5 }), cache(store, 'b', { maxKeys: 5 })];
    await Promise.all([fill(a, 0, 9), fill(b, 0, 9)]);
    await sleep(10_000);
    await rejects(b.set('k', 1), 'UNSUPPORTED');
    await store.maintenance.removeQuota(['team', 0]);
    await sleep(5_000);
    for (const name of ['a', 'b']) await untilKeys(store, name, 5);
  }));

test('compacts evicted values within the limit of history', async () => {
  const historyBytes = 2 * 1024 * 1024;
  await using lab = await ClusterLab.start(1, { node: { historyBytes } });
  const { store, node } = lab.node(1);
  const pages = cache(store, 'c', { maxBytes: 200_000 });
  // The first count of the cache's quota holds the history back for a while.
  await fill(pages, 0, 1);
  await sleep(30_000);
  for (let at = 0; at < 2_000; at += 50) {
    await fill(pages, at, at + 50, 'x'.repeat(10_000));
    await sleep(500);
    const { keptBytes } = node.parts.storage.engine.history;
    assert.ok(keptBytes < 2 * historyBytes, `${keptBytes} bytes after ${at} entries`);
  }
  assert.ok(node.parts.caches.evictions() > 1_900);
});

test.run();
