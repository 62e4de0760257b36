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
 */

import { KvError } from '../../errors.ts';
import type { Command, Operation } from '../../kv/model/command.ts';
import { USER_SPACE_END } from '../../kv/model/keyspace.ts';
import { PrefixIndex } from '../../kv/prefix_index.ts';
import { formatPrefix, type QuotaState } from '../../kv/quotas.ts';
import type { Clock } from '../../ports.ts';
import { writtenCommand } from '../written_command.ts';

interface Bucket {
  readonly prefix: Uint8Array;
  readonly perSecond: number;
  parent: Bucket | undefined;
  tokens: number;
  filledMs: number;
}

/** The part of `ServiceCall` (service/pipeline.ts) that the limiter needs. */
export interface RateLimitedCall {
  readonly operation: string;
  /** The call's first argument. */
  readonly request: unknown;
}

export class QuotaRateLimiter {
  readonly #activeQuotas: () => readonly QuotaState[];
  readonly #clock: Clock;
  #quotas: readonly QuotaState[] = [];
  #buckets = new PrefixIndex<Bucket>([]);

  /** @param inForce Returns the active quotas, as a new array after every change (`QuotaService.inForce`). */
  constructor(inForce: () => readonly QuotaState[], clock: Clock) {
    this.#activeQuotas = inForce;
    this.#clock = clock;
  }

  /** @throws KvError RATE_LIMITED */
  begin(call: RateLimitedCall): void {
    const quotas = this.#activeQuotas();
    if (quotas !== this.#quotas) this.#rebuildBuckets(quotas);
    if (this.#buckets.entries.length === 0) return;
    const matched = new Set<Bucket>();
    this.#matchCall(call, matched);
    if (matched.size === 0) return;
    const nowMs = this.#clock.monotonicMs();
    for (const bucket of matched) {
      const { perSecond, prefix } = bucket;
      bucket.tokens = Math.min(perSecond, bucket.tokens + ((nowMs - bucket.filledMs) * perSecond) / 1_000);
      bucket.filledMs = nowMs;
      if (bucket.tokens < 1) {
        const message = `the quota of ${formatPrefix(prefix)} allows ${perSecond} requests a second at each node`;
        const retryAfterMs = Math.ceil(((1 - bucket.tokens) * 1_000) / perSecond);
        throw new KvError('RATE_LIMITED', message, { details: { retryAfterMs } });
      }
    }
    for (const bucket of matched) bucket.tokens--;
  }

  #rebuildBuckets(quotas: readonly QuotaState[]): void {
    const nowMs = this.#clock.monotonicMs();
    const buckets: Bucket[] = [];
    for (const { prefix, maxRequestsPerSecond: perSecond } of quotas) {
      if (perSecond === 0) continue;
      const existing = this.#buckets.find(prefix);
      const fresh = { prefix, perSecond, parent: undefined, tokens: perSecond, filledMs: nowMs };
      buckets.push(existing?.perSecond === perSecond ? existing : fresh);
    }
    this.#buckets = new PrefixIndex(buckets);
    this.#quotas = quotas;
  }

  #matchCall(call: RateLimitedCall, matched: Set<Bucket>): void {
    const { operation, request } = call;
    if (operation === 'write') {
      const command = writtenCommand(call);
      if (command !== undefined) this.#matchCommand(command, matched);
    } else if (
      operation === 'get' ||
      operation === 'scan' ||
      operation === 'range' ||
      operation === 'watch'
    ) {
      const { start, key = start, end } = requestKeysOf(request);
      if (key !== undefined)
        this.#matchKeys(key, operation === 'scan' ? (end ?? USER_SPACE_END) : end, matched);
    }
  }

  #matchCommand(command: Command, matched: Set<Bucket>): void {
    if (command.type === 'write') this.#matchOperation(command.operation, matched);
    else if (command.type === 'txn') this.#matchOperation({ ...command, type: 'txn' }, matched);
  }

  #matchOperation(operation: Operation, matched: Set<Bucket>): void {
    if (operation.type === 'txn') {
      for (const { key, end } of operation.compares) this.#matchKeys(key, end, matched);
      for (const one of operation.success) this.#matchOperation(one, matched);
      for (const one of operation.failure) this.#matchOperation(one, matched);
    } else {
      const ranged = operation.type === 'delete' || operation.type === 'range';
      this.#matchKeys(operation.key, ranged ? operation.end : undefined, matched);
    }
  }

  #matchKeys(key: Uint8Array, end: Uint8Array | undefined, matched: Set<Bucket>): void {
    if (end !== undefined) this.#buckets.collectOverlapping(key, end, matched);
    else
      for (let one = this.#buckets.longestMatch(key); one !== undefined; one = one.parent) matched.add(one);
  }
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
    return value instanceof Uint8Array ? value : undefined;
  };
  return { key: part('key'), start: part('start'), end: part('end') };
}
