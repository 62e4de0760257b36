/**
 * Checks that reads below an acknowledged compaction fail with COMPACTED, and that reads of uncompacted
 * revisions never do. Neither does a get or a range that names no revision.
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

/** A manual compaction, or a reclaim. */
export interface CompactionSeen {
  readonly invokedMs: number;
  /** Infinity for a reclaim that gave no answer, which may have compacted any revision. */
  revision: number;
  /** When a response proved that the revision is compacted, or Infinity. */
  completedMs: number;
}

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
  reclaims: readonly CompactionSeen[] = [],
): readonly Violation[] {
  const violations = new Violations('compaction');
  const compactions = [...operations.filter(({ kind }) => kind === 'compact').map(compactionOf), ...reclaims];
  const autoCompacted = retainedRevisions === undefined ? 0 : history.lastRevision - retainedRevisions;
  for (const read of operations) {
    const { id, atRevision, level, outcome, errorCode, invokedMs, settledMs } = read;
    if (atRevision === 0 && errorCode === 'COMPACTED' && hasOneResponse(read))
      violations.add(`read ${id} named no revision, and failed with COMPACTED`, { operation: id });
    if (atRevision === 0 || level !== 'linearizable') continue;
    const details = { operation: id, atRevision };
    const completed = (usesReplica(read.client) ? [] : compactions).find(
      (one) => one.completedMs < invokedMs && one.revision > atRevision,
    );
    if (completed !== undefined && outcome === 'ok') {
      violations.add(
        `read ${id} was answered at revision ${atRevision}, below the compaction to ${completed.revision}`,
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
        (one) => one.invokedMs < settledMs && one.revision > atRevision,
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

/** A scan cannot start again, because its consumer has seen the first pages. */
function hasOneResponse({ kind, steps: [step] }: OperationRecord): boolean {
  return kind === 'get' || kind === 'range' || (step?.type === 'scan' && step.atOnce === true);
}

function compactionOf({
  steps: [step],
  invokedMs,
  settledMs,
  outcome,
  errorCode,
}: OperationRecord): CompactionSeen {
  // COMPACTED proves that an earlier request has compacted the revision.
  const hasCompacted = outcome === 'ok' || errorCode === 'COMPACTED';
  const revision = step?.type === 'compact' ? step.revision : 0;
  return { invokedMs, revision, completedMs: hasCompacted ? settledMs : Number.POSITIVE_INFINITY };
}
