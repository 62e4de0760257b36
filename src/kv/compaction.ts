/**
 * Chooses the target revision for automatic history compaction.
 *
 * Retention is by count (the newest `historyRevisions`) or, if `historyHours` is set, by age only. The count
 * spares the last `RECENT_MS` unless it is set below its default. A size limit overrides both. Compaction
 * costs a pass over the LSM tree, so it waits until it can drop a tenth of the retained revisions or bytes.
 */

const HOUR_MS = 3_600_000;
/** The lifetime that Kubernetes expects of a list's continue token. */
const RECENT_MS = 5 * 60_000;
const DEFAULT_REVISIONS = 100_000;
/** A compaction must drop at least the retained revision count divided by this. */
const MIN_BATCH_DIVISOR = 10;

export interface CompactionRules {
  /** Revisions to keep; 0 keeps all. */
  readonly historyRevisions: number;
  /** Hours of history to keep. 0 selects retention by revision count. */
  readonly historyHours: number;
  /** Maximum history size in bytes. Overrides the other rules. See leader_duties.ts for the default. */
  readonly historyBytes?: number | undefined;
}

/** For the command line, which does not know the application's limits. It can still free a full disk. */
export const DISK_LIMIT_ONLY = {
  historyRevisions: 0,
  historyHours: 0,
  historyBytes: Number.MAX_SAFE_INTEGER,
} as const satisfies CompactionRules;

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
 * @param bytesAfter the size of the history that a compaction to a revision keeps
 */
export function compactTarget(
  store: CompactableStore,
  rules: CompactionRules,
  nowMs: number,
  lowOnSpace: boolean,
  lowestPin: number,
  sizeLimitRevision = 0,
  bytesAfter: (revision: number) => number = () => 0,
): number {
  if (keepsAllHistory(rules)) return 0;
  const oldest = lowOnSpace
    ? store.revision
    : Math.max(oldestRetainedRevision(store, rules, nowMs), sizeLimitRevision);
  const target = Math.min(oldest, lowestPin);
  if (target <= store.compactRevision) return 0;
  if (target - store.compactRevision >= (store.revision - oldest) / MIN_BATCH_DIVISOR) return target;
  const keptBytes = bytesAfter(target);
  return bytesAfter(store.compactRevision) - keptBytes > keptBytes / MIN_BATCH_DIVISOR ? target : 0;
}

/** Whether automatic compaction is disabled. */
export function keepsAllHistory({ historyRevisions, historyHours, historyBytes }: CompactionRules): boolean {
  return historyRevisions === 0 && historyHours === 0 && historyBytes === undefined;
}

export function limitsOnlyByDisk({ historyRevisions, historyHours, historyBytes }: CompactionRules): boolean {
  return historyRevisions === 0 && historyHours === 0 && historyBytes === DISK_LIMIT_ONLY.historyBytes;
}

/**
 * Returns the limits that a user has chosen, or undefined if there are none. The count and the age are one
 * choice, because the age overrides the count.
 * @param named The settings as the user gave them, which may name a default.
 */
export function chosenLimits(
  rules: CompactionRules,
  named: { readonly [Name in keyof CompactionRules]?: unknown } = {},
): Partial<CompactionRules> | undefined {
  const { historyRevisions, historyHours, historyBytes } = rules;
  const isNamed = (named.historyRevisions ?? named.historyHours) !== undefined;
  if (!isNamed && limitsOnlyByDisk(rules)) return undefined;
  const size = historyBytes === undefined ? undefined : { historyBytes };
  const limitsCount = isNamed || historyRevisions !== DEFAULT_REVISIONS || historyHours > 0;
  return limitsCount ? { historyRevisions, historyHours, ...size } : size;
}

/** Returns the revision at which recent history starts, or 0 if all retained history is recent. */
export function recentRevision(store: CompactableStore, nowMs: number): number {
  return store.revisionAt(nowMs - RECENT_MS) ?? 0;
}

function oldestRetainedRevision(store: CompactableStore, rules: CompactionRules, nowMs: number): number {
  const { historyHours, historyRevisions } = rules;
  if (historyHours > 0) return store.revisionAt(nowMs - historyHours * HOUR_MS) ?? 0;
  if (historyRevisions === 0) return 0;
  const oldest = store.revision - historyRevisions;
  return historyRevisions < DEFAULT_REVISIONS ? oldest : Math.min(oldest, recentRevision(store, nowMs));
}
