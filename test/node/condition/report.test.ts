/** Tests that a status carries every condition whole. */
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

test('adds no metric to the status of a healthy node', () => {
  assert.equal(conditionMetrics(HEALTHY), {});
});

test.run();
