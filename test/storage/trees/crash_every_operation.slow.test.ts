/**
 * Cuts the power at every disk operation of a tree under every loss rule, and again during recovery. Also
 * fails every operation with EIO, with ENOSPC and permanently.
 *
 * KVORUM_CRASH_MS: the time budget per tree and fault kind. The first cases are spread over the whole
 * workload.
 *
 * KVORUM_CRASH_FLUSHES: the number of flushes in the workload.
 */

import * as assert from 'uvu/assert';
import { LOSS_RULES } from '../../../src/storage/disk/memory_disk_nodes.ts';
import { timeBudgetMs } from '../../support/budget.ts';
import { test } from '../../support/suite.ts';
import { checkCrashPoint, checkFault, recordCrashPoints, spreadOrder } from './crash_harness.ts';
import { Workload } from './crash_workload.ts';
import { DISK_PORT_SUBJECTS, selectedSubjects } from './subjects_here.ts';

const BUDGET_MS = timeBudgetMs(40_000, 'KVORUM_CRASH_MS');
/** Small enough that every test run cuts the power at every operation under every loss rule. */
const SMALL_WORKLOAD = new Workload(3, 10, 16);
const workload = new Workload(2, Number(process.env['KVORUM_CRASH_FLUSHES'] ?? 12), 40);

for (const subject of selectedSubjects(DISK_PORT_SUBJECTS)) {
  const trial = { subject, options: subject.smallOptions, workload };
  const cuts = await recordCrashPoints(subject, subject.smallOptions, workload);
  const order = spreadOrder(cuts.length);

  test(`${subject.name}: recovers from a power cut at every step of a small workload, in every loss mode`, async () => {
    const small = { ...trial, workload: SMALL_WORKLOAD };
    const all = await recordCrashPoints(subject, subject.smallOptions, SMALL_WORKLOAD);
    for (const [r, rule] of LOSS_RULES.entries())
      for (const [i, cut] of all.entries()) await checkCrashPoint(small, cut, rule, i * 5 + r, 0);
    console.log(`${subject.name}: all ${5 * all.length} power cuts of ${all.length} operations`);
    assert.ok(all.length > 100, `${all.length} operations: too few to show anything`);
  });

  test(`${subject.name}: recovers from as many power cut points and loss modes as time allows`, async () => {
    const until = performance.now() + BUDGET_MS;
    let met = 0;
    let recoveries = 0;
    for (const [r, rule] of LOSS_RULES.entries()) {
      for (const [i, at] of order.entries()) {
        if (met >= 50 && performance.now() > until) break;
        recoveries += await checkCrashPoint(trial, cuts[at - 1]!, rule, i * 5 + r, (i + r) % 8 === 0 ? 4 : 0);
        met++;
      }
    }
    console.log(`${subject.name}: ${met} of ${5 * cuts.length} power cuts, ${recoveries} recoveries`);
  });

  for (const fault of ['EIO', 'ENOSPC', 'power'] as const) {
    test(`${subject.name}: recovers from a fault (${fault}) at as many disk operations as time allows`, async () => {
      const until = performance.now() + BUDGET_MS / 3;
      let met = 0;
      for (const at of order) {
        if (met >= 20 && performance.now() > until) break;
        await checkFault(trial, fault, at, at);
        met++;
      }
      console.log(`${subject.name}: ${fault} at ${met} of ${cuts.length} operations`);
    });
  }
}

test.run();
