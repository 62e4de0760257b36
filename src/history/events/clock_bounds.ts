/**
 * Bounds a cluster's clock readings in terms of true time. The TTL and lease checkers rely on these bounds.
 *
 * From `fromMs` until its next setting, a node's wall clock reads `trueMs + offsetMs + (trueMs - fromMs) *
 * (rate - 1)`. Its monotonic clock runs at the same rate but never jumps. Store time follows the monotonic
 * clocks (node/store_clock.ts). It equals true time if all wall clocks are correct, and is otherwise bounded
 * only by their rates.
 *
 * Invariants:
 * - Each node's settings are sorted by time.
 * - Queries take time linear in the number of settings.
 */

export interface ClockSetting {
  readonly node: string | number;
  /** The true time at which this setting takes effect. */
  readonly fromMs: number;
  readonly offsetMs: number;
  /** The clock's speed relative to true time. 1 means no drift. */
  readonly rate: number;
}

interface Stretch {
  readonly fromMs: number;
  readonly toMs: number;
  readonly offsetMs: number;
  readonly rate: number;
}

export class ClockBounds {
  private readonly stretches: Stretch[] = [];

  /**
   * @param nodes All nodes of the cluster.
   * @param settings The settings of all nodes. A node's clock is correct until its first setting.
   */
  constructor(nodes: readonly (string | number)[], settings: readonly ClockSetting[]) {
    for (const node of nodes) {
      const own = settings.filter((setting) => setting.node === node).sort((a, b) => a.fromMs - b.fromMs);
      let current = { fromMs: Number.NEGATIVE_INFINITY, offsetMs: 0, rate: 1 };
      for (const setting of own) {
        if (setting.fromMs > current.fromMs) this.stretches.push({ ...current, toMs: setting.fromMs });
        current = setting;
      }
      this.stretches.push({ ...current, toMs: Number.POSITIVE_INFINITY });
    }
  }

  /** True if no clock ever had an offset or drift. */
  get right(): boolean {
    return this.stretches.every(({ offsetMs, rate }) => offsetMs === 0 && rate === 1);
  }

  /** The lowest and highest rate of any clock during the run. */
  get rates(): { readonly slowest: number; readonly fastest: number } {
    const rates = this.stretches.map(({ rate }) => rate);
    return { slowest: Math.min(1, ...rates), fastest: Math.max(1, ...rates) };
  }

  /** Returns the lowest reading of any node's clock within [fromMs, toMs]. */
  lowest(fromMs: number, toMs: number): number {
    let lowest = Number.POSITIVE_INFINITY;
    for (const stretch of this.stretches) {
      const from = Math.max(fromMs, stretch.fromMs);
      const to = Math.min(toMs, stretch.toMs);
      if (from <= to) lowest = Math.min(lowest, shown(stretch, from), shown(stretch, to));
    }
    return lowest;
  }

  /** Returns the highest reading of any node's clock up to `toMs`, which is an upper bound on store time. */
  highest(toMs: number): number {
    let highest = Number.NEGATIVE_INFINITY;
    for (const stretch of this.stretches) {
      if (stretch.fromMs > toMs) continue;
      highest = Math.max(highest, shown(stretch, Math.min(toMs, stretch.toMs)));
      if (stretch.fromMs > Number.NEGATIVE_INFINITY)
        highest = Math.max(highest, shown(stretch, stretch.fromMs));
    }
    return highest;
  }
}

function shown(stretch: Stretch, atMs: number): number {
  if (stretch.rate === 1) return atMs + stretch.offsetMs;
  return stretch.fromMs + stretch.offsetMs + (atMs - stretch.fromMs) * stretch.rate;
}
