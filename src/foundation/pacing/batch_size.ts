/**
 * The size of the next batch, for work that finds its size by trying: a batch that is refused is halved,
 * until the item that causes the refusal is alone.
 */
import { hasCode } from '../errors.ts';

const TOO_LARGE = ['REQUEST_TOO_LARGE', 'TOO_MANY_OPERATIONS'];

export class BatchSize {
  items: number;
  readonly #maxItems: number;

  constructor(maxItems: number) {
    this.items = this.#maxItems = maxItems;
  }

  /** Halves a refused batch of `items`. Returns false if it cannot be smaller. */
  halve(items = this.items): boolean {
    this.items = Math.ceil(items / 2);
    return items > 1;
  }

  /**
   * Halves a batch that was refused as too large, or with one of `codes`, and certainly not applied. Returns
   * false if the caller must give up instead.
   */
  halveFor(error: unknown, items = this.items, codes: readonly string[] = []): boolean {
    return hasCode(error, ...TOO_LARGE, ...codes) && !error.maybeApplied && this.halve(items);
  }

  /** Call after a batch was accepted, if later items may be smaller. */
  grow(factor: number): void {
    this.items = Math.min(this.#maxItems, Math.ceil(this.items * factor));
  }
}
