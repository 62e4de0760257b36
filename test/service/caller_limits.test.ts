/** Tests the per-user and per-address limits on request rate and failed logins, with a fake clock. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { type Caller, callerOf } from '../../src/service/caller.ts';
import type { Identity } from '../../src/service/identity.ts';
import { CallerRateLimiter } from '../../src/service/limits/caller_rates.ts';
import { FailedLogins } from '../../src/service/limits/failed_logins.ts';
import type { ServiceCall } from '../../src/service/pipeline.ts';
import { test } from '../support/suite.ts';

const MINUTE = 60_000;

const userNamed = (user: string): Identity => ({ user, generation: 1, expiresAtMs: 0 });
const callerFrom = (remoteAddress: string | undefined): Caller => callerOf('rest', { remoteAddress });

/** Returns the retry delay of a rate-limited call, or 0 if the call is admitted. */
function retryDelayMs(begin: () => void): number {
  try {
    begin();
    return 0;
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'RATE_LIMITED') throw error;
    assert.ok(error.retryable && Number(error.details['retryAfterMs']) > 0);
    return Number(error.details['retryAfterMs']);
  }
}

class Requests {
  nowMs = 1_000;
  readonly #rates: CallerRateLimiter;

  constructor(userRequestsPerSecond: number, addressRequestsPerSecond: number) {
    this.#rates = new CallerRateLimiter({ userRequestsPerSecond, addressRequestsPerSecond });
  }
  /** Makes 100 calls and returns how many are admitted. */
  countAdmitted(user: string | undefined, address: string | undefined, operation = 'get'): number {
    const identity = user === undefined ? undefined : userNamed(user);
    const call = { operation, identity, caller: callerFrom(address), request: {}, startedMs: this.nowMs };
    return Array.from({ length: 100 }, () => retryDelayMs(() => this.#rates.begin(call))).filter(
      (ms) => ms === 0,
    ).length;
  }
}

test('limits requests per second for each user across all client addresses', () => {
  const requests = new Requests(10, 0);
  assert.is(requests.countAdmitted('ann', '10.0.0.1'), 10);
  assert.is(requests.countAdmitted('ann', '10.0.0.2'), 0);
  assert.is(requests.countAdmitted('bob', '10.0.0.1'), 10);
  assert.is(requests.countAdmitted(undefined, '10.0.0.1'), 100, 'nobody is no user');
  requests.nowMs += 500;
  assert.is(requests.countAdmitted('ann', '10.0.0.1'), 5);
});

test('limits requests per second per address or IPv6 network and does not charge rejected ones', () => {
  const requests = new Requests(15, 10);
  assert.is(requests.countAdmitted('ann', '10.0.0.1'), 10);
  assert.is(requests.countAdmitted('ann', '::ffff:10.0.0.1'), 0);
  assert.is(requests.countAdmitted('ann', '10.0.0.2'), 5, 'what was refused took none of the user');
  assert.is(requests.countAdmitted(undefined, '2001:db8::1'), 10);
  assert.is(requests.countAdmitted(undefined, '2001:db8::2'), 0);
  assert.is(requests.countAdmitted(undefined, undefined), 100, 'over a NATS server nobody has an address');
});

test('exempts peers, lease keep-alives and status calls from the request rate limits', () => {
  const requests = new Requests(1, 1);
  assert.is(requests.countAdmitted('', '10.0.0.1'), 100);
  for (const operation of ['leases.keepAlive', 'status'])
    assert.is(requests.countAdmitted('ann', '10.0.0.1', operation), 100);
  assert.is(new Requests(0, 0).countAdmitted('ann', '10.0.0.1'), 100);
});

class Logins {
  nowMs = 1_000;
  readonly #logins: FailedLogins;

  constructor(failedLoginsPerMinute = 10, addressFailedLoginsPerMinute = 100) {
    this.#logins = new FailedLogins({ failedLoginsPerMinute, addressFailedLoginsPerMinute });
  }
  call(request: string, address: string | undefined): ServiceCall {
    return {
      operation: 'auth.authenticate',
      identity: undefined,
      caller: callerFrom(address),
      request,
      startedMs: this.nowMs,
    };
  }
  begin(call: ServiceCall): number {
    return retryDelayMs(() => this.#logins.begin(call));
  }
  end(call: ServiceCall, code?: 'AUTH_FAILED' | 'TIMEOUT'): void {
    this.#logins.end(
      call,
      this.nowMs - call.startedMs,
      code === undefined ? undefined : new KvError(code, ''),
    );
  }
  /** Attempts a login. Returns the retry delay in ms, or 0 if the password was checked. */
  attempt(user: string, address: string | undefined, right = false): number {
    const call = this.call(user, address);
    const waitMs = this.begin(call);
    if (waitMs === 0) this.end(call, right ? undefined : 'AUTH_FAILED');
    return waitMs;
  }
  /** Returns how many wrong passwords are checked before the rate limit applies. */
  countAllowedGuesses(user: string, address: string | undefined, most = 1_000): number {
    let count = 0;
    while (count < most && this.attempt(user, address) === 0) count++;
    return count;
  }
}

test("delays a user's logins from one address, with backoff, after ten wrong passwords", () => {
  const logins = new Logins();
  assert.is(logins.countAllowedGuesses('root', '10.0.0.1'), 10);
  assert.is(logins.attempt('root', '10.0.0.1', true), 5_000, 'the right password waits, too');
  assert.is(logins.attempt('root', '10.0.0.2', true), 0);
  assert.is(logins.attempt('ann', '10.0.0.1', true), 0);
  const waits: number[] = [];
  for (let i = 0; i < 8; i++) {
    const waitMs = logins.attempt('root', '10.0.0.1');
    waits.push(waitMs / 1_000);
    logins.nowMs += waitMs;
    assert.is(logins.countAllowedGuesses('root', '10.0.0.1'), 1);
  }
  assert.equal(waits, [5, 10, 20, 40, 80, 160, 300, 300]);
});

test('delays logins after ten failures even when they are spread over a few seconds', () => {
  const logins = new Logins();
  for (let i = 0; i < 10; i++) {
    assert.is(logins.attempt('ann', 'a'), 0);
    logins.nowMs += 500;
  }
  assert.ok(logins.attempt('ann', 'a') > 0);
});

test('forgets the failed logins of a user and address after a success or after some time', () => {
  const logins = new Logins();
  assert.is(logins.countAllowedGuesses('ann', 'a'), 10);
  logins.nowMs += 5_000;
  assert.is(logins.attempt('ann', 'a', true), 0);
  assert.is(logins.countAllowedGuesses('ann', 'a'), 10);
  logins.nowMs += 16 * MINUTE;
  assert.is(logins.countAllowedGuesses('ann', 'a'), 10);
});

test('does not delay logins when wrong passwords are only occasional', () => {
  const logins = new Logins();
  for (let i = 0; i < 100; i++) {
    assert.is(logins.attempt('ann', 'a'), 0);
    logins.nowMs += 10_000;
  }
});

test('does not count a login as failed when it times out', () => {
  const logins = new Logins();
  assert.is(logins.countAllowedGuesses('ann', 'a'), 10);
  logins.nowMs += 5_000;
  const call = logins.call('ann', 'a');
  assert.is(logins.begin(call), 0);
  logins.end(call, 'TIMEOUT');
  assert.is(logins.countAllowedGuesses('ann', 'a'), 1);
});

test('blocks an address that tries many user names, except for users who logged in from it', () => {
  const logins = new Logins();
  assert.is(logins.attempt('ann', 'a', true), 0);
  let tried = 0;
  while (logins.attempt(`user-${tried}`, 'a') === 0) tried++;
  assert.is(tried, 100);
  assert.is(logins.attempt('ann', 'a', true), 0);
  assert.ok(logins.attempt('bob', 'a', true) > 0);
  assert.is(logins.attempt('bob', 'b', true), 0);
});

test('counts failed logins for names of any length, and blocks none without an address or limit', () => {
  assert.is(new Logins().countAllowedGuesses('x'.repeat(1_000_000), 'a'), 10);
  assert.is(new Logins().countAllowedGuesses('root', undefined), 1_000);
  assert.is(new Logins(0, 0).countAllowedGuesses('root', 'a'), 1_000);
});

test('counts a streamed range as one request, however many pages the node reads for it', () => {
  const requests = new Requests(10, 10);
  assert.is(requests.countAdmitted('ann', '10.0.0.1', 'rangePage'), 100);
  assert.is(requests.countAdmitted('ann', '10.0.0.1', 'range'), 10, 'pages take no token');
  assert.is(requests.countAdmitted('ann', '10.0.0.1', 'rangePage'), 100, 'pages need no token');
});

test.run();
