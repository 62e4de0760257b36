/** Tests the limit on which disks the simulator may damage at the same time. */

import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { DamageBudget } from './harness/faults/damage_budget.ts';

test('the simulator corrupts at most one of three voters until it has recovered', () => {
  const budget = new DamageBudget();
  const voters = [[1, 2, 3]];
  assert.is(budget.refusal(2, voters), undefined);
  budget.damage(2);
  assert.match(budget.refusal(1, voters)!, /node 2 is already/);
  assert.is(budget.refusal(2, voters), undefined, 'the same node again');
  budget.refused(2);
  assert.is(budget.damaged.get(2), 'refused');
  assert.ok(budget.refusal(3, voters));
  budget.restored(2);
  assert.not(budget.isDamaged(2));
  assert.is(budget.refusal(3, voters), undefined);
});

test('the simulator may corrupt two of five voters, but none in a cluster of one or two', () => {
  assert.equal([1, 2, 3, 4, 5, 7].map(DamageBudget.allowance), [0, 0, 1, 1, 2, 3]);
  const budget = new DamageBudget();
  const voters = [[1, 2, 3, 4, 5]];
  budget.damage(1);
  assert.is(budget.refusal(2, voters), undefined);
  budget.damage(2);
  assert.match(budget.refusal(3, voters)!, /2 of 5 voters/);
  assert.match(new DamageBudget().refusal(1, [[1]])!, /no copy to spare/);
  assert.match(new DamageBudget().refusal(1, [[1, 2]])!, /no copy to spare/);
});

test("the simulator's corruption limit respects both joint quorums and ignores learners", () => {
  const budget = new DamageBudget();
  budget.damage(4);
  assert.is(budget.refusal(1, [[1, 2, 3]]), undefined, 'node 4 is no voter');
  assert.ok(
    budget.refusal(1, [
      [1, 2, 3],
      [1, 2, 4],
    ]),
  );
  assert.is(budget.refusal(9, [[1, 2, 4]]), undefined, 'node 9 is no voter');
});

test.run();
