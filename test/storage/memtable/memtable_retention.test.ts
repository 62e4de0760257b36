/** Tests how many flushed memtables the engine keeps for point reads, and that they never hide a version. */
import * as assert from 'uvu/assert';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../../src/storage/engine/engine.ts';
import { StoreMemory } from '../../../src/storage/process_memory.ts';
import { TablesTree } from '../../../src/storage/tables/tables_tree.ts';
import { test } from '../../support/suite.ts';
import { AsyncTree } from '../async_tree.ts';
import { SteppedPorts } from '../stepped_ports.ts';

const MIB = 1024 * 1024;
const VALUE = new Uint8Array(1024);
const MEMTABLE_BYTES = 2 * MIB;
const KEYS_PER_MEMTABLE = 1_800;
const NO_STATE = () => new Uint8Array(0);

async function createFixture(mayRetain: (memtables: number) => boolean, isRead = true) {
  const ports = new SteppedPorts();
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const config = { memtableSizeBytes: MEMTABLE_BYTES, maxFrozenMemtables: 2 };
  const engine = new StorageEngine({ config, tree, ports, retainsFlushed: true, mayRetain });
  const written = new Map<number, number>();
  let revision = 0;
  let random = 1;
  /** Reads and overwrites random keys for some memtables. Returns the share of reads that reach the tree. */
  const overwrite = async (keys: number, memtables: number): Promise<number> => {
    const [getsBefore, count] = [tree.gets, memtables * KEYS_PER_MEMTABLE];
    for (let n = 0; n < count; n++) {
      random = (random * 48_271) % 0x7fffffff;
      const id = random % keys;
      const key = Buffer.from(`\u0001${id}`);
      if (!isRead) await engine.load({ keys: [key], ranges: [] });
      const record = isRead ? await engine.get(key, Number.MAX_SAFE_INTEGER) : engine.latest(key);
      assert.is(record?.modRevision, written.get(id));
      written.set(id, ++revision);
      engine.put(key, VALUE, revision, 1, 1, 0, 0, 0n, 0);
      engine.afterEntry(revision, 1, NO_STATE);
      while (engine.stats().frozenMemtables > 0) await new Promise((resolve) => setImmediate(resolve));
    }
    return (tree.gets - getsBefore) / count;
  };
  return { engine, overwrite };
}

async function settledTreeShare(keys: number, mayRetain: (memtables: number) => boolean): Promise<number> {
  const { engine, overwrite } = await createFixture(mayRetain);
  await overwrite(keys, 6);
  const share = await overwrite(keys, 2);
  await engine.close();
  return share;
}

test('keeps a working set of a few memtables when there is memory for it', async () => {
  const keys = 1.5 * KEYS_PER_MEMTABLE;
  const [plenty, scarce] = [
    await settledTreeShare(keys, () => true),
    await settledTreeShare(keys, () => false),
  ];
  assert.ok(plenty < 0.15, `${plenty} of the reads reach the tree`);
  assert.ok(scarce > 0.3, `${scarce} of the reads reach the tree`);
});

test('asks for no second memtable when the working set is far larger', async () => {
  const asked: number[] = [];
  await settledTreeShare(100 * KEYS_PER_MEMTABLE, (memtables) => asked.push(memtables) > 0);
  assert.equal(asked, []);
});

test('asks for no second memtable when only writes look keys up', async () => {
  const asked: number[] = [];
  const { engine, overwrite } = await createFixture((memtables) => asked.push(memtables) > 0, false);
  await overwrite(1.5 * KEYS_PER_MEMTABLE, 4);
  await engine.close();
  assert.equal(asked, []);
});

test('gives memtables up when memory gets short', async () => {
  let hasMemory = true;
  const { engine, overwrite } = await createFixture(() => hasMemory);
  await overwrite(1.5 * KEYS_PER_MEMTABLE, 6);
  hasMemory = false;
  await overwrite(1.5 * KEYS_PER_MEMTABLE, 1);
  assert.ok((await overwrite(1.5 * KEYS_PER_MEMTABLE, 2)) > 0.3);
  await engine.close();
});

test('retains large memtables within a quarter of the cache, and none when memory is short', () => {
  const { storage } = parseConfig({ storage: { memtableSizeBytes: 64 * MIB } });
  const memory = (availableBytes: number) =>
    new StoreMemory(storage, { limitBytes: 2304 * MIB, availableBytes: () => availableBytes });
  assert.ok(memory(1024 * MIB).mayRetain(2));
  assert.not(memory(1024 * MIB).mayRetain(3));
  assert.not(memory(256 * MIB).mayRetain(2));
});

test.run();
