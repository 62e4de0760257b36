/** Tests downloads of snapshots from RocksDB, where one snapshot serves a limited number of readers. */
// needs: level-rocksdb
import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { loadOrSkip } from '../storage/rocksdb/rocksdb_lab.ts';
import { killAll, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

test.after(killAll);

if (await loadOrSkip())
  test('finishes a hundred downloads that begin at once', async () => {
    await using store = await open({ path: temporaryDirectory(), config: { storage: { tree: 'rocksdb' } } });
    await store.put('key', 'a stored value');
    const downloads = await Promise.all(Array.from({ length: 100 }, () => store.snapshot()));
    for (const { chunks, sizeBytes } of downloads) {
      const bytes = await buffer(chunks);
      assert.is(bytes.length, sizeBytes);
      assert.ok(bytes.includes('a stored value'));
    }
  });

test.run();
