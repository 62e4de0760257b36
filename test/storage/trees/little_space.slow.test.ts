/**
 * Tests a tree whose disk never has space for a whole merge, so it compacts in parts. It must still read
 * correctly, survive power cuts and finish compacting.
 */
import * as assert from 'uvu/assert';
import { LOSS_RULES } from '../../../src/storage/disk/memory_disk_nodes.ts';
import { test } from '../../support/suite.ts';
import { checkCrashPoint, recordCrashPoints, spreadOrder } from './crash_harness.ts';
import { Workload } from './crash_workload.ts';
import { runSeed } from './metamorphic_run.ts';
import { SEPARATING_TREE, TABLES_TREE } from './tables_subject.ts';
import type { TreeOptions, TreeSubject } from './tree_subject.ts';

const KIB = 1024;
const TABLE_BYTES = 10 * KIB;
const SEEDS = 2;
const CRASH_SAMPLES = 15;

/** The disk always reports just enough free space for one flush and two tables. */
const withLowSpace = (subject: TreeSubject): TreeSubject => ({
  ...subject,
  name: `${subject.name} with little room`,
  randomOptions: (random): TreeOptions => ({
    ...subject.randomOptions(random),
    tableSizeBytes: TABLE_BYTES,
  }),
  open: (disk, path, ports, options) => {
    const port = new Proxy(disk, {
      get: (target, name) => {
        if (name === 'spaceLeftBytes') return async () => 3.5 * TABLE_BYTES;
        const own: unknown = Reflect.get(target, name);
        return typeof own === 'function' ? own.bind(target) : own;
      },
    });
    return subject.open(port, path, ports, options);
  },
});
const LOW_SPACE_TREE = withLowSpace(TABLES_TREE);

test('the LSM tree matches a model under random operations when disk space is low', async () => {
  for (let seed = 1; seed <= SEEDS; seed++)
    await runSeed(
      [LOW_SPACE_TREE, withLowSpace(SEPARATING_TREE)],
      seed,
      { operations: 25, writes: 250, huge: false },
      2,
    );
});

test('loses no data when the power fails during a compaction split up by low disk space', async () => {
  const options = LOW_SPACE_TREE.smallOptions;
  const workload = new Workload(1, 12, 150);
  const cuts = await recordCrashPoints(LOW_SPACE_TREE, options, workload);
  const whole = await recordCrashPoints(TABLES_TREE, options, workload);
  assert.is.not(cuts.length, whole.length, 'it works otherwise than with any room');
  for (const [i, at] of spreadOrder(cuts.length).slice(0, CRASH_SAMPLES).entries())
    await checkCrashPoint(
      { subject: LOW_SPACE_TREE, options, workload },
      cuts[at - 1]!,
      LOSS_RULES[i % LOSS_RULES.length]!,
      i,
      0,
    );
});

test.run();
