/** Bounded state per caller, for limits whose callers choose their own names and addresses. */
import { TokenBucket } from '../../foundation/token_bucket.ts';

const MAX_BUCKETS = 10_000;

/**
 * A set of named token buckets. Each holds `capacity` tokens and refills completely in `fillMs`.
 *
 * Invariant: only the `MAX_BUCKETS` most recently used buckets are kept. An evicted bucket counts as full.
 */
export class TokenBuckets {
  readonly #capacity: number;
  readonly #fillMs: number;
  readonly #buckets = new LruMap<TokenBucket>(MAX_BUCKETS);

  constructor(capacity: number, fillMs: number) {
    this.#capacity = capacity;
    this.#fillMs = fillMs;
  }

  /** Returns the time until the bucket has a token, or 0 if it has one now. */
  waitMs(name: string, nowMs: number): number {
    return Math.ceil(this.#buckets.get(name)?.waitMs(1, nowMs) ?? 0);
  }

  /** Takes a token; an empty bucket stays empty. */
  take(name: string, nowMs: number): void {
    const bucket =
      this.#buckets.get(name) ?? new TokenBucket(this.#capacity, this.#capacity, this.#fillMs, nowMs);
    bucket.refill(nowMs);
    bucket.tokens = Math.max(0, bucket.tokens - 1);
    this.#buckets.set(name, bucket);
  }
}

/** A bounded map that evicts the least recently used entry. */
export class LruMap<Value> {
  readonly #maxEntries: number;
  /** Ordered from least to most recently used. */
  readonly #entries = new Map<string, Value>();

  constructor(maxEntries: number) {
    this.#maxEntries = maxEntries;
  }

  get size(): number {
    return this.#entries.size;
  }

  get(key: string): Value | undefined {
    const value = this.#entries.get(key);
    if (value !== undefined) this.set(key, value);
    return value;
  }

  set(key: string, value: Value): void {
    this.#entries.delete(key);
    this.#entries.set(key, value);
    if (this.#entries.size <= this.#maxEntries) return;
    const [oldest] = this.#entries.keys();
    if (oldest !== undefined) this.#entries.delete(oldest);
  }

  delete(key: string): void {
    this.#entries.delete(key);
  }
}
