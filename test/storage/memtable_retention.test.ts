/** Tests that the flushed memtable that the engine keeps for point reads never hides a version. */
import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import { test } from '../suite.ts';
import { AsyncTree } from './async_tree.ts';
import { SteppedPorts } from './stepped_ports.ts';

const MIB = 1024 * 1024;
const VALUE = new Uint8Array(1024);
const MEMTABLE_BYTES = 2 * MIB;
const KEYS_PER_MEMTABLE = 1_800;
const NO_STATE = () => new Uint8Array(0);

async function createFixture(retainsFlushed: boolean) {
  const ports = new SteppedPorts();
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const config = { memtableSizeBytes: MEMTABLE_BYTES, maxFrozenMemtables: 2 };
  const engine = new StorageEngine({ config, tree, ports, retainsFlushed });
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
      assert.is((await engine.get(key, Number.MAX_SAFE_INTEGER))?.modRevision, written.get(id));
      written.set(id, ++revision);
      engine.put(key, VALUE, revision, 1, 1, 0, 0, 0n, 0);
      engine.afterEntry(revision, 1, NO_STATE);
      while (engine.stats().frozenMemtables > 0) await new Promise((resolve) => setImmediate(resolve));
    }
    return (tree.gets - getsBefore) / count;
  };
  return { engine, overwrite };
}

async function settledTreeShare(keys: number, retainsFlushed: boolean): Promise<number> {
  const { engine, overwrite } = await createFixture(retainsFlushed);
  await overwrite(keys, 6);
  const share = await overwrite(keys, 2);
  await engine.close();
  return share;
}

test('serves the newest versions with fewer table reads when a flushed memtable is retained', async () => {
  const keys = 1.5 * KEYS_PER_MEMTABLE;
  const [retaining, plain] = [await settledTreeShare(keys, true), await settledTreeShare(keys, false)];
  assert.ok(retaining > 0.3, `${retaining} of the reads reach the tree`);
  assert.ok(retaining < plain - 0.1, `${retaining} of the reads reach the tree, and otherwise ${plain}`);
});

test.run();
