/** A few seeds of the careless operator. `npm run harness -- operator --seeds 500` runs more. */
import * as assert from 'uvu/assert';
import { firstSeed } from '../../support/budget.ts';
import { test } from '../../support/suite.ts';
import { runOperator } from './run.ts';
import { describeFailure, Tally } from './tally.ts';

/** About 15 seeds suffice. */
const MAX_SEEDS = 100;
/** These steps have the most variants. */
const FAVOURITES = [undefined, 'wipe', 'rollBack'];

test('restores are correct and members agree despite simulated operator mistakes', async () => {
  const tally = new Tally();
  for (let seed = firstSeed(); tally.missing.length > 0 && seed < firstSeed() + MAX_SEEDS; seed++) {
    const options = { favourite: FAVOURITES[seed % FAVOURITES.length] };
    const run = await runOperator(seed, options);
    assert.is(run.failure, undefined, describeFailure(seed, options, run));
    tally.add(run);
  }
  assert.equal(tally.missing, []);
});

test('the operator simulation repeats exactly when the seed is the same', async () => {
  const [once, again] = [await runOperator(firstSeed()), await runOperator(firstSeed())];
  assert.equal(again.steps, once.steps);
  assert.is(again.hash, once.hash);
});

test.run();
