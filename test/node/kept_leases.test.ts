/** Tests that a put with `keepTtl` leaves a key on its lease. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { open, richCodec } from '../../src/index.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { put, write } from '../kv/commands.ts';
import { text } from '../support/bytes.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, useVirtualTime } from '../support/virtual_time.ts';
import { type ClusterLab, type LabNode, withLab } from './cluster_lab.ts';
import { loggedCommands } from './logged_commands.ts';

useVirtualTime();

const KEEP = { keepTtl: true };
const keepingPut = (key: string) => ({ type: 'put', key, value: '2', ...KEEP }) as const;

const WRITES: Record<string, (store: Store, key: string) => Promise<unknown>> = {
  put: (store, key) => store.put(key, '2', KEEP),
  batch: (store, key) => store.batch([keepingPut(key), keepingPut(`new ${key}`)]),
  txn: (store, key) =>
    store.txn({ then: [{ type: 'txn', compare: [{ key, value: '' }], then: [], else: [keepingPut(key)] }] }),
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
  for (const [key, keep] of Object.entries(WRITES)) {
    await store.put(key, '1', { lease });
    await keep(store, key);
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

async function withLevel(
  count: number,
  level: number,
  use: (lab: ClusterLab) => Promise<void>,
): Promise<void> {
  await withLab(count, async (lab) => {
    if (level === 7) await (await lab.leader()).node.features.finish();
    await use(lab);
  });
}

for (const level of [6, 7]) {
  for (const durability of ['os', 'fsync'] as const)
    test(`keeps the lease in an embedded store at level ${level} (${durability})`, async () => {
      await using store = await open({ memory: true, config: { storage: { durability } } });
      if (level === 7)
        await store.withCodec(richCodec()).put('raises the level', new URL('https://example.com/'));
      await checkKeeps(store);
    });

  test(`gives a new value no lease of a key that has expired, and is not yet deleted, at level ${level}`, () =>
    withLevel(1, level, async (lab) => {
      const { store } = await lab.leader();
      await store.put('a', '1', { lease: await store.leases.grant({ ttlMs: 60_000 }) });
      await store.touch('a', { ttlMs: 30 });
      blockFor(31);
      await store.put('a', '2', KEEP);
      assert.is((await store.getEntry('a'))!.lease, undefined);
    }));

  test(`keeps the lease when a follower forwards the put at level ${level}`, () =>
    withLevel(3, level, async (lab) => checkKeeps(lab.follower(await lab.leader()).store)));

  test(`logs the form of level ${level} after a restart, and replays it`, () =>
    withLevel(1, level, async (lab) => {
      const restart = (): Promise<LabNode> => {
        lab.crash(1, 'none');
        return lab.startNode(1).then(() => lab.leader());
      };
      const { store } = lab.node(1);
      const lease = await store.leases.grant({ ttlMs: 60_000 });
      await store.put('a', '1', { lease });
      const restarted = await restart();
      // The first put may come before the node has replayed the raise.
      for (const value of ['2', '3']) await restarted.store.put('a', value, KEEP);
      const kept = put('a', '3', {
        keepTtl: true,
        ...(level === 7 ? { keepLease: true } : { ignoreLease: true }),
      });
      assert.equal(encodeCommand(loggedCommands(restarted).at(-1)!), encodeCommand(write(kept)));
      const entry = await (await restart()).store.getEntry('a');
      assert.equal([text(entry!.value), entry!.lease], ['3', lease.id]);
    }));
}

test('keeps the lease in puts that are in flight while the level is raised', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const lease = await leader.store.leases.grant({ ttlMs: 60_000 });
    const writers = [...lab.nodes.values()].map(async ({ id, store }) => {
      for (let n = 0; n < 10; n++) {
        const key = `${id}/${n}`;
        await Promise.all([store.put(key, '1', { lease }), store.put(key, '2', KEEP)]);
        assert.is((await store.getEntry(key))!.lease, lease.id, key);
        if (id === leader.id && n === 2) await leader.node.features.finish();
      }
    });
    await Promise.all(writers);
  }));

test('refuses keepLease from a client below level 7', () =>
  withLab(1, async (lab) => {
    const command = write(put('a', '', { keepTtl: true, keepLease: true }));
    await rejects(async () => lab.node(1).node.service.write(encodeCommand(command)), 'UNSUPPORTED');
  }));

test.run();
