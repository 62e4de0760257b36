/**
 * A token bucket against HTTP/2 floods (CVE-2019-9512 to 9518; rapid reset, CVE-2023-44487).
 *
 * Frames that cost work without advancing a request, such as pings, settings, resets and empty data, consume
 * tokens. Tokens refill over time and with each response. A client that runs out is disconnected.
 *
 * Legitimate clients stay within the limit at any request rate. The chattiest, those built on gRPC's C core,
 * send two WINDOW_UPDATEs and a ping per response.
 */
export class FloodLimiter {
  readonly #burst: number;
  readonly #perSecond: number;
  #tokens: number;
  #lastMs: number;

  constructor(burst: number, perSecond: number, nowMs: number) {
    this.#burst = burst;
    this.#perSecond = perSecond;
    this.#tokens = burst;
    this.#lastMs = nowMs;
  }

  /** Adds tokens for completed work, up to the burst size. */
  refill(tokens: number): void {
    this.#tokens = Math.min(this.#burst, this.#tokens + tokens);
  }

  /** Consumes `cost` tokens. Returns false if the bucket is exhausted. */
  take(cost: number, nowMs: () => number): boolean {
    this.#tokens -= cost;
    if (this.#tokens >= 0) return true;
    const now = nowMs();
    const earned = ((now - this.#lastMs) * this.#perSecond) / 1_000;
    this.#lastMs = now;
    this.#tokens = Math.min(this.#burst, this.#tokens + Math.max(0, earned));
    return this.#tokens >= 0;
  }
}
