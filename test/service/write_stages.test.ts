/** Tests how the latency breakdown of a write is derived from its stage timestamps. */
import * as assert from 'uvu/assert';
import { stageTimes } from '../../src/service/write_stages.ts';
import { test } from '../support/suite.ts';

const DONE = { queuedMs: 100, proposedMs: 103, loggedMs: 110, committedMs: 130, appliedMs: 131, index: 9 };

test('splits the latency of a write into consecutive stages that add up to the total', () => {
  assert.equal(stageTimes(DONE, 131), { waitMs: 3, logMs: 7, majorityMs: 20, applyMs: 1, index: 9 });
});

test('attributes no write latency to the local disk when a majority committed before it', () => {
  for (const loggedMs of [0, 140])
    assert.equal(stageTimes({ ...DONE, loggedMs }, 131), { waitMs: 3, majorityMs: 27, applyMs: 1, index: 9 });
});

test('attributes the remaining time of an abandoned write to the stage it was stuck in', () => {
  const waiting = { queuedMs: 100, proposedMs: 0, loggedMs: 0, committedMs: 0, appliedMs: 0, index: 0 };
  assert.equal(stageTimes(waiting, 600), { waitMs: 500 });
  assert.equal(stageTimes({ ...DONE, loggedMs: 0, committedMs: 0, appliedMs: 0 }, 603), {
    waitMs: 3,
    logMs: 500,
    index: 9,
  });
  assert.equal(stageTimes({ ...DONE, committedMs: 0, appliedMs: 0 }, 610), {
    waitMs: 3,
    logMs: 7,
    majorityMs: 500,
    index: 9,
  });
});

test.run();
