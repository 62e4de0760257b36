/**
 * Exponential backoff with jitter. Each delay is random in [d/2, d), and d doubles up to a maximum. The
 * jitter keeps nodes that lost the same peer from retrying in lockstep.
 */
import type { Random } from '../src/foundation/ports.ts';

export class Backoff {
  readonly #firstMs: number;
  readonly #maxMs: number;
  readonly #random: Random;
  #failures = 0;

  constructor(firstMs: number, maxMs: number, random: Random) {
    this.#firstMs = firstMs;
    this.#maxMs = maxMs;
    this.#random = random;
  }

  /** Records a failure and returns the delay before the next attempt. */
  nextMs(): number {
    const fullMs = Math.min(this.#maxMs, this.#firstMs * 2 ** Math.min(this.#failures, 30));
    this.#failures++;
    return (fullMs / 2) * (1 + this.#random.next());
  }

  reset(): void {
    this.#failures = 0;
  }
}
