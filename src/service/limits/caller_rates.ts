/**
 * Limits the requests per second on this node, per user and per remote address.
 *
 * A request takes one token from each of the two buckets. If either is empty, the request is rejected and
 * takes none. Peer nodes are exempt. So are lease keep-alives, so that a throttled client keeps its locks,
 * and `status` and `clusterStatus`, which clients need for node discovery.
 */

import { KvError } from '../../foundation/errors.ts';
import { addressLimitKey } from '../../foundation/streams/address.ts';
import type { Middleware, ServiceCall } from '../pipeline.ts';
import { TokenBuckets } from './token_buckets.ts';

interface CallerRateLimiterOptions {
  /** 0 means unlimited. */
  readonly userRequestsPerSecond: number;
  /** 0 means unlimited. */
  readonly addressRequestsPerSecond: number;
}

/**
 * `auth.identify` is exempt because it always accompanies another call. `rangePage` continues a `range` or a
 * `write` that has taken its token: with a token per page, a large range could fail on every attempt.
 */
const EXEMPT_CALLS: ReadonlySet<string> = new Set([
  'auth.identify',
  'rangePage',
  'leases.keepAlive',
  'status',
  'clusterStatus',
]);
const SECOND = 1_000;

export class CallerRateLimiter implements Middleware {
  readonly #users: Limit | undefined;
  readonly #addresses: Limit | undefined;

  constructor({ userRequestsPerSecond, addressRequestsPerSecond }: CallerRateLimiterOptions) {
    this.#users = limitOf('a user', userRequestsPerSecond);
    this.#addresses = limitOf('an address', addressRequestsPerSecond);
  }

  /** @throws KvError RATE_LIMITED */
  begin(call: ServiceCall): void {
    if (this.#users === undefined && this.#addresses === undefined) return;
    if (EXEMPT_CALLS.has(call.operation)) return;
    const user = call.identity?.user;
    // The call comes from a peer, which has already rate-limited its own client.
    if (user === '') return;
    const address = this.#addresses === undefined ? undefined : call.caller?.address;
    const network = address === undefined ? undefined : addressLimitKey(address);
    const nowMs = call.startedMs;
    const { paid } = call;
    const [users, addresses] = [unpaid(this.#users, paid), unpaid(this.#addresses, paid)];
    check(users, user, nowMs);
    check(addresses, network, nowMs);
    take(users, user, nowMs, paid);
    take(addresses, network, nowMs, paid);
  }
}

interface Limit {
  readonly subject: string;
  readonly perSecond: number;
  readonly buckets: TokenBuckets;
}

const limitOf = (subject: string, perSecond: number): Limit | undefined =>
  perSecond === 0 ? undefined : { subject, perSecond, buckets: new TokenBuckets(perSecond, SECOND) };

const unpaid = (limit: Limit | undefined, paid: readonly object[] | undefined): Limit | undefined =>
  limit !== undefined && paid?.includes(limit) ? undefined : limit;

function take(limit: Limit | undefined, name: string | undefined, nowMs: number, paid?: object[]): void {
  if (limit === undefined || name === undefined) return;
  limit.buckets.take(name, nowMs);
  paid?.push(limit);
}

function check(limit: Limit | undefined, name: string | undefined, nowMs: number): void {
  if (limit === undefined || name === undefined) return;
  const retryAfterMs = limit.buckets.waitMs(name, nowMs);
  if (retryAfterMs === 0) return;
  const message = `rate limit exceeded: ${limit.subject} is limited to ${limit.perSecond} requests per second on each node`;
  throw new KvError('RATE_LIMITED', message, { details: { retryAfterMs } });
}
