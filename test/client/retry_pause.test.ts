/** Pauses between the attempts of a call. */
import * as assert from 'uvu/assert';
import { retryPauseMs } from '../../src/client/retries/retry_policy.ts';
import { type ErrorCode, KvError } from '../../src/foundation/errors.ts';
import { test } from '../support/suite.ts';

const longestMs = (code: ErrorCode, attempts: number): number =>
  retryPauseMs(new KvError(code, 'x'), attempts, () => 1);

test('does not increase the retry backoff during a leader election', () => {
  for (const code of ['NOT_LEADER', 'NO_LEADER', 'UNAVAILABLE', 'CLOSED'] as const)
    for (let attempts = 1; attempts <= 16; attempts++) assert.is(longestMs(code, attempts), 50);
});

test('increases the retry backoff up to a limit during a long outage or overload', () => {
  assert.equal(
    [1, 2, 3, 4, 5, 500].map((attempts) => longestMs('OVERLOADED', attempts)),
    [50, 100, 200, 400, 400, 400],
  );
  assert.equal(
    [17, 18, 19, 20, 500].map((attempts) => longestMs('UNAVAILABLE', attempts)),
    [50, 100, 200, 400, 400],
  );
});

test('waits longer before it sends a large request again that was refused, but not after an election', () => {
  const pauses = (code: ErrorCode, resendMs: number): number[] =>
    [1, 2, 4, 9].map((attempts) => retryPauseMs(new KvError(code, 'x'), attempts, () => 1, resendMs));
  assert.equal(pauses('OVERLOADED', 8_000), [1_000, 2_000, 8_000, 8_000]);
  assert.equal(pauses('OVERLOADED', 100), [50, 100, 400, 400]);
  assert.equal(pauses('NO_LEADER', 8_000), [50, 50, 50, 50]);
});

test('adds jitter to the retry backoff', () => {
  assert.is(
    retryPauseMs(new KvError('OVERLOADED', 'x'), 4, () => 0.25),
    100,
  );
});

test.run();
