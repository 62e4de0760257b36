/** The counter checker accepts what a correct store may answer, and names each way to count wrongly. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { checkCounters, type IncrementSeen } from './harness/guarantees/counter_check.ts';

const answered = (calledMs: number, answeredMs: number, value: number, key = 'a'): IncrementSeen => ({
  key,
  calledMs,
  answeredMs,
  outcome: 'ok',
  value,
});
const unanswered = (calledMs: number, outcome: 'info' | 'fail'): IncrementSeen => ({
  key: 'a',
  calledMs,
  answeredMs: Number.POSITIVE_INFINITY,
  outcome,
  value: 0,
});
const messages = (...increments: IncrementSeen[]) => checkCounters(increments).map(({ message }) => message);

test('the counter checker accepts reordered concurrent increments and late unanswered ones', () => {
  assert.equal(messages(answered(0, 9, 2), answered(1, 8, 1), answered(0, 1, 1, 'b')), []);
  assert.equal(messages(unanswered(0, 'info'), answered(1, 2, 1), answered(3, 4, 3)), []);
});

test('the counter checker detects lost, doubled and failed-but-applied increments, and decreases', () => {
  assert.equal(messages(answered(0, 5, 1), answered(1, 6, 1)), [
    'a returned 1 after 1: an increment is lost',
  ]);
  assert.equal(messages(answered(0, 1, 1), answered(2, 3, 3)), ['a returned 3 after at most 2 increments']);
  assert.equal(messages(unanswered(0, 'fail'), answered(1, 2, 2)), [
    'a returned 2 after at most 1 increments',
  ]);
  assert.equal(messages(unanswered(0, 'info'), answered(1, 2, 2), answered(3, 4, 1)), [
    'a returned 2, and less to a later call',
  ]);
});

test.run();
