/**
 * Chooses the target revision for automatic history compaction.
 *
 * Retention is by count (the newest `historyRevisions`) or, if `historyHours` is set, by age only. A size
 * limit overrides both. Compaction costs a pass over the LSM tree, so it waits until it can drop a tenth of
 * the retained revision count.
 */

const HOUR_MS = 3_600_000;
/** A compaction must drop at least the retained revision count divided by this. */
const MIN_BATCH_DIVISOR = 10;

export interface CompactionRules {
  /** Revisions to keep; 0 keeps all. */
  readonly historyRevisions: number;
  /** Hours of history to keep. 0 selects retention by revision count. */
  readonly historyHours: number;
  /** Maximum history size in bytes. Overrides the other rules. See history_bound.ts for the default. */
  readonly historyBytes?: number | undefined;
}

export interface CompactableStore {
  readonly revision: number;
  readonly compactRevision: number;
  /** See StateMachine.revisionAt. */
  revisionAt(timeMs: number): number | undefined;
}

/**
 * Returns the revision to compact to, or 0 if no compaction is due.
 * @param lowOnSpace allows dropping all history, unless automatic compaction is disabled
 * @param lowestPin the lowest revision that a reader still uses
 * @param sizeLimitRevision the oldest revision that fits within the history size limit
 */
export function compactTarget(
  store: CompactableStore,
  rules: CompactionRules,
  nowMs: number,
  lowOnSpace: boolean,
  lowestPin: number,
  sizeLimitRevision = 0,
): number {
  if (keepsAllHistory(rules)) return 0;
  const oldest = lowOnSpace
    ? store.revision
    : Math.max(oldestRetainedRevision(store, rules, nowMs), sizeLimitRevision);
  const target = Math.min(oldest, lowestPin);
  return target - store.compactRevision >= Math.max(1, (store.revision - oldest) / MIN_BATCH_DIVISOR)
    ? target
    : 0;
}

/** Whether automatic compaction is disabled. */
export function keepsAllHistory({ historyRevisions, historyHours, historyBytes }: CompactionRules): boolean {
  return historyRevisions === 0 && historyHours === 0 && historyBytes === undefined;
}

function oldestRetainedRevision(store: CompactableStore, rules: CompactionRules, nowMs: number): number {
  if (rules.historyHours === 0)
    return rules.historyRevisions === 0 ? 0 : store.revision - rules.historyRevisions;
  return store.revisionAt(nowMs - rules.historyHours * HOUR_MS) ?? 0;
}
