/** The calls that wait for jobs share a budget of memory. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { WaitBudget } from '../../src/node/queues/wait_budget.ts';
import { HeapShare } from '../../src/storage/heap_account.ts';
import { test } from '../support/suite.ts';

const prefix = new Uint8Array(0);

/** Takes calls until one is refused. */
function fill(budget: WaitBudget, holder: string, held?: number[]) {
  const releases: (() => void)[] = [];
  assert.throws(
    () => {
      while (releases.length < 1_000) releases.push(budget.take(holder, { prefix, held }));
    },
    (error: unknown) => error instanceof KvError && error.code === 'OVERLOADED',
  );
  return releases;
}

test('leaves room for the next user, and gives memory back', () => {
  const budget = new WaitBudget(new HeapShare(64 * 8 * 1024));
  const taken = ['ann', 'bob', 'cem'].map((user) => fill(budget, user));
  assert.equal(
    taken.map(({ length }) => length),
    [32, 16, 8],
  );
  for (const release of taken.flat()) release();
  assert.is(fill(budget, 'bob').length, 32);
});

test('charges a call for the claims that it names', () => {
  assert.is(fill(new WaitBudget(new HeapShare(64 * 8 * 1024)), 'ann', Array(3 * 1024).fill(1)).length, 8);
});

test('charges a call for the name of its queue', () => {
  assert.throws(() =>
    new WaitBudget(new HeapShare(16 * 1024)).take('ann', { prefix: new Uint8Array(9 * 1024) }),
  );
});

test.run();
