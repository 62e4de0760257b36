/** The randomised schedules of schedules.test.ts, with more seeds and longer runs. */

import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { runSchedules } from './schedule.ts';

test('keeps the Raft invariants and recovers in thousands of random fault schedules', () => {
  assert.is(runSchedules(100_000, 5_000, 1_500).failures.join('\n'), '');
});

test('keeps the Raft invariants and recovers in long random fault schedules', () => {
  assert.is(runSchedules(200_000, 300, 15_000).failures.join('\n'), '');
});

test.run();
