/**
 * Bounds a cluster's clock readings in terms of true time. The TTL and lease checkers rely on these bounds.
 *
 * From `fromMs` until its next setting, a node's wall clock reads `trueMs + offsetMs + (trueMs - fromMs) *
 * (rate - 1)`. Its monotonic clock runs at the same rate but never jumps. Store time follows the monotonic
 * clocks (store_clock.ts). It equals true time if all wall clocks are correct, and is otherwise bounded
 * only by their rates.
 *
 * Invariants:
 * - Each node's settings are sorted by time.
 * - Queries take time linear in the number of settings.
 */

import type { ClockSetting } from '../../../../src/sim/world.ts';

interface ClockInterval {
  readonly fromMs: number;
  readonly toMs: number;
  readonly offsetMs: number;
  readonly rate: number;
}

export class ClockBounds {
  private readonly intervals: ClockInterval[] = [];

  /**
   * @param nodes All nodes of the cluster.
   * @param settings The settings of all nodes. A node's clock is correct until its first setting.
   */
  constructor(nodes: readonly (string | number)[], settings: readonly ClockSetting[]) {
    for (const node of nodes) {
      const nodeSettings = settings
        .filter((setting) => setting.node === node)
        .sort((a, b) => a.fromMs - b.fromMs);
      let current = { fromMs: Number.NEGATIVE_INFINITY, offsetMs: 0, rate: 1 };
      for (const setting of nodeSettings) {
        if (setting.fromMs > current.fromMs) this.intervals.push({ ...current, toMs: setting.fromMs });
        current = setting;
      }
      this.intervals.push({ ...current, toMs: Number.POSITIVE_INFINITY });
    }
  }

  /** True if no clock ever had an offset or drift. */
  get alwaysAccurate(): boolean {
    return this.intervals.every(({ offsetMs, rate }) => offsetMs === 0 && rate === 1);
  }

  /** The lowest and highest rate of any clock during the run. */
  get rates(): { readonly slowest: number; readonly fastest: number } {
    const rates = this.intervals.map(({ rate }) => rate);
    return { slowest: Math.min(1, ...rates), fastest: Math.max(1, ...rates) };
  }

  /** Returns the sum of all forward jumps of wall clocks within [fromMs, toMs]. */
  jumpedMs(fromMs: number, toMs: number): number {
    let sumMs = 0;
    for (const [at, interval] of this.intervals.entries()) {
      if (interval.fromMs < fromMs || interval.fromMs > toMs) continue;
      const before = this.intervals[at - 1]!;
      sumMs += Math.max(0, readingAt(interval, interval.fromMs) - readingAt(before, interval.fromMs));
    }
    return sumMs;
  }

  /** Returns the lowest reading of any node's clock within [fromMs, toMs]. */
  lowest(fromMs: number, toMs: number): number {
    let lowest = Number.POSITIVE_INFINITY;
    for (const interval of this.intervals) {
      const from = Math.max(fromMs, interval.fromMs);
      const to = Math.min(toMs, interval.toMs);
      if (from <= to) lowest = Math.min(lowest, readingAt(interval, from), readingAt(interval, to));
    }
    return lowest;
  }

  /** Returns the highest reading of any node's clock up to `toMs`, which is an upper bound on store time. */
  highest(toMs: number): number {
    let highest = Number.NEGATIVE_INFINITY;
    for (const interval of this.intervals) {
      if (interval.fromMs > toMs) continue;
      highest = Math.max(highest, readingAt(interval, Math.min(toMs, interval.toMs)));
      if (interval.fromMs > Number.NEGATIVE_INFINITY)
        highest = Math.max(highest, readingAt(interval, interval.fromMs));
    }
    return highest;
  }
}

function readingAt(interval: ClockInterval, atMs: number): number {
  if (interval.rate === 1) return atMs + interval.offsetMs;
  return interval.fromMs + interval.offsetMs + (atMs - interval.fromMs) * interval.rate;
}
