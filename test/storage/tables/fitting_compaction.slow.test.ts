/**
 * Tests compaction on a nearly full disk. A compaction that does not fit runs in parts and reaches the same
 * state.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { Compaction, Merge } from '../../../src/storage/tables/compaction/compaction_picker.ts';
import { fitToFreeSpace } from '../../../src/storage/tables/compaction/compaction_picker.ts';
import { bytesOfTables } from '../../../src/storage/tables/format/levels.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { type Cell, OPTIONS, SimulatedStore } from './paper_store.ts';

/**
 * Space for two tables of maximum size. A table can exceed the target size if its last key has several
 * versions.
 */
const FREE_BYTES = 2.5 * OPTIONS.tableSizeBytes;

/**
 * Returns a function that shrinks a compaction to fit `freeBytes`, assuming that the merge drops no records.
 */
function fitWithin(store: SimulatedStore, freeBytes: number): (picked: Compaction) => Compaction | undefined {
  const fits = (merge: Merge): boolean => bytesOfTables(merge.inputs.flat()) <= freeBytes;
  return (picked) => (picked.kind === 'move' ? picked : fitToFreeSpace(store.levels, picked, OPTIONS, fits));
}

test('compacts a simulated LSM tree fully when the free space fits only two tables', async () => {
  await fc.assert(
    fc.property(fc.integer(), fc.integer({ min: 50, max: 3_000 }), (seed, keys) => {
      const random = seeded(seed);
      const store = new SimulatedStore();
      const model = new Map<number, number>();
      for (let flush = 0; flush < 60; flush++) {
        store.flushRandom(random, keys, model);
        store.peakBytes = 0;
        const before = bytesOfTables(store.levels.all());
        store.compactUntilIdle(fitWithin(store, FREE_BYTES));
        assert.ok(store.peakBytes <= before + FREE_BYTES, `${store.peakBytes} B, from ${before} B`);
        if (flush % 10 === 9) assert.equal([...store.visible()].sort(), [...model].sort());
      }
      store.compactRevision = store.revision;
      store.compactUntilIdle(fitWithin(store, FREE_BYTES));
      assert.ok(store.levels.runCount() < OPTIONS.l0Trigger, 'level 0 is in order');
      assert.equal([...store.visible()].sort(), [...model].sort());
      const records = store.levels.all().reduce((sum, table) => sum + table.info.recordCount, 0);
      assert.ok(records <= 2.5 * model.size + 400, `${records} records for ${model.size} keys`);
    }),
    { numRuns: 6 },
  );
});

test('reclaims the space of deleted keys when the free space fits only two tables', () => {
  const store = new SimulatedStore();
  const put = (key: number, dead: boolean): Cell => ({ key, revision: ++store.revision, dead });
  for (let flush = 0; flush < 30; flush++) {
    store.flush(Array.from({ length: 100 }, (_, i) => put(i * 30 + flush, false)));
    store.compactUntilIdle();
  }
  const fullBytes = bytesOfTables(store.levels.all());
  const deleted = Array.from({ length: 3_000 }, (_, key) => key).filter((key) => key % 3 > 0);
  for (let flush = 0; flush < 20; flush++) {
    store.flush(deleted.filter((_, at) => at % 20 === flush).map((key) => put(key, true)));
    store.compactRevision = store.revision;
    store.compactUntilIdle(fitWithin(store, FREE_BYTES));
  }
  assert.is(store.visible().size, 1_000);
  const leftBytes = bytesOfTables(store.levels.all());
  assert.ok(leftBytes < 0.5 * fullBytes, `${leftBytes} of ${fullBytes} B`);
});

test.run();
