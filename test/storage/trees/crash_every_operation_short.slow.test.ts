/**
 * Tests a tree under power cuts, second power cuts during recovery and failing disk operations. No
 * acknowledged write may be lost and no partial write may be visible. This test samples the operations;
 * crash_every_operation.slow.test.ts covers them all.
 *
 * KVORUM_CRASH_CUTS: the number of samples per fault kind.
 */

import * as assert from 'uvu/assert';
import type { Disk } from '../../../src/storage/disk/disk.ts';
import { LOSS_RULES } from '../../../src/storage/disk/memory_disk_nodes.ts';
import { scaledBudget } from '../../support/budget.ts';
import { test } from '../../support/suite.ts';
import { checkCrashPoint, checkFault, recordCrashPoints, spreadOrder } from './crash_harness.ts';
import { Workload } from './crash_workload.ts';
import { DISK_PORT_SUBJECTS, selectedSubjects } from './subjects_here.ts';
import { TABLES_TREE } from './tables_subject.ts';
import type { TreeSubject } from './tree_subject.ts';

const CRASH_SAMPLES = Number(process.env['KVORUM_CRASH_CUTS'] ?? scaledBudget(40));
const workload = new Workload(1, 9, 50);

for (const subject of selectedSubjects(DISK_PORT_SUBJECTS)) {
  const trial = { subject, options: subject.smallOptions, workload };
  const cuts = await recordCrashPoints(subject, subject.smallOptions, workload);

  test(`${subject.name}: recovers from power cuts at sampled disk operations`, async () => {
    assert.ok(cuts.length > 20, `${cuts.length} operations: too few to show anything`);
    for (const [i, at] of spreadOrder(cuts.length).slice(0, CRASH_SAMPLES).entries())
      await checkCrashPoint(trial, cuts[at - 1]!, LOSS_RULES[i % LOSS_RULES.length]!, i, i % 6 === 0 ? 3 : 0);
  });

  for (const fault of ['EIO', 'ENOSPC', 'power'] as const) {
    test(`${subject.name}: recovers when a fault (${fault}) is injected at sampled disk operations`, async () => {
      for (const [i, at] of spreadOrder(cuts.length)
        .slice(0, Math.ceil(CRASH_SAMPLES / 5))
        .entries())
        await checkFault(trial, fault, at, i);
    });
  }
}

/** Runs all power cuts against a tree whose disk acknowledges some operations without performing them. */
async function crashWithSkippedOps(lazy: Partial<Disk>): Promise<string> {
  const subject: TreeSubject = {
    ...TABLES_TREE,
    open: (disk, path, ports, options) => {
      const port = new Proxy(disk, {
        get: (target, name) => {
          const own: unknown = Reflect.get(lazy, name) ?? Reflect.get(target, name);
          return typeof own === 'function' ? own.bind(target) : own;
        },
      });
      return TABLES_TREE.open(port, path, ports, options);
    },
  };
  const trial = { subject, options: {}, workload };
  try {
    for (const [i, cut] of (await recordCrashPoints(subject, {}, workload)).entries())
      for (const rule of LOSS_RULES) await checkCrashPoint(trial, cut, rule, i, 0);
  } catch (error) {
    return String(error);
  }
  return 'nothing';
}

test('the crash test catches an LSM tree that skips directory fsyncs or leaks files', async () => {
  assert.match(await crashWithSkippedOps({ syncDirectory: async () => undefined }), 'durable is');
  assert.match(await crashWithSkippedOps({ remove: async () => undefined }), 'files left behind');
});

test.run();
