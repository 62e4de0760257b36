/** Pauses between the attempts of a call. */
import * as assert from 'uvu/assert';
import { retryPauseMs } from '../../src/client/retries/retry_policy.ts';
import { type ErrorCode, KvError } from '../../src/foundation/errors.ts';
import { test } from '../suite.ts';

const longestMs = (code: ErrorCode, attempts: number): number =>
  retryPauseMs(new KvError(code, 'x'), attempts, () => 1);

test('while the cluster elects a leader pauses do not grow', () => {
  for (const code of ['NOT_LEADER', 'NO_LEADER', 'UNAVAILABLE', 'CLOSED'] as const)
    for (let attempts = 1; attempts <= 16; attempts++) assert.is(longestMs(code, attempts), 50);
});

test('pauses grow, up to a bound, in a longer outage and where a node is overloaded', () => {
  assert.equal(
    [1, 2, 3, 4, 5, 500].map((attempts) => longestMs('OVERLOADED', attempts)),
    [50, 100, 200, 400, 400, 400],
  );
  assert.equal(
    [17, 18, 19, 20, 500].map((attempts) => longestMs('UNAVAILABLE', attempts)),
    [50, 100, 200, 400, 400],
  );
});

test('pauses are jittered', () => {
  assert.is(
    retryPauseMs(new KvError('OVERLOADED', 'x'), 4, () => 0.25),
    100,
  );
});

test.run();
