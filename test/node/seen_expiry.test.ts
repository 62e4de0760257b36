/** Tests that no write sees a key that has expired and that the leader's periodic check has not deleted. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { withLab } from './cluster_lab.ts';
import { startSingleNode } from './single_node.ts';

useVirtualTime();

const TTL_MS = 30;

/** Each call returns whether it has taken the key for a living one. */
const CALLS: Record<string, (store: Store, key: string, revision: number) => Promise<boolean>> = {
  compare: async (store, key) => (await store.txn({ compare: [{ key, value: '1' }], then: [] })).succeeded,
  'nested compare': async (store, key) => {
    const put = { type: 'put', key: `seen ${key}`, value: '' } as const;
    await store.txn({ then: [{ type: 'txn', compare: [{ key, value: '1' }], then: [put] }] });
    return (await store.get(put.key)) !== undefined;
  },
  get: async (store, key) => {
    const [found] = (await store.txn({ then: [{ type: 'get', key }] })).results;
    return found?.type === 'get' && found.entry !== undefined;
  },
  range: async (store, key) => {
    const [found] = (await store.txn({ then: [{ type: 'range', prefix: key }] })).results;
    return found?.type === 'range' && found.entries.length > 0;
  },
  ifRevision: async (store, key, ifRevision) =>
    (await codeOf(store.put(key, '2', { ifRevision }))) !== 'CONDITION_FAILED',
  ifAbsent: async (store, key) =>
    (await codeOf(store.put(key, '2', { ifAbsent: true }))) === 'CONDITION_FAILED',
  prevKv: async (store, key) => {
    const [put] = (await store.txn({ then: [{ type: 'put', key, value: '2', prevKv: true }] })).results;
    return put?.type === 'put' && put.previous !== undefined;
  },
  ignoreValue: async (store, key) =>
    (await codeOf(store.txn({ then: [{ type: 'put', key, ignoreValue: true }] }))) !== 'KEY_NOT_FOUND',
  touch: async (store, key) => {
    await store.touch(key, { ttlMs: 60_000 });
    return (await store.get(key)) !== undefined;
  },
  delete: async (store, key) => (await store.delete(key)).deleted,
  deleteRange: async (store, key) => (await store.deleteRange({ prefix: key })).deleted > 0,
  increment: async (store, key) => (await store.increment(key)) !== 1,
};

async function callsThatSee(store: Store): Promise<string[]> {
  const names: string[] = [];
  for (const [name, sees] of Object.entries(CALLS)) {
    const { revision } = await store.put(`${name}/`, '1', { ttlMs: TTL_MS });
    blockFor(TTL_MS + 5);
    if (await sees(store, `${name}/`, revision)) names.push(name);
  }
  return names;
}

for (const [durability, batching] of [
  ['os', 'turn'],
  ['fsync', 'turn'],
  ['fsync', 'io'],
] as const)
  test(`hides an expired key from the writes of a single node (${durability}, ${batching})`, async () => {
    const options = { ports: testPorts, embedded: batching === 'turn' };
    const { store } = await startSingleNode(new MemoryDisk(), { storage: { durability } }, batching, options);
    assert.equal(await callsThatSee(store).finally(() => store.close()), []);
  });

test('hides an expired key from the writes of a leader and a follower', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    assert.equal(await callsThatSee(leader.store), []);
    await leader.store.deleteRange({ prefix: 'i' });
    assert.equal(await callsThatSee(lab.follower(leader).store), []);
  }));

test('hides more expired keys than one command deletes', () =>
  withLab(1, async (lab) => {
    const { store } = await lab.leader();
    for (const prefix of ['a', 'b']) {
      const keys = Array.from({ length: 2_500 }, (_, i) => `${prefix}${i}`);
      await Promise.all(keys.map((key) => store.put(key, '1', { ttlMs: 500 })));
      blockFor(505);
      if (prefix === 'a') assert.is((await store.deleteRange({ prefix })).deleted, 0);
      else assert.not.ok(await CALLS['compare']!(store, 'b999', 0));
    }
  }));

test('hides an expired key from a new leader that has not yet applied its put', () =>
  withLab(3, async (lab) => {
    const old = await lab.leader();
    await old.store.put('code', '1', { ttlMs: TTL_MS });
    lab.crash(old.id);
    const stores = [...lab.nodes.values()];
    const isLeading = ({ node }: (typeof stores)[0]) => node.parts.replication.raft.role === 'leader';
    while (!stores.some(isLeading)) await new Promise(setImmediate);
    assert.not.ok(await CALLS['compare']!(stores.find(isLeading)!.store, 'code', 0));
  }));

test.run();
