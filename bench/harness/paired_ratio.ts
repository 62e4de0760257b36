/**
 * The ratio of two rates that were measured in alternating rounds, with its confidence interval. Each round
 * is compared with its neighbour, so a slow spell of the machine that hits both cancels out.
 */

export interface PairedRatio {
  /** The geometric mean of the rounds' ratios. */
  readonly ratio: number;
  /** The bounds of the 99 % interval. One round gives 0 and infinity. */
  readonly low: number;
  readonly high: number;
}

/** Student's t for a two-sided 99 % interval, from one degree of freedom on. */
const T = [63.657, 9.925, 5.841, 4.604, 4.032, 3.707, 3.499, 3.355, 3.25, 3.169, 3.106, 3.055, 3.012, 2.977];

/** REQUIRES: both lists have the same length, at least one. */
export function pairedRatio(rates: readonly number[], baselines: readonly number[]): PairedRatio {
  const logs = rates.map((rate, round) => Math.log(rate / baselines[round]!));
  const count = logs.length;
  const mean = logs.reduce((sum, log) => sum + log, 0) / count;
  const ratio = Math.exp(mean);
  if (count === 1) return { ratio, low: 0, high: Number.POSITIVE_INFINITY };
  const variance = logs.reduce((sum, log) => sum + (log - mean) ** 2, 0) / (count - 1);
  // Past the table the interval is up to a sixth wider than it needs to be.
  const margin = T[Math.min(count - 1, T.length) - 1]! * Math.sqrt(variance / count);
  return { ratio, low: Math.exp(mean - margin), high: Math.exp(mean + margin) };
}
