/**
 * Metric instruments for hot paths. Modules that may not import this file (src/raft/, src/kv/, src/storage/)
 * keep plain counters or receive a `Histogram` as an `Observer`.
 *
 * Invariants:
 * - Recording a value does not allocate.
 * - A histogram's bounds are fixed and ascending. The last bucket has no upper bound.
 */

/** Records durations in seconds, or sizes in bytes. */
interface Observer {
  observe(value: number): void;
}

/** `count` bounds, each `factor` times the one before. */
export function exponentialBounds(first: number, factor: number, count: number): readonly number[] {
  // Round off floating-point noise, so that a bound prints as 0.0008, not 0.0007999999999999999.
  return Array.from({ length: count }, (_, at) => Number((first * factor ** at).toPrecision(12)));
}

/** Bucket bounds for fsync latency: 1 ms to 8 s, as in etcd. */
export const SYNC_BOUNDS = exponentialBounds(0.001, 2, 14);

export class Histogram implements Observer {
  readonly bounds: readonly number[];
  /** Non-cumulative counts per bucket. There is one more bucket than there are bounds. */
  readonly counts: Float64Array;
  readonly #bounds: Float64Array;
  /** Kept in a typed array, because a plain field would allocate a heap number on every update. */
  readonly #sum = new Float64Array(1);

  constructor(bounds: readonly number[]) {
    this.bounds = bounds;
    this.#bounds = Float64Array.from(bounds);
    this.counts = new Float64Array(bounds.length + 1);
  }

  get sum(): number {
    return this.#sum[0] as number;
  }

  /** REQUIRES: at least one histogram, and all have the same bounds. */
  static sumOf(histograms: readonly Histogram[]): Histogram {
    const total = new Histogram(histograms[0]!.bounds);
    for (const { counts, sum } of histograms) {
      for (const [at, count] of counts.entries()) (total.counts[at] as number) += count;
      (total.#sum[0] as number) += sum;
    }
    return total;
  }

  observe(value: number): void {
    const bounds = this.#bounds;
    let at = 0;
    while (at < bounds.length && value > (bounds[at] as number)) at++;
    (this.counts[at] as number)++;
    (this.#sum[0] as number) += value;
  }
}
