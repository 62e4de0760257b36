/** Tests that the tree refuses a manifest that would lose data, and keeps the old one. */
import * as assert from 'uvu/assert';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { readManifest } from '../../../src/storage/tables/format/manifest.ts';
import { TableStore } from '../../../src/storage/tables/table_store.ts';
import { failureOf } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { flushMemtable, openTestTree, PATH, records, stateAt } from './tree_lab.ts';

test('refuses a flush whose applied index is below the durable one', async () => {
  const tree = await openTestTree({ disk: new MemoryDisk() });
  await flushMemtable(tree, records(0, 5, 1), stateAt(10));
  const { message } = await failureOf(() => flushMemtable(tree, records(5, 9, 6), stateAt(9)));
  assert.match(message, /a flush at index 9 follows one at 10/);
  assert.is(tree.durable?.index, 10);
  await tree.close();
});

test('stops before the manifest names a table that was not written', async () => {
  const disk = new MemoryDisk();
  const tree = await openTestTree({ disk });
  await flushMemtable(tree, records(0, 5, 1), stateAt(10));
  await tree.close();
  const store = await TableStore.open({ disk, path: PATH, ports: realPorts(), blockCacheBytes: 0 });
  const unwritten = { ...store.levels.files()[0]!, fileNumber: store.reserve(1).first };
  const change = { levels: () => store.levels.withFlush([unwritten], 0), added: [] };
  assert.match((await failureOf(() => store.commit(change))).message, /which was not written for it/);
  assert.is(store.failure?.code, 'INTERNAL');
  assert.is((await readManifest(disk, PATH))?.levels.files().length, 1);
  await store.close();
});

test.run();
