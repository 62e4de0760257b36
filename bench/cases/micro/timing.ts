/** Times an operation with mitata. */
import { measure } from 'mitata';
import { GcMonitor } from '../engine/gc.ts';
import type { Operation } from './subject.ts';

export interface Timing {
  readonly opsPerSecond: number;
  readonly gcPercent: number;
  /** The percentiles of mitata's samples, each divided by its operations. */
  readonly p50Us: number;
  readonly p99Us: number;
}

/** The rate is the mean of all samples, because those that mitata would trim hold the garbage collections. */
export async function timingOf({ count, run }: Operation, seconds: number): Promise<Timing> {
  const options = { gc: false, samples_threshold: 1e9, batch_samples: 256 };
  await measure(run, { ...options, min_samples: 1, min_cpu_time: (seconds * 1e9) / 2 });
  const monitor = new GcMonitor();
  const fromMs = performance.now();
  const { avg, p50, p99 } = await measure(run, { ...options, min_samples: 2, min_cpu_time: seconds * 1e9 });
  const gcPercent = await monitor.percentBetween(fromMs, performance.now());
  monitor.stop();
  return { opsPerSecond: (count * 1e9) / avg, gcPercent, p50Us: p50 / count / 1e3, p99Us: p99 / count / 1e3 };
}
