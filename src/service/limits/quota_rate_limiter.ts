/**
 * Enforces the request rate limits of quotas on this node, rejecting excess requests before any work is done.
 *
 * Each rate-limited quota has a token bucket that holds one second's allowance and refills at that rate. A
 * request takes one token from every quota that its keys or ranges touch. If any of those buckets is empty,
 * the request is rejected and takes none.
 *
 * Invariants:
 * - There is at most one bucket per quota.
 * - An unchanged quota keeps its bucket when other quotas change.
 * - Requests are not inspected if no quota has a rate limit.
 * - A scan for one key without its value pays only the quotas that hold its whole range. Lists skip from
 *   prefix to prefix in this way, and one team's rate must not stop them.
 * - A request that will be denied takes no token and learns nothing of a quota.
 */

import { KvError } from '../../foundation/errors.ts';
import { isBytes, isObject } from '../../foundation/is_object.ts';
import { TokenBucket } from '../../foundation/pacing/token_bucket.ts';
import type { Clock } from '../../foundation/ports.ts';
import { compareKeys } from '../../foundation/record.ts';
import type { Operation, PlainCommand } from '../../kv/model/command.ts';
import { prefixEnd, USER_SPACE_END } from '../../kv/model/keyspace.ts';
import { PrefixIndex } from '../../kv/prefix_index.ts';
import { formatPrefix, type QuotaState } from '../../kv/quotas.ts';
import type { Identity } from '../identity.ts';
import { writtenCommand } from '../pipeline.ts';

interface RateQuota {
  readonly prefix: Uint8Array;
  readonly bucket: TokenBucket;
  parent: RateQuota | undefined;
}

/** The part of `ServiceCall` (service/pipeline.ts) that the limiter needs. */
interface RateLimitedCall {
  readonly operation: string;
  /** The call's first argument. */
  readonly request: unknown;
  readonly identity?: Identity | undefined;
  readonly paid?: object[] | undefined;
}

/** A write, or a read of `key` or of [key, end). */
export type Access = PlainCommand | { readonly key: Uint8Array; readonly end: Uint8Array | undefined };
export type MayAccess = (identity: Identity | undefined, access: Access) => boolean;

export class QuotaRateLimiter {
  readonly #activeQuotas: () => readonly QuotaState[];
  readonly #clock: Clock;
  readonly #mayAccess: MayAccess;
  #quotas: readonly QuotaState[] = [];
  #buckets = new PrefixIndex<RateQuota>([]);

  /** @param inForce Returns the active quotas, as a new array after every change (`QuotaService.inForce`). */
  constructor(inForce: () => readonly QuotaState[], clock: Clock, mayAccess: MayAccess) {
    this.#activeQuotas = inForce;
    this.#clock = clock;
    this.#mayAccess = mayAccess;
  }

  /** @throws KvError RATE_LIMITED */
  begin(call: RateLimitedCall): void {
    const quotas = this.#activeQuotas();
    if (quotas !== this.#quotas) this.#rebuildBuckets(quotas);
    if (this.#buckets.entries.length === 0) return;
    const access = accessOf(call);
    if (access === undefined) return;
    const matched = new Set<RateQuota>();
    if (!('type' in access)) this.#matchRead(access.key, access.end, isSeek(call), matched);
    else if (access.type === 'write') this.#matchOperation(access.operation, matched);
    else if (access.type === 'txn') this.#matchOperation(access, matched);
    for (const quota of matched) if (call.paid?.includes(quota)) matched.delete(quota);
    if (matched.size === 0 || !this.#mayAccess(call.identity, access)) return;
    const nowMs = this.#clock.monotonicMs();
    for (const { prefix, bucket } of matched) {
      const retryAfterMs = Math.ceil(bucket.waitMs(1, nowMs));
      if (retryAfterMs === 0) continue;
      const message = `rate limit exceeded: the quota of ${formatPrefix(prefix)} allows ${bucket.rate} requests per second on each node`;
      throw new KvError('RATE_LIMITED', message, { details: { retryAfterMs } });
    }
    for (const { bucket } of matched) bucket.tokens--;
    call.paid?.push(...matched);
  }

  #matchRead(key: Uint8Array, end: Uint8Array | undefined, isSeek: boolean, matched: Set<RateQuota>): void {
    this.#matchKeys(key, isSeek ? undefined : end, matched);
    if (!isSeek || end === undefined) return;
    for (const quota of matched)
      if (compareKeys(end, prefixEnd(quota.prefix) ?? USER_SPACE_END) > 0) matched.delete(quota);
  }

  #rebuildBuckets(quotas: readonly QuotaState[]): void {
    const nowMs = this.#clock.monotonicMs();
    const buckets: RateQuota[] = [];
    for (const { prefix, maxRequestsPerSecond: perSecond } of quotas) {
      if (perSecond === 0) continue;
      const existing = this.#buckets.find(prefix);
      const fresh = {
        prefix,
        parent: undefined,
        bucket: new TokenBucket(perSecond, perSecond, 1_000, nowMs),
      };
      buckets.push(existing?.bucket.rate === perSecond ? existing : fresh);
    }
    this.#buckets = new PrefixIndex(buckets);
    this.#quotas = quotas;
  }

  #matchOperation(operation: Operation, matched: Set<RateQuota>): void {
    if (operation.type === 'txn') {
      for (const { key, end } of operation.compares) this.#matchKeys(key, end, matched);
      for (const one of operation.success) this.#matchOperation(one, matched);
      for (const one of operation.failure) this.#matchOperation(one, matched);
    } else {
      const ranged = operation.type === 'delete' || operation.type === 'range';
      this.#matchKeys(operation.key, ranged ? operation.end : undefined, matched);
    }
  }

  #matchKeys(key: Uint8Array, end: Uint8Array | undefined, matched: Set<RateQuota>): void {
    if (end !== undefined) this.#buckets.collectOverlapping(key, end, matched);
    else
      for (let one = this.#buckets.longestMatch(key); one !== undefined; one = one.parent) matched.add(one);
  }
}

const isSeek = ({ operation, request }: RateLimitedCall): boolean =>
  operation === 'scan' && isObject(request) && request['keysOnly'] === true && request['limit'] === 1;

function accessOf(call: RateLimitedCall): Access | undefined {
  const { operation, request } = call;
  if (operation === 'write') {
    const command = writtenCommand(call);
    return command?.type === 'asUser' ? undefined : command;
  }
  if (operation !== 'get' && operation !== 'scan' && operation !== 'range' && operation !== 'watch')
    return undefined;
  const { start, key = start, end } = requestKeysOf(request);
  return key && { key, end: operation === 'scan' ? (end ?? USER_SPACE_END) : end };
}

interface RequestKeys {
  readonly key?: Uint8Array | undefined;
  readonly start?: Uint8Array | undefined;
  readonly end?: Uint8Array | undefined;
}

/** Extracts the key or key range from a request. */
function requestKeysOf(request: unknown): RequestKeys {
  if (typeof request !== 'object' || request === null) return {};
  const part = (name: string): Uint8Array | undefined => {
    const value: unknown = Reflect.get(request, name);
    return isBytes(value) ? value : undefined;
  };
  return { key: part('key'), start: part('start'), end: part('end') };
}
