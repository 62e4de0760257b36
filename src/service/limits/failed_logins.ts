/**
 * Throttles password guessing. After too many failures, a login is rejected before its password is hashed.
 *
 * Failures are counted per (user name, address) pair, so that an attacker cannot lock a user out from another
 * address. Beyond the limit, each failure doubles the pair's lockout. A success resets the pair. A second
 * limit counts all failures of an address, but exempts users who have logged in from it before. NATS does not
 * reveal addresses, so its clients count as one, like those of a proxy.
 *
 * Invariants:
 * - The response does not reveal whether the user exists.
 * - Logins that arrive together get no more verdicts than logins in sequence: a lockout also rejects those
 *   that wait for the hash or are being hashed.
 * - Memory is bounded, and grows no faster than passwords are hashed.
 * - No map key keeps a password in memory.
 */

import { KvError } from '../../foundation/errors.ts';
import { LinkedMap } from '../../foundation/maps/linked_map.ts';
import type { Clock } from '../../foundation/ports.ts';
import { addressLimitKey } from '../../foundation/streams/address.ts';
import type { Middleware, ServiceCall } from '../pipeline.ts';
import type { Service } from '../service.ts';
import { TokenBuckets } from './token_buckets.ts';

interface FailedLoginsOptions {
  /** The limit per user name and address. 0 means unlimited. */
  readonly failedLoginsPerMinute: number;
  /** The limit per address, across all user names. 0 means unlimited. */
  readonly addressFailedLoginsPerMinute: number;
}

const LOGIN = 'auth.authenticate';
const MINUTE = 60_000;
const INITIAL_LOCKOUT_MS = 5_000;
const MAX_LOCKOUT_MS = 5 * MINUTE;
/** A pair's failures are forgotten this long after its last lockout ends. */
const FAILURE_TTL_MS = 15 * MINUTE;
const MAX_PAIRS = 10_000;
/** No user has a longer name, so all longer names share one counter. */
const MAX_NAME_LENGTH = 256;

/** Failed logins of one user name from one address. */
interface LoginFailures {
  failures: number;
  lastMs: number;
  /** The length of the current lockout, or 0 if the limit has not been reached. */
  waitMs: number;
}

export class FailedLogins implements Middleware {
  readonly #maxFailures: number;
  readonly #pairs = new LinkedMap<string, LoginFailures>(MAX_PAIRS);
  /** The (user name, address) pairs that have logged in successfully. */
  readonly #trustedPairs = new LinkedMap<string, true>(MAX_PAIRS);
  readonly #addresses: TokenBuckets | undefined;

  constructor({ failedLoginsPerMinute, addressFailedLoginsPerMinute }: FailedLoginsOptions) {
    this.#maxFailures = failedLoginsPerMinute;
    if (addressFailedLoginsPerMinute > 0)
      this.#addresses = new TokenBuckets(addressFailedLoginsPerMinute, MINUTE);
  }

  /** Lets the node check the lockout again, after a login has waited for its hash. */
  wrapService(service: Service, clock: Clock): Service {
    const authenticate: Service['auth']['authenticate'] = (request, password, options) => {
      const attempt = { operation: LOGIN, request, caller: options?.caller };
      const checkLockout = (): void => this.#check(attempt, clock.monotonicMs());
      return service.auth.authenticate(request, password, { ...options, checkLockout });
    };
    return { ...service, auth: { ...service.auth, authenticate } };
  }

  /** @throws KvError RATE_LIMITED */
  begin(call: ServiceCall): void {
    this.#check(call, call.startedMs);
  }

  #check(attempt: Attempt, nowMs: number): void {
    const login = loginOf(attempt);
    if (login === undefined) return;
    const pair = this.#failuresOf(login, nowMs);
    const pairMs = pair === undefined ? 0 : pair.lastMs + pair.waitMs - nowMs;
    const isTrusted = this.#trustedPairs.touch(login.pair) !== undefined;
    const leftMs = Math.max(pairMs, isTrusted ? 0 : (this.#addresses?.waitMs(login.address, nowMs) ?? 0));
    if (leftMs > 0) throw rateLimitedError(leftMs);
  }

  end(call: ServiceCall, tookMs: number, error: unknown): void {
    const login = loginOf(call);
    if (login === undefined) return;
    if (error === undefined) {
      this.#pairs.delete(login.pair);
      this.#trustedPairs.setNewest(login.pair, true);
    } else if (error instanceof KvError && error.code === 'AUTH_FAILED') {
      const nowMs = call.startedMs + tookMs;
      this.#addresses?.take(login.address, nowMs);
      if (this.#maxFailures > 0) this.#recordFailure(login, nowMs);
    }
  }

  #failuresOf({ pair: name }: Login, nowMs: number): LoginFailures | undefined {
    const pair = this.#pairs.touch(name);
    if (pair === undefined || nowMs - pair.lastMs - pair.waitMs <= FAILURE_TTL_MS) return pair;
    this.#pairs.delete(name);
    return undefined;
  }

  #recordFailure(login: Login, nowMs: number): void {
    const pair = this.#failuresOf(login, nowMs) ?? { failures: 0, lastMs: nowMs, waitMs: 0 };
    this.#pairs.setNewest(login.pair, pair);
    if (pair.waitMs > 0) {
      pair.waitMs = Math.min(MAX_LOCKOUT_MS, pair.waitMs * 2);
    } else {
      const decayed = ((nowMs - pair.lastMs) * this.#maxFailures) / MINUTE;
      pair.failures = Math.max(0, pair.failures - decayed) + 1;
      // Compare with the limit minus one, because earlier failures have partly decayed.
      if (pair.failures > this.#maxFailures - 1) pair.waitMs = INITIAL_LOCKOUT_MS;
    }
    pair.lastMs = nowMs;
  }
}

type Attempt = Pick<ServiceCall, 'operation' | 'request' | 'caller'>;

interface Login {
  readonly address: string;
  readonly pair: string;
}

/** Returns undefined if the call is not a login or its remote address is unknown. */
function loginOf(call: Attempt): Login | undefined {
  if (call.operation !== LOGIN) return undefined;
  const { request, caller } = call;
  const address = caller?.door === 'nats' ? 'nats' : caller?.address && addressLimitKey(caller.address);
  if (typeof request !== 'string' || address === undefined) return undefined;
  const name = request.length > MAX_NAME_LENGTH ? '' : request;
  // Copy the string: a V8 substring retains its parent string, which may contain the password.
  return { address, pair: Buffer.from(`${address} ${name}`).toString() };
}

function rateLimitedError(leftMs: number): KvError {
  const retryAfterMs = Math.ceil(leftMs);
  const message = `too many failed logins; try again in ${Math.ceil(retryAfterMs / 1_000)} s`;
  return new KvError('RATE_LIMITED', message, { details: { retryAfterMs } });
}
