/**
 * Randomised schedules (see schedule.ts). A failure reports its seed. `RAFT_SEED=17 node
 * build/test/raft/schedules.test.js` runs only that seed, and `RAFT_SEEDS=5000 RAFT_FROM=1000` runs a range
 * of seeds.
 */

import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { runSchedules } from './schedule.ts';

const STEPS = 1500;

function envNumber(name: string, otherwise: number): number {
  const value = process.env[name];
  return value === undefined ? otherwise : Number(value);
}

test('keeps the Raft invariants under random faults and makes progress once they end', () => {
  const only = envNumber('RAFT_SEED', 0);
  const from = only > 0 ? only : envNumber('RAFT_FROM', 1);
  const count = only > 0 ? 1 : envNumber('RAFT_SEEDS', 300);
  const { total, failures } = runSchedules(from, count, STEPS);
  assert.is(failures.join('\n'), '');
  if (only > 0) return;
  // Check that the cluster makes progress despite the faults. Otherwise the runs test nothing.
  for (const [what, sum] of Object.entries(total))
    assert.ok(sum >= count / 4, `${what}: ${sum} in ${count} runs`);
});

test('reproduces the same Raft simulation run from the same seed', () => {
  assert.equal(runSchedules(7, 3, 300), runSchedules(7, 3, 300));
});

test.run();
