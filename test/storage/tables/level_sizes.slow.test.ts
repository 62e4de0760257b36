/** Tests that a tree's levels fit the flushes that arrive, which a small budget of memory keeps small. */
import * as assert from 'uvu/assert';
import { MIN_BUDGET_BYTES, planMemory } from '../../../src/foundation/settings/memory_budget.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { plainRecord, runOf } from '../record_model.ts';
import { keyOf, openTestTree, stateAt } from './tree_lab.ts';

const MIB = 1024 * 1024;
const VALUE = new Uint8Array(4_000);

/** Returns the bytes that the tree writes for each byte flushed. */
async function amplification(flushMib: number, wantedMib: number, totalMib: number): Promise<number> {
  const sizes = { blockSizeBytes: 16 * 1024, tableSizeBytes: 8 * MIB, growth: 10 };
  const settings = { ...sizes, firstFlushBytes: wantedMib * MIB, levelBaseBytes: 4 * wantedMib * MIB };
  const tree = await openTestTree({ disk: new MemoryDisk(), settings });
  const random = seeded(1);
  for (let revision = 1; revision <= totalMib / flushMib; revision++) {
    const ids = new Set(Array.from({ length: flushMib * 256 }, () => Math.floor(random() * 1e6)));
    const records = [...ids].sort((a, b) => a - b).map((id) => plainRecord(keyOf(id), revision, VALUE));
    await tree.flush(runOf(records), stateAt(revision));
    await tree.settled();
  }
  const { writeAmplification } = tree.tableStats();
  await tree.close();
  return writeAmplification;
}

test('writes no more when the tree wants larger flushes than it gets', async () => {
  const fitting = await amplification(1, 1, 120);
  const wantingMore = await amplification(1, 16, 120);
  assert.ok(wantingMore <= 1.1 * fitting && fitting < 11, `${wantingMore}, ${fitting}`);
});

test('writes each byte less than eleven times with any budget, in a store of a quarter of the scale', async () => {
  for (let budgetBytes = MIN_BUDGET_BYTES; budgetBytes <= 1024 * MIB; budgetBytes *= 2) {
    const { memtableSizeBytes, largestMemtableBytes } = planMemory(budgetBytes);
    const written = await amplification(memtableSizeBytes / MIB / 4, largestMemtableBytes / MIB / 4, 120);
    assert.ok(written < 11, `${written} with ${budgetBytes / MIB} MiB`);
  }
});

test.run();
