/**
 * Tests the replacement of unresponsive members while links, processes and leaders fail. No write may be
 * lost, and all simulator invariants must hold.
 */
import * as assert from 'uvu/assert';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { test } from '../support/suite.ts';
import { drawFaultPlan } from './harness/faults/draw_fault_plan.ts';
import type { FaultPlan, FaultStep } from './harness/faults/fault_plan.ts';
import { runSeed } from './harness/run.ts';

/**
 * Seeds whose runs have idle periods. Other runs end before a member has been down long enough to be
 * replaced.
 */
const SEEDS = [10, 21, 114, 159];
const DOWNTIME_MS = 20_000;

function planOf(seed: number): FaultPlan {
  const { steps } = drawFaultPlan({
    nodes: 3,
    horizonMs: 45_000,
    meanGapMs: 4_000,
    random: new SeededRandom(seed).fork('test'),
    kinds: ['partition', 'oneWay', 'pause', 'drop', 'moveLeader', 'crash', 'leaderChurn'],
  });
  const deaths: FaultStep[] = [
    { id: 1_001, atMs: 300, kind: 'addMember', durationMs: 0 },
    { id: 1_002, atMs: 14_000, kind: 'stop', node: 'follower', durationMs: DOWNTIME_MS },
    { id: 1_003, atMs: 24_000, kind: 'addMember', durationMs: 0 },
    { id: 1_004, atMs: 36_000, kind: 'crash', node: 'leader', loss: 'all', durationMs: DOWNTIME_MS },
  ];
  return { version: 1, steps: [...steps, ...deaths].sort((a, b) => a.atMs - b.atMs) };
}

test('replaces dead members during other simulated faults without losing data', async () => {
  for (const seed of SEEDS) {
    const { failure, trace } = await runSeed({
      ...{ seed, nodes: 3, ops: 400, record: true, parts: [], faults: planOf(seed) },
      config: { membership: { replaceAfterMs: 4_000, newLeaderWaitMs: 1_000 } },
    });
    assert.is(failure, undefined, `seed ${seed}: ${failure?.message}`);
    const replaced = trace!.filter(({ label }) => label.includes('replacing an unresponsive member'));
    assert.ok(replaced.length > 0, `seed ${seed} replaces nobody`);
  }
});

test.run();
