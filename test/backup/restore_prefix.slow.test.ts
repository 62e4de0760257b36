/** Tests undoing an accidental delete in a running store, from its own history and from an archive. */
import * as assert from 'uvu/assert';
import {
  type PrefixRestoreOptions,
  prefixDifference,
  restorePrefix,
} from '../../src/backup/restore_prefix.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { sleep } from '../../src/foundation/pacing/sleep.ts';
import { ClusterLab } from '../node/cluster_lab.ts';
import { text } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';

useVirtualTime();

const { clock } = testPorts;

async function withStore(use: (store: Store) => Promise<void>): Promise<void> {
  await using lab = await ClusterLab.start(1);
  await use(lab.node(1).store);
}

async function contentOf(store: Store): Promise<Record<string, string>> {
  const content: Record<string, string> = {};
  for await (const { key, value } of store.scan()) content[text(key)!] = text(value)!;
  return content;
}

/** Wraps `store` and replaces its `txn` method. */
const withTxn = (store: Store, txn: Store['txn']): Store =>
  new Proxy(store, {
    get: (target, name) => {
      const value: unknown = name === 'txn' ? txn : Reflect.get(target, name, target);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });

const optionsFor = (
  store: Store,
  revision: number,
  more: Partial<PrefixRestoreOptions> = {},
): PrefixRestoreOptions => ({
  store,
  clock,
  prefix: 'app/',
  mode: 'missing',
  past: () => store.scan({ prefix: 'app/', revision }),
  ...more,
});

/** Writes 250 keys under app/, deletes them all, then writes a few more. */
async function simulateAccidentalDelete(store: Store): Promise<number> {
  await store.put('apple', 'outside');
  for (let from = 0; from < 250; from += 50)
    await store.batch(
      Array.from({ length: 50 }, (_, i) => ({
        type: 'put',
        key: `app/${from + i}`,
        value: `old ${from + i}`,
      })),
    );
  const { revision } = await store.put('zebra', 'outside');
  await store.deleteRange({ prefix: 'app/' });
  await store.put('app/1', 'written since');
  await store.put('app/new', 'new');
  await store.put('apple', 'changed outside');
  return revision;
}

test('restores missing keys under a prefix, keeps newer writes by default and touches no others', () =>
  withStore(async (store) => {
    const revision = await simulateAccidentalDelete(store);
    const { counts, examples } = await prefixDifference(optionsFor(store, revision));
    assert.equal(counts, {
      missing: 249,
      changed: 1,
      added: 1,
      ended: 0,
      outlived: 0,
      contender: 0,
      same: 0,
    });
    assert.equal(examples.changed.map(text), ['app/1']);
    assert.equal(Object.keys(await contentOf(store)).length, 4, 'nothing was written');

    const restored = await restorePrefix(optionsFor(store, revision));
    assert.is(restored.restored, 249);
    const content = await contentOf(store);
    assert.is(content['app/249'], 'old 249');
    assert.equal([content['app/1'], content['app/new']], ['written since', 'new']);
    assert.equal([content['apple'], content['zebra']], ['changed outside', 'outside']);

    assert.is((await restorePrefix(optionsFor(store, revision, { mode: 'replace' }))).restored, 1);
    assert.equal((await restorePrefix(optionsFor(store, revision, { mode: 'exact' }))).deleted, 1);
    const { counts: left } = await prefixDifference(optionsFor(store, revision));
    assert.equal(left, { missing: 0, changed: 0, added: 0, ended: 0, outlived: 0, contender: 0, same: 250 });
    assert.is((await contentOf(store))['apple'], 'changed outside');
  }));

test('completes an interrupted prefix restore when it is run again', () =>
  withStore(async (store) => {
    const revision = await simulateAccidentalDelete(store);
    let left = 1;
    const cutOff = withTxn(store, async (request) => {
      if (left-- === 0) throw new KvError('UNAVAILABLE', 'cut off');
      return store.txn(request);
    });
    assert.is(await codeOf(restorePrefix(optionsFor(cutOff, revision))), 'UNAVAILABLE');
    const { counts } = await prefixDifference(optionsFor(store, revision));
    assert.equal([counts.missing, counts.same], [149, 100]);
    assert.is((await restorePrefix(optionsFor(store, revision))).restored, 149);
    assert.is(await store.count({ prefix: 'app/' }), 251);
  }));

test('keeps concurrent writes made during a prefix restore', () =>
  withStore(async (store) => {
    const revision = await simulateAccidentalDelete(store);
    let isFirst = true;
    const busy = withTxn(store, async (request) => {
      if (isFirst) await store.put('app/100', 'just now');
      isFirst = false;
      return store.txn(request);
    });
    const { restored, skipped } = await restorePrefix(optionsFor(busy, revision));
    assert.equal([restored, skipped], [248, 1]);
    assert.is(text(await store.get('app/100')), 'just now');
  }));

test('restores keys with their lease and TTL, and skips them when those have expired', () =>
  withStore(async (store) => {
    const kept = await store.leases.grant({ ttlMs: 60_000 });
    const gone = await store.leases.grant({ ttlMs: 60_000 });
    await store.put('app/kept', '1', { lease: kept.id });
    await store.put('app/gone', '1', { lease: gone.id });
    await store.put('app/short', '1', { ttlMs: 1 });
    const { revision } = await store.put('app/long', '1', { ttlMs: 60_000 });
    const past = [];
    for await (const entry of store.scan({ prefix: 'app/', revision })) past.push(entry);
    const before = past.find(({ key }) => text(key) === 'app/long')?.expiresAtMs ?? 0;
    await store.deleteRange({ prefix: 'app/' });
    await store.leases.revoke(gone.id);
    await sleep(testPorts, 2);
    const options = optionsFor(store, revision);
    const { restored } = await restorePrefix(options);
    assert.is(restored, 2);
    assert.equal((await prefixDifference(options)).counts.ended, past.length - 2);
    assert.is((await store.getEntry('app/kept'))?.lease, kept.id);
    const after = (await store.getEntry('app/long'))?.expiresAtMs ?? 0;
    assert.ok(Math.abs(after - before) < 2_000);
  }));

test('removes a TTL or lease that a key gained after the restore point', () =>
  withStore(async (store) => {
    await store.put('app/overwritten', 'good');
    await store.put('app/leased', 'good');
    const { revision } = await store.put('app/touched', 'good');
    const { id } = await store.leases.grant({ ttlMs: 60_000 });
    await store.put('app/overwritten', 'bad', { ttlMs: 60_000 });
    await store.put('app/leased', 'good', { lease: id });
    await store.touch('app/touched', { ttlMs: 60_000 });
    assert.is((await restorePrefix(optionsFor(store, revision, { mode: 'replace' }))).restored, 3);
    const entries = [];
    for await (const { value, lease, expiresAtMs } of store.scan('app/'))
      entries.push([text(value), lease, expiresAtMs]);
    assert.equal(entries, new Array(3).fill(['good', undefined, undefined]));
  }));

test('restores the TTL and lease that keys have lost, and writes nothing when run again', () =>
  withStore(async (store) => {
    const { id } = await store.leases.grant({ ttlMs: 60_000 });
    await store.put('app/leased', '1', { lease: id });
    const { revision } = await store.put('app/timed', '1', { ttlMs: 60_000 });
    const before = (await store.getEntry('app/timed'))?.expiresAtMs ?? 0;
    await store.put('app/leased', '1');
    await store.put('app/timed', '1', { ttlMs: 600_000 });
    const options = optionsFor(store, revision, { mode: 'exact' });
    assert.is((await restorePrefix(options)).restored, 2);
    assert.is((await store.getEntry('app/leased'))?.lease, id);
    assert.ok(Math.abs(((await store.getEntry('app/timed'))?.expiresAtMs ?? 0) - before) < 100);
    assert.is((await restorePrefix(options)).restored, 0);
  }));

test('deletes a rewritten key whose old lease has ended only when the restore is in exact mode', () =>
  withStore(async (store) => {
    const { id } = await store.leases.grant({ ttlMs: 60_000 });
    const { revision } = await store.put('app/lock', 'old holder', { lease: id });
    await store.put('app/lock', 'for ever');
    await store.leases.revoke(id);
    assert.is((await prefixDifference(optionsFor(store, revision))).counts.outlived, 1);
    await restorePrefix(optionsFor(store, revision, { mode: 'replace' }));
    assert.is(text(await store.get('app/lock')), 'for ever');
    assert.is((await restorePrefix(optionsFor(store, revision, { mode: 'exact' }))).deleted, 1);
    assert.is(await store.get('app/lock'), undefined);
  }));

test('skips the keys of locks and elections in a prefix restore', () =>
  withStore(async (store) => {
    const { id } = await store.leases.grant({ ttlMs: 60_000 });
    const own = id.toString(16);
    for (const key of [`app/released/${own}`, `app/election/${own}`, 'app/plain/1f'])
      await store.put(key, 'old', { lease: id });
    const { revision } = await store.put(`app/unleased/${own}`, 'old');
    await store.deleteRange({ prefix: 'app/' });
    for (const key of [`app/held/${own}`, `app/election/${own}`]) await store.put(key, 'new', { lease: id });
    await restorePrefix(optionsFor(store, revision, { mode: 'exact' }));
    assert.equal(await contentOf(store), {
      [`app/election/${own}`]: 'new',
      [`app/held/${own}`]: 'new',
      'app/plain/1f': 'old',
      [`app/unleased/${own}`]: 'old',
    });
    assert.is((await prefixDifference(optionsFor(store, revision))).counts.contender, 3);
  }));

test.run();
