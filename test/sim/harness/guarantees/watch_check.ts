/**
 * Checks that watchers received every event exactly once and in order.
 *
 * Each watcher is compared with the merged history (event_history.ts):
 * - No event in its range is missing between its start revision and the last revision it received, even
 *   across reconnects and compaction.
 * - Events arrive in revision order, without duplicates, and none precedes the start revision.
 * - All events of a revision are in one batch. Nothing at or below a batch's revision follows that batch, so
 *   progress never overtakes events.
 * - Each event matches a write that was already invoked.
 * - A watch ends only by cancellation, with COMPACTED if the next revision it needs is gone, or because no
 *   node was reachable before it started.
 *
 * Runs in time linear in events, plus one pass over the history per watcher.
 */

import { type EventHistory, firstCovered, type KeyVersion, lastCovered } from '../events/event_history.ts';
import {
  type BatchSeen,
  hasOwnChecker,
  inRange,
  type Violation,
  Violations,
  type WatcherRecord,
} from '../events/observations.ts';
import { firstAtOrAbove } from '../events/revision_time_bounds.ts';

interface WatchCheckOptions {
  /** Whether a watcher reads from its own process, where a progress report may repeat a revision. */
  readonly isInProcess?: (name: string) => boolean;
  /** Watches that are still open must have received all events up to this revision. 0 disables the check. */
  readonly mustReach?: number;
  /**
   * Error codes besides COMPACTED that may end a watch. Empty unless the client is closed during the watch.
   */
  readonly allowedErrors?: readonly string[];
  /** Returns true for watchers whose permissions may be revoked. A separate check verifies the denial. */
  readonly maybeRefused?: (name: string) => boolean;
}

/** Errors of a watch that reached no node before its timeout. An established watch must survive them. */
const OPEN_FAILURE_CODES: ReadonlySet<string> = new Set([
  'TIMEOUT',
  'UNAVAILABLE',
  'NO_LEADER',
  'OVERLOADED',
]);

/** Returns the violations found, up to `MAX_VIOLATIONS`. */
export function checkWatches(
  watchers: readonly WatcherRecord[],
  history: EventHistory,
  options: WatchCheckOptions = {},
): readonly Violation[] {
  const found = new Violations('watch');
  const revisions = [...history.byRevision.keys()].sort((a, b) => a - b);
  for (const watcher of watchers) {
    checkOrder(watcher, history, options.isInProcess?.(watcher.name) === true, found);
    checkGaps(watcher, history, revisions, options.mustReach ?? 0, found);
    const deniedCodes = options.maybeRefused?.(watcher.name) === true ? ['PERMISSION_DENIED'] : [];
    checkEnd(watcher, [...deniedCodes, ...(options.allowedErrors ?? [])], found);
  }
  return found.list;
}

function checkOrder(
  watcher: WatcherRecord,
  history: EventHistory,
  mayRepeat: boolean,
  found: Violations,
): void {
  const { name, start, end, fromRevision } = watcher;
  let before = 0;
  for (const batch of watcher.batches) {
    if (batch.revision < before || (batch.revision === before && !mayRepeat)) {
      found.add(`watcher ${name} was given revision ${batch.revision} after ${before}`, { watcher: name });
    }
    let last = before;
    let keys = new Set<string>();
    for (const event of batch.events) {
      const { revision, key } = event;
      const details = { watcher: name, revision, key, atMs: batch.atMs };
      if (revision <= before) {
        found.add(`watcher ${name}: an event of revision ${revision} after a batch of ${before}`, details);
      } else if (revision < last) {
        found.add(`watcher ${name}: an event of revision ${revision} after one of ${last}`, details);
      }
      if (revision !== last) keys = new Set();
      if (keys.has(key)) found.add(`watcher ${name}: ${key} twice at revision ${revision}`, details);
      keys.add(key);
      last = Math.max(last, revision);
      if (revision > batch.revision)
        found.add(`watcher ${name}: revision ${revision} in a batch of ${batch.revision}`, details);
      if (revision < fromRevision)
        found.add(`watcher ${name}: revision ${revision}, asked from ${fromRevision} on`, details);
      if (!inRange(key, start, end)) found.add(`watcher ${name}: ${key} is not in its range`, details);
      if (isFilteredOut(watcher, event.type))
        found.add(`watcher ${name}: a ${event.type} of ${key}, which its filter excludes`, details);
      checkPrevious(event, name, history, found);
      checkEventOrigin(event, batch, name, history, found);
    }
    before = Math.max(before, batch.revision);
  }
}

/** Checks that an event comes from a write that a client invoked before the event arrived. */
function checkEventOrigin(
  event: BatchSeen['events'][number],
  batch: BatchSeen,
  name: string,
  history: EventHistory,
  found: Violations,
): void {
  const { revision, key } = event;
  if (event.type === 'put' && !hasOwnChecker(key)) {
    const putter = history.operationByValue.get(event.value);
    const details = { watcher: name, revision, key, value: event.value };
    if (putter === undefined) found.add(`watcher ${name}: a value that was never written`, details);
    else if (putter.invokedMs > batch.atMs)
      found.add(`watcher ${name}: an event before its write was asked for`, details);
  }
  const writer = history.writers.get(revision);
  if (writer !== undefined && writer.invokedMs > batch.atMs) {
    found.add(`watcher ${name}: revision ${revision} before it was written`, { watcher: name, revision });
  }
}

function isFilteredOut({ filters }: WatcherRecord, type: 'put' | 'delete'): boolean {
  return filters !== undefined && (type === 'put' ? filters.noPut : filters.noDelete);
}

/** Checks an event's previous revision against the history. The event may omit it after compaction. */
function checkPrevious(
  { key, revision, previousRevision }: BatchSeen['events'][number],
  name: string,
  history: EventHistory,
  found: Violations,
): void {
  if (previousRevision === undefined) return;
  const before = history.versionAt(key, revision - 1);
  if (before === undefined) return;
  const isCorrect =
    before.revision === previousRevision
      ? before.type === 'put'
      : before.revision < previousRevision && !history.covers(before.revision, revision);
  if (isCorrect) return;
  found.add(
    `watcher ${name}: the event of ${key} at revision ${revision} shows revision ${previousRevision} as what it replaced`,
    { watcher: name, revision, key, before: before.revision },
  );
}

function checkGaps(
  watcher: WatcherRecord,
  history: EventHistory,
  revisions: readonly number[],
  mustReach: number,
  found: Violations,
): void {
  const { name, start, end, ended } = watcher;
  const seen = new Set<string>();
  for (const batch of watcher.batches) {
    for (const event of batch.events) seen.add(`${event.revision} ${event.key}`);
  }
  const first = firstCovered(watcher);
  const covered = lastCovered(watcher);
  const to = ended === undefined ? Math.max(covered, mustReach) : covered;
  for (let at = firstAtOrAbove(revisions, first); at < revisions.length; at++) {
    const revision = revisions[at]!;
    if (revision > to) return;
    for (const version of history.byRevision.get(revision) as readonly KeyVersion[]) {
      const { key } = version;
      if (!inRange(key, start, end) || seen.has(`${revision} ${key}`)) continue;
      if (isFilteredOut(watcher, version.type)) continue;
      const why = revision > covered ? 'has not arrived' : 'is missing';
      found.add(`watcher ${name}: the ${version.type} of ${key} at revision ${revision} ${why}`, {
        watcher: name,
        revision,
        key,
        toldBy: version.source,
        coveredTo: covered,
      });
    }
  }
}

function checkEnd(watcher: WatcherRecord, allowed: readonly string[], found: Violations): void {
  const { name, ended } = watcher;
  if (ended === undefined || ended.how === 'cancelled') return;
  const details = { watcher: name, atMs: ended.atMs, code: ended.code };
  if (ended.how === 'silent') {
    found.add(`watcher ${name} ended without an error`, details);
    return;
  }
  if (ended.code === 'COMPACTED') {
    const needed = Math.max(watcher.fromRevision, lastCovered(watcher) + 1);
    if (ended.compactRevision === 0) {
      found.add(`watcher ${name} ended with COMPACTED but got no revision to resume from`, details);
    } else if (ended.compactRevision < needed) {
      found.add(
        `watcher ${name} needed revision ${needed} and was refused: compacted to ${ended.compactRevision}`,
        details,
      );
    }
    return;
  }
  if (watcher.batches.length === 0 && OPEN_FAILURE_CODES.has(ended.code)) return;
  if (!allowed.includes(ended.code)) found.add(`watcher ${name} ended with ${ended.code}`, details);
}
