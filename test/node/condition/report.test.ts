/** Tests that a status carries every condition whole, and that older and newer releases are understood. */
import * as assert from 'uvu/assert';
import {
  type Condition,
  conditionMetrics,
  conditionOf,
  HEALTHY,
  healthOf,
  PARTS,
  STATES,
} from '../../../src/service/condition.ts';
import { test } from '../../support/suite.ts';

const ALL = PARTS.reduce<Condition[]>(
  (conditions, part) => conditions.flatMap((one) => STATES[part].map((state) => ({ ...one, [part]: state }))),
  [HEALTHY],
);

test('reads every condition back from its status', () => {
  assert.is(ALL.length, 3_456);
  for (const condition of ALL) {
    const status = { health: healthOf(condition, 'STORAGE_FAILED'), metrics: conditionMetrics(condition) };
    assert.equal(conditionOf(status), condition);
  }
});

test('adds no metric to the status of a healthy node, and keeps those that older peers read', () => {
  assert.equal(conditionMetrics(HEALTHY), {});
  const metrics = conditionMetrics({ ...HEALTHY, space: 'reclaiming', candidacy: 'aside' });
  assert.equal([metrics['storage_reclaiming_space'], metrics['stands_aside']], [1, 1]);
});

test('understands the status of an older release, and takes an unknown health as a failure', () => {
  for (const [health, metrics, expected] of [
    ['ok', { storage_reclaiming_space: 1 }, { space: 'reclaiming' }],
    ['NO_SPACE', {}, { space: 'full' }],
    ['CORRUPT', {}, { data: 'repairing' }],
    ['UNAVAILABLE', {}, { data: 'missing' }],
    ['REMOVED', {}, { life: 'removed' }],
    ['DISK_STALLED', { stands_aside: 1 }, { pace: 'stalled', candidacy: 'aside' }],
    ['STORAGE_FAILED', {}, { life: 'failed' }],
    ['OF_A_LATER_RELEASE', { 'condition{pace="other"}': 1 }, { life: 'failed' }],
  ] as const)
    assert.equal(conditionOf({ health, metrics }), { ...HEALTHY, ...expected }, health);
});

test.run();
