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
const INTERRUPTION_CODES: ReadonlySet<string> = new Set([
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
 * @param retainedRevisions The minimum number of revisions that nodes retain, or undefined if automatic
 * compaction is off.
 * @param usesReplica Whether a client reads from a replica, which serves any past revision that it still has.
 */
export function checkCompactions(
  operations: readonly OperationRecord[],
  history: EventHistory,
  retainedRevisions: number | undefined,
  usesReplica: (client: string) => boolean = () => false,
): readonly Violation[] {
  const violations = new Violations('compaction');
  const compactions: OperationRecord[] = operations.filter(({ kind }) => kind === 'compact');
  const autoCompacted = retainedRevisions === undefined ? 0 : history.lastRevision - retainedRevisions;
  for (const read of operations) {
    const { id, atRevision, level, outcome, errorCode, invokedMs, settledMs } = read;
    if (atRevision === 0 || level !== 'linearizable') continue;
    const details = { operation: id, atRevision };
    const completed = (usesReplica(read.client) ? [] : compactions).find(
      (one) => hasCompacted(one) && one.settledMs < invokedMs && revisionOf(one) > atRevision,
    );
    if (completed !== undefined && outcome === 'ok') {
      violations.add(
        `read ${id} was answered at revision ${atRevision}, below the compaction to ${revisionOf(completed)}`,
        details,
      );
    } else if (
      completed !== undefined &&
      errorCode !== 'COMPACTED' &&
      !INTERRUPTION_CODES.has(errorCode ?? '')
    ) {
      // A read that never settled has no error code.
      if (errorCode !== undefined)
        violations.add(`read ${id} below a compaction was refused with ${errorCode}`, details);
    } else if (errorCode === 'COMPACTED' && atRevision >= autoCompacted) {
      const mayBeCompacted = compactions.some(
        (one) => one.invokedMs < settledMs && revisionOf(one) > atRevision,
      );
      if (!mayBeCompacted)
        violations.add(
          `read ${id} was refused with COMPACTED, but no such compaction was requested`,
          details,
        );
    }
  }
  return violations.list;
}

/** Returns whether the response proves that the revision is compacted, by this request or an earlier one. */
function hasCompacted({ outcome, errorCode }: OperationRecord): boolean {
  return outcome === 'ok' || errorCode === 'COMPACTED';
}

function revisionOf({ steps }: OperationRecord): number {
  const [step] = steps;
  return step?.type === 'compact' ? step.revision : 0;
}
