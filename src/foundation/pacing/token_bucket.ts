/**
 * A token bucket, the arithmetic behind every rate limit. Its user takes from `tokens` and decides what a
 * shortage means: to reject, to wait or to disconnect.
 *
 * Invariants:
 * - Tokens accrue only up to the capacity, and never twice for the same time.
 * - At an infinite rate the bucket keeps neither savings nor debt, so a later limit starts from zero.
 */
export class TokenBucket {
  /** The balance as of the last refill. Negative while the bucket is overdrawn. */
  tokens: number;
  capacity: number;
  /** Tokens per period. Call `refill` before a change, so that the past accrues at the old rate. */
  rate: number;
  readonly #periodMs: number;
  #filledMs: number;

  /** The bucket starts full. */
  constructor(capacity: number, rate: number, periodMs: number, nowMs: number) {
    this.tokens = capacity;
    this.capacity = capacity;
    this.rate = rate;
    this.#periodMs = periodMs;
    this.#filledMs = nowMs;
  }

  add(tokens: number): void {
    this.tokens = Math.min(this.capacity, this.tokens + tokens);
  }

  refill(nowMs: number): void {
    const passedMs = Math.max(0, nowMs - this.#filledMs);
    this.#filledMs = Math.max(this.#filledMs, nowMs);
    if (this.rate === Number.POSITIVE_INFINITY) this.tokens = 0;
    else this.add((passedMs * this.rate) / this.#periodMs);
  }

  /** Refills, and returns the time until the balance reaches `tokens`, or 0 if it has. */
  waitMs(tokens: number, nowMs: number): number {
    this.refill(nowMs);
    return this.tokens >= tokens ? 0 : ((tokens - this.tokens) * this.#periodMs) / this.rate;
  }
}
