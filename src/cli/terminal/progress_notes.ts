/** Tells how long work gets on: a line a second on standard error, so that it can be read in a log as well. */
import type { Clock } from '../../ports.ts';
import { note } from './output.ts';

const REPORT_MS = 1_000;

/** Quick work says nothing. */
export function progressNotes<T extends readonly unknown[]>(
  clock: Clock,
  lineOf: (...progress: T) => string,
): (...progress: T) => void {
  let reportedMs = clock.monotonicMs();
  return (...progress) => {
    if (clock.monotonicMs() - reportedMs < REPORT_MS) return;
    reportedMs = clock.monotonicMs();
    note(lineOf(...progress));
  };
}
