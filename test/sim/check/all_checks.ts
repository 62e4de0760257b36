/** Runs all checkers on one history, for tests. */
import { ClockBounds } from '../harness/events/clock_bounds.ts';
import { EventHistory } from '../harness/events/event_history.ts';
import type { Violation } from '../harness/events/observations.ts';
import { checkStoreTime, checkTtlPeriods, keyTtlPeriods } from '../harness/guarantees/lease_check.ts';
import { checkReadLevels } from '../harness/guarantees/read_level_check.ts';
import { checkRevisions } from '../harness/guarantees/revision_check.ts';
import { checkSessions } from '../harness/guarantees/session_check.ts';
import { checkWatches } from '../harness/guarantees/watch_check.ts';
import type { PerfectRun } from './perfect_store.ts';

export function allViolations(run: PerfectRun): readonly Violation[] {
  const { operations, watchers } = run;
  const history = new EventHistory({ operations, watchers });
  return [
    ...history.violations,
    ...checkWatches(watchers, history),
    ...checkSessions(operations, history),
    ...checkRevisions(operations, watchers, history),
    ...checkReadLevels(operations, history),
    ...checkTtlPeriods(keyTtlPeriods(operations, watchers, history), {
      clocks: new ClockBounds(['n1'], []),
      graceMs: 1_000,
      disturbances: [],
    }),
    ...checkStoreTime(history),
  ];
}
