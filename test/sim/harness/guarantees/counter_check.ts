/**
 * Checks counters to which every increment adds one:
 * - No two increments return the same value, so none is lost.
 * - An increment returns more than every one that was answered before it was called.
 * - An increment returns at most the number of those that may have been applied by then, so none counts
 *   twice and a refused one does not count.
 * - A key that a transaction appends to the journal is the last one, and ends in the transaction's revision.
 */
import { type Violation, Violations } from '../events/observations.ts';

export interface IncrementSeen {
  readonly key: string;
  readonly calledMs: number;
  /** Infinity without an answer. */
  answeredMs: number;
  outcome: 'ok' | 'fail' | 'info';
  /** The counter after the increment, if the outcome is `ok`. */
  value: number;
  /** The revision of the increment's transaction, and the journal's last key after it. */
  journal?: { readonly revision: number; readonly lastKey: string } | undefined;
}

export function checkCounters(increments: readonly IncrementSeen[]): readonly Violation[] {
  const found = new Violations('counter');
  for (const key of new Set(increments.map((one) => one.key))) {
    const possible = increments.filter((one) => one.key === key && one.outcome !== 'fail');
    const answered = possible.filter(({ outcome }) => outcome === 'ok').sort((a, b) => a.value - b.value);
    let previous = 0;
    let lastCalledMs = Number.NEGATIVE_INFINITY;
    for (const { value, calledMs, answeredMs, journal } of answered) {
      const most = possible.filter((one) => one.calledMs <= answeredMs).length;
      const details = { key, value };
      if (!(value > previous))
        found.add(`${key} returned ${value} after ${previous}: an increment is lost`, details);
      if (value > most) found.add(`${key} returned ${value} after at most ${most} increments`, details);
      if (answeredMs < lastCalledMs) found.add(`${key} returned ${value}, and less to a later call`, details);
      if (journal !== undefined && Number(journal.lastKey.split('/').at(-1)) !== journal.revision)
        found.add(`the journal ends in ${journal.lastKey} at revision ${journal.revision}`, details);
      previous = value;
      lastCalledMs = Math.max(lastCalledMs, calledMs);
    }
  }
  return found.list;
}
