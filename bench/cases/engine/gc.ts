/**
 * Measures garbage collection time from `perf_hooks` entries. The entries arrive in a later event loop turn,
 * so they are matched to the measured interval by timestamp.
 */
import { type PerformanceEntry, PerformanceObserver } from 'node:perf_hooks';

const MAX_TURNS = 3;

export class GcMonitor {
  readonly #observer: PerformanceObserver;
  #entries: PerformanceEntry[] = [];

  constructor() {
    this.#observer = new PerformanceObserver((list) => {
      for (const entry of list.getEntries()) this.#entries.push(entry);
    });
    this.#observer.observe({ entryTypes: ['gc'] });
  }

  /**
   * Returns the percentage of time spent in GC between two performance.now() timestamps, then discards the
   * recorded entries.
   */
  async percentBetween(fromMs: number, toMs: number): Promise<number> {
    for (let turn = 0; turn < MAX_TURNS; turn++) await new Promise((resolve) => setImmediate(resolve));
    const gcMs = overlapMs(this.#entries, fromMs, toMs);
    this.#entries = [];
    return toMs > fromMs ? (gcMs / (toMs - fromMs)) * 100 : 0;
  }

  stop(): void {
    this.#observer.disconnect();
  }
}

/** Returns the total overlap of the spans with the interval from `fromMs` to `toMs`. */
export function overlapMs(
  spans: readonly { readonly startTime: number; readonly duration: number }[],
  fromMs: number,
  toMs: number,
): number {
  let sum = 0;
  for (const { startTime, duration } of spans)
    sum += Math.max(0, Math.min(startTime + duration, toMs) - Math.max(startTime, fromMs));
  return sum;
}
