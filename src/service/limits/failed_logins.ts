/**
 * Slows those who guess passwords: a login is refused, before its password is hashed, when too many have failed.
 *
 * Failures count for the pair of user name and address, so that nobody can lock a user out from elsewhere. Past the limit of a pair each failure doubles its wait, and only one login of the pair is
 * tried at a time; a success forgets its failures. All failures of an address count together, too, but this limit holds only for users who have not logged in from there before.
 * Over a NATS server there is no address, and no limit but the cost of the hash.
 *
 * Invariants: the answer is the same whether the user exists or not; memory is bounded, and filled only as fast as passwords are hashed; no key holds on to a password.
 */
import { KvError } from '../../errors.ts';
import type { Middleware, ServiceCall } from '../pipeline.ts';
import { countedAddress } from './counted_address.ts';
import { RecentlyUsed } from './recently_used.ts';
import { TokenBuckets } from './token_buckets.ts';

export interface FailedLoginsOptions {
  /** Of one user name from one address. 0: any number. */
  readonly failedLoginsPerMinute: number;
  /** Of all user names from one address. 0: any number. */
  readonly addressFailedLoginsPerMinute: number;
}

const LOGIN = 'auth.authenticate';
const MINUTE = 60_000;
const FIRST_WAIT_MS = 5_000;
const LONGEST_WAIT_MS = 5 * MINUTE;
/** After the last wait. */
const FORGOTTEN_AFTER_MS = 15 * MINUTE;
/** When to come back while another login of the pair is tried: checking a password takes less. */
const TRIAL_MS = 1_000;
const MAX_PAIRS = 10_000;
/** No user has a longer name: all of these count as one. */
const MAX_NAME_LENGTH = 256;

/** Failed logins of one user name from one address. */
interface Pair {
  failures: number;
  lastMs: number;
  /** 0: the limit was not reached. */
  waitMs: number;
  /** The one login that is tried past the limit. */
  trial: ServiceCall | undefined;
}

export class FailedLogins implements Middleware {
  readonly #maxFailures: number;
  readonly #pairs = new RecentlyUsed<Pair>(MAX_PAIRS);
  /** Pairs that have succeeded. */
  readonly #known = new RecentlyUsed<true>(MAX_PAIRS);
  readonly #addresses: TokenBuckets | undefined;

  constructor({ failedLoginsPerMinute, addressFailedLoginsPerMinute }: FailedLoginsOptions) {
    this.#maxFailures = failedLoginsPerMinute;
    if (addressFailedLoginsPerMinute > 0)
      this.#addresses = new TokenBuckets(addressFailedLoginsPerMinute, MINUTE);
  }

  /** @throws KvError RATE_LIMITED */
  begin(call: ServiceCall): void {
    const login = loginOf(call);
    if (login === undefined) return;
    const nowMs = call.startedMs;
    const pair = this.#pairOf(login, nowMs);
    if (pair !== undefined && pair.waitMs > 0) {
      const leftMs = pair.lastMs + pair.waitMs - nowMs;
      if (leftMs > 0) throw refusal(leftMs);
      if (pair.trial !== undefined) throw refusal(TRIAL_MS);
      pair.trial = call;
    } else if (this.#known.get(login.pair) === undefined) {
      const leftMs = this.#addresses?.waitMs(login.address, nowMs) ?? 0;
      if (leftMs > 0) throw refusal(leftMs);
    }
  }

  end(call: ServiceCall, tookMs: number, error: unknown): void {
    const login = loginOf(call);
    if (login === undefined) return;
    const pair = this.#pairs.get(login.pair);
    if (pair?.trial === call) pair.trial = undefined;
    if (error === undefined) {
      this.#pairs.delete(login.pair);
      this.#known.set(login.pair, true);
    } else if (error instanceof KvError && error.code === 'AUTH_FAILED') {
      const nowMs = call.startedMs + tookMs;
      this.#addresses?.take(login.address, nowMs);
      if (this.#maxFailures > 0) this.#failed(login, call.startedMs, nowMs);
    }
  }

  #pairOf({ pair: name }: Login, nowMs: number): Pair | undefined {
    const pair = this.#pairs.get(name);
    if (pair === undefined || nowMs - pair.lastMs - pair.waitMs <= FORGOTTEN_AFTER_MS) return pair;
    this.#pairs.delete(name);
    return undefined;
  }

  #failed(login: Login, startedMs: number, nowMs: number): void {
    const pair = this.#pairOf(login, nowMs) ?? { failures: 0, lastMs: nowMs, waitMs: 0, trial: undefined };
    this.#pairs.set(login.pair, pair);
    if (pair.waitMs > 0) {
      // Logins that began before the wait did do not prolong it.
      if (startedMs < pair.lastMs + pair.waitMs) return;
      pair.waitMs = Math.min(LONGEST_WAIT_MS, pair.waitMs * 2);
    } else {
      const forgiven = ((nowMs - pair.lastMs) * this.#maxFailures) / MINUTE;
      pair.failures = Math.max(0, pair.failures - forgiven) + 1;
      // The time between them has forgiven a part of the first ones.
      if (pair.failures > this.#maxFailures - 1) pair.waitMs = FIRST_WAIT_MS;
    }
    pair.lastMs = nowMs;
  }
}

interface Login {
  readonly address: string;
  readonly pair: string;
}

/** undefined: the call is no login, or nobody knows from where. */
function loginOf({ operation, request, caller }: ServiceCall): Login | undefined {
  if (operation !== LOGIN || typeof request !== 'string' || caller?.address === undefined) return undefined;
  const address = countedAddress(caller.address);
  const name = request.length > MAX_NAME_LENGTH ? '' : request;
  // Copied: a part of a text keeps the whole text in memory, and that may hold the password.
  return { address, pair: Buffer.from(`${address} ${name}`).toString() };
}

function refusal(leftMs: number): KvError {
  const retryAfterMs = Math.ceil(leftMs);
  const message = `too many logins have failed; try again in ${Math.ceil(retryAfterMs / 1_000)} s`;
  return new KvError('RATE_LIMITED', message, { details: { retryAfterMs } });
}
