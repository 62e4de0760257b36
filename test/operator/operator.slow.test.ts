/** A few seeds of the careless operator. `npm run operator -- --seeds 500` runs more. */
import * as assert from 'uvu/assert';
import { firstSeed } from '../budget.ts';
import { test } from '../suite.ts';
import { runOperator } from './run.ts';
import { describeFailure, Tally } from './tally.ts';

const SEEDS = 12;

test('restores are true and members agree when an operator makes every mistake', async () => {
  const tally = new Tally();
  const first = firstSeed();
  // Goes on until every fault and every success has occurred.
  for (let seed = first; seed < first + SEEDS || (tally.missing.length > 0 && seed < first + 100); seed++) {
    const run = await runOperator(seed);
    assert.is(run.failure, undefined, describeFailure(seed, run));
    tally.add(run);
  }
  assert.equal(tally.missing, []);
});

test('repeats a run exactly when the seed is the same', async () => {
  const [once, again] = [await runOperator(firstSeed()), await runOperator(firstSeed())];
  assert.equal(again.steps, once.steps);
  assert.is(again.hash, once.hash);
});

test.run();
