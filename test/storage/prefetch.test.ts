/** Tests that the shortcuts of a write's lookup skip only what cannot have the key. */
import { randomBytes } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import { test } from '../support/suite.ts';
import { SteppedPorts } from './stepped_ports.ts';

const NO_STATE = () => new Uint8Array(0);
const keyOf = (name: string) => Buffer.from(`\u0001${name}`);

async function openEngine(disk = new MemoryDisk(), maxLoadedBytes = 64 * 1024 * 1024) {
  const ports = new SteppedPorts();
  const tree = await TablesTree.open({ disk, path: '/tree', ports, settings: { blockCacheBytes: 0 } });
  const config = { memtableSizeBytes: 1024 * 1024, maxFrozenMemtables: 2 };
  const engine = new StorageEngine({ config, tree, ports, maxLoadedBytes });
  return {
    disk,
    tree,
    engine,
    put: (name: string, revision: number) =>
      engine.put(keyOf(name), new Uint8Array(8), revision, revision, 1, 0, 0, 0n, 0),
    revisions: (...names: string[]) => names.map((name) => engine.latest(keyOf(name))?.modRevision),
  };
}

test('finds the largest key in the active or a frozen memtable, in tables, and after a restart', async () => {
  const { disk, engine, put, revisions } = await openEngine();
  put('m', 1);
  put('b', 2);
  assert.equal(revisions('b', 'm', 'ma'), [2, 1, undefined]);
  const flushed = engine.checkpoint(2, 1, NO_STATE);
  assert.equal(revisions('b', 'm', 'ma'), [2, 1, undefined]);
  await flushed;
  put('a', 3);
  await engine.checkpoint(3, 1, NO_STATE);
  await engine.checkpoint(4, 1, NO_STATE);
  assert.equal(revisions('a', 'm', 'ma'), [3, 1, undefined], 'smaller keys and an empty memtable came later');
  await engine.close();
  const reopened = await openEngine(disk);
  assert.equal(reopened.revisions('a', 'm', 'ma'), [3, 1, undefined]);
  await reopened.engine.close();
});

test('finds keys from an installed snapshot when they sort after all earlier keys', async () => {
  const [source, target] = [await openEngine(), await openEngine()];
  source.put('z', 5);
  await source.engine.checkpoint(5, 1, NO_STATE);
  target.put('a', 1);
  await target.engine.checkpoint(1, 1, NO_STATE);
  const snapshot = await source.engine.snapshot();
  async function* records() {
    yield await snapshot.next(1024);
  }
  await target.engine.install(snapshot.applied, records());
  assert.equal(target.revisions('a', 'z'), [undefined, 5]);
  await Promise.all([source.engine.close(), target.engine.close()]);
});

test('skips the LSM tree lookup when keys are written in ascending order', async () => {
  const { engine, tree, put, revisions } = await openEngine();
  put('1', 1);
  await engine.checkpoint(1, 1, NO_STATE);
  tree.mayContain = tree.getNow = () => assert.unreachable('the tree was searched') as never;
  assert.is(engine.checkReadable({ keys: [keyOf('2')], ranges: [] }), undefined);
  put('2', 2);
  assert.equal(revisions('2', '3'), [2, undefined]);
  await engine.close();
});

test('reads each key of a batch from the LSM tree once and forgets it after the apply', async () => {
  const { engine, tree, put } = await openEngine();
  const names = ['a', 'b', 'c'];
  for (const name of names) put(name, 1);
  await engine.checkpoint(1, 1, NO_STATE);
  const blocksRead = () => tree.tableStats().cache.cacheMisses;
  const keys = names.map(keyOf);
  for (const key of keys) engine.checkReadable({ keys: [key], ranges: [] });
  for (const key of keys) assert.is(engine.latest(key)?.modRevision, 1);
  assert.is(blocksRead(), 3);
  for (const name of names) put(name, 2);
  engine.afterEntry(2, 1, NO_STATE);
  await engine.checkpoint(2, 1, NO_STATE);
  for (const key of keys) assert.is(engine.latest(key)?.modRevision, 2);
  await engine.close();
});

test('searches the LSM tree only once for an absent key that passes the Bloom filter', async () => {
  const { engine, tree, put } = await openEngine();
  put('z', 1);
  await engine.checkpoint(1, 1, NO_STATE);
  let searches = 0;
  tree.mayContain = () => true;
  tree.getNow = () => void searches++;
  const keys = ['a', 'b'].map(keyOf);
  for (const key of keys) engine.checkReadable({ keys: [key], ranges: [] });
  for (const key of keys) assert.is(engine.latest(key), undefined);
  assert.is(searches, 2);
  await engine.close();
});

test('keeps within its limit what it reads ahead, and charges repeated reads once all the same', async () => {
  const limitBytes = 100_000;
  for (const valueBytes of [10_000, 40_000]) {
    const { engine } = await openEngine(undefined, limitBytes);
    const keys = Array.from({ length: 20 }, (_, n) => keyOf(`key ${n}`));
    for (const key of keys) engine.put(key, randomBytes(valueBytes), 1, 1, 1, 0, 0, 0n, 0);
    await engine.checkpoint(1, 1, NO_STATE);
    for (const key of keys) engine.checkReadable({ keys: [key], ranges: [] });
    for (const key of [...keys, ...keys]) assert.is(engine.latest(key)?.value.length, valueBytes);
    assert.ok(
      engine.prefetchedBytes > 0 && engine.prefetchedBytes <= limitBytes,
      `${engine.prefetchedBytes}`,
    );
    engine.afterEntry(2, 1, NO_STATE);
    assert.is(engine.prefetchedBytes, 0);
    let charges = 0;
    const repeated = Array.from({ length: 5 }, () => keys).flat();
    engine.checkReadable({ keys: repeated, ranges: [] }, { charge: () => void charges++ });
    assert.is(charges, valueBytes === 40_000 ? keys.length : repeated.length, 'only costly reads are kept');
    await engine.close();
  }
});

test('frees prefetched records when their writes are rejected', async () => {
  const { engine, put } = await openEngine();
  const names = Array.from({ length: 100 }, (_, n) => `key ${n}`);
  for (const name of names) put(name, 1);
  await engine.checkpoint(1, 1, NO_STATE);
  const refused = names.map((name) => {
    const key = keyOf(name);
    engine.checkReadable({ keys: [key], ranges: [] });
    return new WeakRef(key);
  });
  setFlagsFromString('--expose-gc');
  const held = async (): Promise<number> => {
    await nextTurn();
    runInNewContext('gc')();
    return refused.filter((key) => key.deref() !== undefined).length;
  };
  assert.is(await held(), 1);
  engine.releaseIdleMemory();
  assert.is(await held(), 0);
  await engine.close();
});

test.run();
