/**
 * Checks that reads below an acknowledged compaction fail with COMPACTED, and that reads of uncompacted
 * revisions never do.
 *
 * Only linearizable reads are checked, because a node that serves a weaker read may not have compacted yet.
 * Interrupted reads (a timeout, a lost node) are ignored. The check allows for automatic compaction by the
 * nodes.
 */
import type { EventHistory } from '../events/event_history.ts';
import { type OperationRecord, type Violation, Violations } from '../events/observations.ts';

/** Errors that can interrupt any read, regardless of compaction. */
const CUT_SHORT: ReadonlySet<string> = new Set([
  'TIMEOUT',
  'UNAVAILABLE',
  'NO_LEADER',
  'NOT_LEADER',
  'OVERLOADED',
  'CLOSED',
  'AUTH_STALE',
  'UNAUTHENTICATED',
  'USER_EMPTY',
  'PERMISSION_DENIED',
  'client gone',
]);

/**
 * @param kept The minimum number of revisions that nodes retain, or undefined if automatic compaction is off.
 */
export function checkCompactions(
  operations: readonly OperationRecord[],
  history: EventHistory,
  kept: number | undefined,
): readonly Violation[] {
  const found = new Violations('compaction');
  const asked: OperationRecord[] = operations.filter(({ kind }) => kind === 'compact');
  const dropped = kept === undefined ? 0 : history.lastRevision - kept;
  for (const read of operations) {
    const { id, atRevision, level, outcome, errorCode, invokedMs, settledMs } = read;
    if (atRevision === 0 || level !== 'linearizable') continue;
    const details = { operation: id, atRevision };
    const done = asked.find(
      (one) => hasCompacted(one) && one.settledMs < invokedMs && revisionOf(one) > atRevision,
    );
    if (done !== undefined && outcome === 'ok') {
      found.add(
        `read ${id} was answered at revision ${atRevision}, below the compaction to ${revisionOf(done)}`,
        details,
      );
    } else if (done !== undefined && errorCode !== 'COMPACTED' && !CUT_SHORT.has(errorCode ?? '')) {
      // A read that never settled has no error code.
      if (errorCode !== undefined)
        found.add(`read ${id} below a compaction was refused with ${errorCode}`, details);
    } else if (errorCode === 'COMPACTED' && atRevision >= dropped) {
      const may = asked.some((one) => one.invokedMs < settledMs && revisionOf(one) > atRevision);
      if (!may) found.add(`read ${id} was refused with COMPACTED, which nobody asked for`, details);
    }
  }
  return found.list;
}

/** Returns whether the response proves that the revision is compacted, by this request or an earlier one. */
function hasCompacted({ outcome, errorCode }: OperationRecord): boolean {
  return outcome === 'ok' || errorCode === 'COMPACTED';
}

function revisionOf({ steps }: OperationRecord): number {
  const [step] = steps;
  return step?.type === 'compact' ? step.revision : 0;
}
