/**
 * A set of named token buckets. Each holds `capacity` tokens and refills completely in `fillMs`.
 *
 * Invariant: only the `MAX_BUCKETS` most recently used buckets are kept. An evicted bucket counts as full.
 */
import { LruMap } from './lru_map.ts';

const MAX_BUCKETS = 10_000;

interface Bucket {
  tokens: number;
  filledMs: number;
}

export class TokenBuckets {
  readonly #capacity: number;
  readonly #tokensPerMs: number;
  readonly #buckets = new LruMap<Bucket>(MAX_BUCKETS);

  constructor(capacity: number, fillMs: number) {
    this.#capacity = capacity;
    this.#tokensPerMs = capacity / fillMs;
  }

  /** Returns the time until the bucket has a token, or 0 if it has one now. */
  waitMs(name: string, nowMs: number): number {
    const bucket = this.#buckets.get(name);
    if (bucket === undefined) return 0;
    bucket.tokens = Math.min(this.#capacity, bucket.tokens + (nowMs - bucket.filledMs) * this.#tokensPerMs);
    bucket.filledMs = nowMs;
    return bucket.tokens >= 1 ? 0 : Math.ceil((1 - bucket.tokens) / this.#tokensPerMs);
  }

  /** Takes a token; an empty bucket stays empty. */
  take(name: string, nowMs: number): void {
    this.waitMs(name, nowMs);
    const bucket = this.#buckets.get(name) ?? { tokens: this.#capacity, filledMs: nowMs };
    bucket.tokens = Math.max(0, bucket.tokens - 1);
    this.#buckets.set(name, bucket);
  }
}
