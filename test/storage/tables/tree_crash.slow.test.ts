/**
 * Tests power cuts during flushes, compactions and installs. The tree must recover the complete state that
 * `durable` reports and leave no stray files. This is a sample; crash_every_operation.slow.test.ts is
 * exhaustive.
 */

import * as assert from 'uvu/assert';
import type { StoredRecord } from '../../../src/foundation/record.ts';
import type { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../../src/storage/disk/memory_disk_nodes.ts';
import { verifyTree } from '../../../src/storage/tables/verify_tree.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { formatRecords } from '../record_model.ts';
import { freshDisk } from '../trees/crash_harness.ts';
import { allVersions, History, openTestTree, outcome, PATH, records, stateAt } from './tree_lab.ts';

async function assertCleanDirectory(disk: MemoryDisk, tables: number, what: string): Promise<void> {
  assert.equal(await disk.list(PATH), ['MANIFEST', 'tables'], what);
  assert.is((await disk.list(`${PATH}/tables`)).length, tables, `${what}: files`);
  assert.equal((await verifyTree(disk, PATH)).damages, [], what);
}

const history = new History(4, 9, 60);

/**
 * Runs the history with a power cut at the given disk operation. Returns the last acknowledged index, or
 * undefined if the history finished first.
 */
async function runUntilCrash(disk: MemoryDisk, operation: number): Promise<number | undefined> {
  let acknowledged = 0;
  disk.crashAt(operation);
  const result = await outcome(
    (async () => {
      const tree = await openTestTree({ disk });
      try {
        await history.run(tree, (index) => {
          acknowledged = index;
        });
        assert.ok(tree.tableStats().compactions > 1, 'there is compaction to cut');
      } finally {
        await tree.close();
      }
    })(),
  );
  if (result === 'done' && !disk.down) return undefined;
  if (result !== 'done') assert.ok(['STORAGE_FAILED', 'IO'].includes(result), result);
  return acknowledged;
}

test('recovers the LSM tree after a power cut at any point of a flush or compaction', async () => {
  let cuts = 0;
  for (let operation = 1; ; operation += operation < 40 ? 1 : 5) {
    const rule = LOSS_RULES[operation % LOSS_RULES.length]!;
    const what = `operation ${operation}, rule ${rule}`;
    const disk = await freshDisk();
    const acknowledged = await runUntilCrash(disk, operation);
    if (acknowledged === undefined) break;
    cuts++;
    disk.crash(rule, seeded(operation));
    const tree = await openTestTree({ disk });
    const index = tree.durable?.index ?? 0;
    assert.ok(index === acknowledged || index === acknowledged + 1, `${what}: ${index} of ${acknowledged}`);
    if (index > 0) assert.equal(tree.durable, stateAt(index), what);
    const compacted = history.compactions[acknowledged]!;
    history.assertContent(await allVersions(tree), index, compacted, what);
    await tree.settled();
    await assertCleanDirectory(disk, tree.tableStats().cache.openTables, what);
    history.assertContent(await allVersions(tree), index, compacted, `${what}, settled`);
    await tree.flush({ recordCount: 0, dataBytes: 0, records: () => [].values() }, stateAt(index + 1));
    await tree.close();
  }
  assert.ok(cuts > 60, `${cuts} cuts`);
});

test('keeps the old or the new data after a power cut at any point of a snapshot installation', async () => {
  const old = records(0, 300, 1);
  const next = records(100, 500, 1_000);
  async function* stream(list: readonly StoredRecord[]): AsyncGenerator<StoredRecord[], void, void> {
    for (let at = 0; at < list.length; at += 64) yield list.slice(at, at + 64);
  }
  for (const rule of LOSS_RULES) {
    let finished = false;
    for (let operation = 1; !finished; operation++) {
      const what = `operation ${operation}, rule ${rule}`;
      const disk = await freshDisk();
      const tree = await openTestTree({ disk });
      await tree.install(stateAt(5), stream(old));
      disk.crashAt(operation);
      const result = await outcome(tree.install(stateAt(9), stream(next)));
      await tree.close();
      finished = result === 'done' && !disk.down;
      if (result === 'done') assert.is(tree.durable?.index, 9);
      disk.crash(rule, seeded(operation));
      const again = await openTestTree({ disk });
      const index = again.durable?.index;
      assert.ok(index === 9 || (index === 5 && result !== 'done'), `${what}: ${index}`);
      assert.equal(formatRecords(await allVersions(again)), formatRecords(index === 9 ? next : old), what);
      await assertCleanDirectory(disk, again.tableStats().cache.openTables, what);
      await again.close();
    }
  }
});

test.run();
