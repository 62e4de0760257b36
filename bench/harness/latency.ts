/**
 * A latency histogram with logarithmic buckets, modelled on HdrHistogram. With 64 buckets per power of two,
 * percentiles are accurate to 1.6 % and the size is a fixed 14 KB.
 *
 * The internal unit is 0.1 microseconds, up to 2^32 - 1 (about 430 s). Samples outside the range are clamped.
 */
const SUB_BITS = 6;
const SUB_BUCKETS = 1 << SUB_BITS;
const BUCKETS = (32 - SUB_BITS + 1) * SUB_BUCKETS;
const TENTHS_PER_MS = 10_000;
const MAX_TENTHS = 0xffff_ffff;

function bucketOf(tenths: number): number {
  if (tenths < SUB_BUCKETS) return tenths;
  const shift = 31 - Math.clz32(tenths) - SUB_BITS;
  return (shift + 1) * SUB_BUCKETS + ((tenths >>> shift) - SUB_BUCKETS);
}

/** Returns the midpoint of a bucket, in tenths of a microsecond. */
function bucketMidpoint(bucket: number): number {
  if (bucket < SUB_BUCKETS) return bucket;
  const shift = Math.floor(bucket / SUB_BUCKETS) - 1;
  const low = (SUB_BUCKETS + (bucket % SUB_BUCKETS)) * 2 ** shift;
  return low + (2 ** shift - 1) / 2;
}

export class LatencyHistogram {
  readonly #counts = new Float64Array(BUCKETS);
  #count = 0;

  get count(): number {
    return this.#count;
  }

  /** Records one sample, in fractional milliseconds. */
  recordMs(milliseconds: number): void {
    const tenths = milliseconds * TENTHS_PER_MS;
    const bucket = bucketOf(tenths >= MAX_TENTHS ? MAX_TENTHS : tenths <= 0 ? 0 : Math.round(tenths));
    this.#counts[bucket] = this.#counts[bucket]! + 1;
    this.#count++;
  }

  add(other: LatencyHistogram): void {
    for (let i = 0; i < BUCKETS; i++) this.#counts[i] = this.#counts[i]! + other.#counts[i]!;
    this.#count += other.#count;
  }

  /** Returns a copy of the bucket counts for sending to another thread. `fromCounts` is the inverse. */
  toCounts(): Float64Array {
    return new Float64Array(this.#counts);
  }

  static fromCounts(counts: Float64Array): LatencyHistogram {
    if (counts.length !== BUCKETS) throw new Error(`a histogram of ${counts.length} counts, not ${BUCKETS}`);
    const histogram = new LatencyHistogram();
    histogram.#counts.set(counts);
    histogram.#count = counts.reduce((sum, count) => sum + count, 0);
    return histogram;
  }

  /** Returns the latency at quantile `fraction` (0 to 1) in microseconds, or NaN if there are no samples. */
  percentileUs(fraction: number): number {
    if (this.#count === 0) return Number.NaN;
    const rank = Math.max(1, Math.ceil(this.#count * fraction));
    let seen = 0;
    for (let i = 0; i < BUCKETS; i++) {
      seen += this.#counts[i]!;
      if (seen >= rank) return bucketMidpoint(i) / 10;
    }
    return bucketMidpoint(BUCKETS - 1) / 10;
  }
}

/** Returns the median. For an even count, returns the lower of the two middle values. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor((sorted.length - 1) / 2)] ?? Number.NaN;
}
