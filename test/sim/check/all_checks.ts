/** Runs all checkers on one history, for tests. */
import { ClockBounds } from '../../../src/sim/history/events/clock_bounds.ts';
import { EventHistory } from '../../../src/sim/history/events/event_history.ts';
import type { Violation } from '../../../src/sim/history/events/observations.ts';
import {
  checkStoreTime,
  checkTtlPeriods,
  keyTtlPeriods,
} from '../../../src/sim/history/guarantees/lease_check.ts';
import { checkReadLevels } from '../../../src/sim/history/guarantees/read_level_check.ts';
import { checkRevisions } from '../../../src/sim/history/guarantees/revision_check.ts';
import { checkSessions } from '../../../src/sim/history/guarantees/session_check.ts';
import { checkWatches } from '../../../src/sim/history/guarantees/watch_check.ts';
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
