/** Tests merges of compressed tables after compression was turned off. */
import * as assert from 'uvu/assert';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { TablesTree } from '../../../src/storage/tables/tables_tree.ts';
import { bytes } from '../../support/bytes.ts';
import { test } from '../../support/suite.ts';
import { plainRecord, runOf } from '../record_model.ts';
import { stateAt } from '../trees/tree_checks.ts';

const KIB = 1024;
const KEYS = 200;
const VALUE = bytes('x'.repeat(10 * KIB));
const PLAIN_BYTES = KEYS * VALUE.length;

/** Merges a highly compressed run with a small one, without compression. Returns the size of the tables. */
async function bytesAfterMerge(capacityBytes: number, reclaims = false): Promise<number> {
  const disk = new MemoryDisk({ capacityBytes });
  await disk.makeDirectory('/tree');
  const large = Array.from({ length: KEYS }, (_, i) => plainRecord(`b${i}`, 1, VALUE));
  const around = ['a', 'c'].map((key) => plainRecord(key, 2, VALUE));
  let sizeBytes = 0;
  for (const [index, compression, records] of [
    [1, 'lz4', large],
    [2, 'none', around],
  ] as const) {
    const settings = { compression, tableSizeBytes: 32 * KIB, l0Trigger: reclaims ? 4 : 2 };
    const tree = await TablesTree.open({ disk, path: '/tree', ports: realPorts(), settings });
    try {
      await tree.flush(runOf(records), stateAt(index));
      tree.compact(reclaims ? index : 0);
      if (reclaims) await tree.reclaim({});
      await tree.settled();
      assert.equal((await tree.get(large[7]!.key, 2))?.value, Buffer.from(VALUE));
      assert.is(tree.stats().metrics?.['compactions'], index - 1);
      ({ sizeBytes } = tree.stats());
    } finally {
      await tree.close();
    }
  }
  return sizeBytes;
}

test('writes uncompressed blocks in a compaction when the disk has ample space', async () => {
  assert.ok((await bytesAfterMerge(100 * PLAIN_BYTES)) > PLAIN_BYTES);
});

test('keeps blocks compressed in a compaction when they would not fit on the disk otherwise', async () => {
  assert.ok((await bytesAfterMerge(PLAIN_BYTES / 2)) < PLAIN_BYTES / 10);
});

test('keeps blocks compressed when space is reclaimed', async () => {
  assert.ok((await bytesAfterMerge(100 * PLAIN_BYTES, true)) < PLAIN_BYTES / 10);
});

test.run();
