/** Bounded state per caller, for limits whose callers choose their own names and addresses. */
import { LinkedMap } from '../../foundation/maps/linked_map.ts';
import { TokenBucket } from '../../foundation/pacing/token_bucket.ts';

const MAX_BUCKETS = 10_000;

/**
 * A set of named token buckets. Each holds `capacity` tokens and refills completely in `fillMs`.
 *
 * Invariant: only the `MAX_BUCKETS` most recently used buckets are kept. An evicted bucket counts as full.
 */
export class TokenBuckets {
  readonly #capacity: number;
  readonly #fillMs: number;
  readonly #buckets = new LinkedMap<string, TokenBucket>(MAX_BUCKETS);

  constructor(capacity: number, fillMs: number) {
    this.#capacity = capacity;
    this.#fillMs = fillMs;
  }

  /** Returns the time until the bucket has a token, or 0 if it has one now. */
  waitMs(name: string, nowMs: number): number {
    return Math.ceil(this.#buckets.touch(name)?.waitMs(1, nowMs) ?? 0);
  }

  /** Takes a token; an empty bucket stays empty. */
  take(name: string, nowMs: number): void {
    const bucket =
      this.#buckets.touch(name) ?? new TokenBucket(this.#capacity, this.#capacity, this.#fillMs, nowMs);
    bucket.refill(nowMs);
    bucket.tokens = Math.max(0, bucket.tokens - 1);
    this.#buckets.set(name, bucket);
  }
}
