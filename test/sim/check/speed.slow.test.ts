/**
 * Tests checker speed with 100,000 operations on 50 keys, and with thousands of contended operations on one
 * key. Each history is checked both intact and with a violation at the end.
 *
 * The limit is in steps of the search, which do not depend on the machine.
 */

import * as assert from 'uvu/assert';
import { checkHistory } from '../../../src/sim/history/linearizability.ts';
import { type HistoryEvent, operationsOf } from '../../../src/sim/history/model/history.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { type HistoryPlan, simulate } from './histories.ts';

const IS_FULL = process.env['KVORUM_FULL'] === '1';
/** Number of operations on a single key. Checking time grows superlinearly with it. */
const CONTENDED_OPS = IS_FULL ? 3_000 : 1_500;
/** About twice the steps of the hardest history. */
const MAX_STEPS = IS_FULL ? 30_000_000 : 3_500_000;

function check(name: string, plan: HistoryPlan): void {
  const right = simulate(plan, seeded(plan.operations + plan.processes));
  // Append stale reads on the last key: overwrite its value, then read the old one.
  const key = `k${plan.keys - 1}`;
  const stale = right.findLast((one) => one.key === key && one.f === 'write' && one.type === 'ok')?.value;
  const alone = { process: 'last', key };
  const wrong = [...right];
  // Repeat more often than operations with an unknown outcome could explain.
  for (let round = 0; round < 10; round++)
    wrong.push(
      { ...alone, type: 'invoke', f: 'write', value: 'last' },
      { ...alone, type: 'ok' },
      { ...alone, type: 'invoke', f: 'read' },
      { ...alone, type: 'ok', value: stale ?? 'never written' },
    );
  test(`accepts a large linearizable history within the step limit (${name})`, () =>
    boundedCheck(name, right, 'linearizable'));
  test(`finds a wrong result at the end of a large history within the step limit (${name})`, () =>
    boundedCheck(name, wrong, 'not linearizable'));
}

function boundedCheck(name: string, history: readonly HistoryEvent[], expected: string): void {
  const result = checkHistory(operationsOf(history), { maxSteps: MAX_STEPS });
  if (process.env['KVORUM_VERBOSE'] !== undefined)
    console.log(`${name}: ${result.verdict}, ${result.steps} steps`);
  assert.is(result.verdict, expected, JSON.stringify(result.undecided));
}

const manyKeysPlan = { operations: 100_000, processes: 20, keys: 50, writes: 0.4, cas: 0.2, unknown: 100 };
check('100,000 operations on 50 keys, each value its own', { ...manyKeysPlan, values: 0 });
check('100,000 operations on 50 keys, five values', { ...manyKeysPlan, values: 5 });

for (const processes of [10, 30]) {
  const one = { operations: CONTENDED_OPS, processes, keys: 1, writes: 0.4, cas: 0.2, unknown: 8 };
  check(`${CONTENDED_OPS} operations of ${processes} at once, each value its own`, { ...one, values: 0 });
  check(`${CONTENDED_OPS} operations of ${processes} at once, with deletes`, {
    ...one,
    values: 0,
    deletes: 0.1,
  });
  check(`${CONTENDED_OPS} operations of ${processes} at once, five values`, { ...one, values: 5 });
  check(`${CONTENDED_OPS} operations of ${processes} at once, two values, mostly cas`, {
    ...one,
    values: 2,
    writes: 0.1,
    cas: 0.6,
  });
  check(`${CONTENDED_OPS} operations of ${processes} at once, comparisons that tell`, {
    ...one,
    values: 0,
    tellsOfComparisons: true,
  });
}

test.run();
