/**
 * Reports the progress of long-running work as one stderr line per second, which also reads well in a log
 * file.
 */
import type { Clock } from '../../foundation/ports.ts';
import { note } from './output.ts';

const REPORT_INTERVAL_MS = 1_000;

/** Returns a throttled progress callback. It prints nothing during the first second. */
export function progressReporter<T extends readonly unknown[]>(
  clock: Clock,
  lineOf: (...progress: T) => string,
): (...progress: T) => void {
  let reportedMs = clock.monotonicMs();
  return (...progress) => {
    if (clock.monotonicMs() - reportedMs < REPORT_INTERVAL_MS) return;
    reportedMs = clock.monotonicMs();
    note(lineOf(...progress));
  };
}
