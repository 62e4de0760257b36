/** Tests that a put with `keepTtl` leaves a key on its lease. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { open } from '../../src/index.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { blockFor, useVirtualTime } from '../support/virtual_time.ts';
import { withLab } from './cluster_lab.ts';

useVirtualTime();

const KEEP = { keepTtl: true };
const put = (key: string) => ({ type: 'put', key, value: '2', ...KEEP }) as const;

const WRITES: Record<string, (store: Store, key: string) => Promise<unknown>> = {
  put: (store, key) => store.put(key, '2', KEEP),
  batch: (store, key) => store.batch([put(key), put(`new ${key}`)]),
  txn: (store, key) =>
    store.txn({ then: [{ type: 'txn', compare: [{ key, value: '' }], then: [], else: [put(key)] }] }),
  transaction: (store, key) => store.transaction(async (tx) => tx.put(key, '2', KEEP)),
  'increment after the put': (store, key) =>
    store.transaction(async (tx) => {
      tx.put(key, '1', KEEP);
      await tx.increment(key);
    }),
};

async function checkKeeps(store: Store): Promise<void> {
  const lease = await store.leases.grant({ ttlMs: 60_000 });
  const check = async (key: string, expected: unknown): Promise<void> => {
    const entry = await store.getEntry(key);
    assert.equal([text(entry!.value), entry!.lease], ['2', expected], key);
  };
  for (const [key, write] of Object.entries(WRITES)) {
    await store.put(key, '1', { lease });
    await write(store, key);
    await check(key, lease.id);
  }
  await check('new batch', undefined);
  await store.transaction(async (tx) => {
    tx.put('buffered', '1', { lease });
    tx.put('buffered', '2', KEEP);
  });
  await check('buffered', lease.id);
  await Promise.all([store.put('first', ''), store.put('a', '1', { lease }), store.put('a', '2', KEEP)]);
  await check('a', lease.id);
  await Promise.all([store.put('first', ''), store.delete('a'), store.put('a', '2', KEEP)]);
  await check('a', undefined);
  const other = await store.leases.grant({ ttlMs: 60_000 });
  await store.put('put', '2', { ...KEEP, lease: other });
  await check('put', other.id);
  await store.leases.revoke(lease);
  assert.is(await store.get('batch'), undefined);
}

for (const durability of ['os', 'fsync'] as const)
  test(`keeps the lease in an embedded store (${durability})`, async () => {
    await using store = await open({ memory: true, config: { storage: { durability } } });
    await checkKeeps(store);
  });

test('gives a new value no lease of a key that has expired, and is not yet deleted', () =>
  withLab(1, async (lab) => {
    const { store } = await lab.leader();
    await store.put('a', '1', { lease: await store.leases.grant({ ttlMs: 60_000 }) });
    await store.touch('a', { ttlMs: 30 });
    blockFor(31);
    await store.put('a', '2', KEEP);
    assert.is((await store.getEntry('a'))!.lease, undefined);
  }));

test('keeps the lease when a follower forwards the put', () =>
  withLab(3, async (lab) => checkKeeps(lab.follower(await lab.leader()).store)));

test.run();
