/**
 * Reconstructs watch events from stored versions for lagging watchers.
 *
 * The engine returns versions in key order, but watchers need revision order. The collector takes the range's
 * versions since the watcher's revision, and keeps the lowest revisions that fit its budget, which bounds
 * memory. The caller delivers those and reads on from the next revision. Previous versions are looked up key
 * by key, because they can be of any age, and a scan for them would read the whole range.
 *
 * Invariants:
 * - The result holds exactly the range's events from `fromRevision` through `completeUpTo`.
 * - A revision is never split.
 * - The first revision is included even if it exceeds the budget, unless its previous versions exceed their
 *   limit. Nothing else bounds those: one revision can delete gigabytes.
 */
import { copyRecord, FLAG_TOMBSTONE, type StoredRecord } from '../../foundation/record.ts';
import type { KvEvent } from '../model/command.ts';
import { recordBytes } from '../model/limits.ts';

interface WatchHistoryOptions {
  readonly fromRevision: number;
  /** The last revision to collect, usually the store's revision when the scan starts. */
  readonly toRevision: number;
  /** Size budget for the result. The buffer may reach twice this during the scan. */
  readonly maxBytes: number;
}
export interface WatchHistory {
  /** Copies, sorted by (revision, subRevision). */
  readonly events: readonly KvEvent[];
  /** The last revision covered. Later revisions need another scan. */
  readonly completeUpTo: number;
  /** True if the previous versions of the revision after `completeUpTo` exceed their limit. */
  readonly isNextTooLarge: boolean;
}

/**
 * Usage: pass every page of `engine.versions` to `feed`, then call `finish`. Query the engine with the
 * collector's `maxRevision`, which can be reread for each page, because it decreases as the budget fills.
 */
export class WatchHistoryCollector {
  private readonly options: WatchHistoryOptions;
  private events: KvEvent[] = [];
  private bytes = 0;
  private trimAtBytes: number;
  /** Events above this revision are discarded. */
  private revisionLimit: number;

  constructor(options: WatchHistoryOptions) {
    this.options = options;
    this.revisionLimit = options.toRevision;
    this.trimAtBytes = 2 * options.maxBytes;
  }

  /** The highest revision to request from the engine. */
  get maxRevision(): number {
    return this.revisionLimit;
  }

  /** Consumes the next records. They may be views, because the collector copies those it keeps. */
  feed(records: readonly StoredRecord[]): void {
    for (const record of records) this.addRecord(record);
  }

  /** Returns the collected events that fit the budget. Call once, after the last page. */
  finish(): WatchHistory {
    this.trim();
    return { events: this.events, completeUpTo: this.revisionLimit, isNextTooLarge: false };
  }

  private addRecord(record: StoredRecord): void {
    const revision = record.modRevision;
    if (revision < this.options.fromRevision || revision > this.revisionLimit) return;
    const type = (record.flags & FLAG_TOMBSTONE) === 0 ? 'put' : 'delete';
    this.events.push({ type, record: copyRecord(record), previous: undefined });
    this.bytes += recordBytes(record);
    if (this.bytes > this.trimAtBytes) this.trim();
  }

  /** Sorts the events and drops the highest revisions that exceed the budget. */
  private trim(): void {
    const events = this.events.sort(
      (a, b) => a.record.modRevision - b.record.modRevision || a.record.subRevision - b.record.subRevision,
    );
    let kept = 0;
    let keptBytes = 0;
    const { maxBytes } = this.options;
    while (kept < events.length) {
      const end = endOfRevision(events, kept);
      let size = 0;
      for (let at = kept; at < end; at++) size += recordBytes(events[at]!.record);
      if (kept > 0 && keptBytes + size > maxBytes) break;
      kept = end;
      keptBytes += size;
    }
    // Raise the threshold, so that one oversized revision does not trigger a sort for every further record.
    this.trimAtBytes = 2 * Math.max(maxBytes, keptBytes);
    const firstDropped = events[kept];
    if (firstDropped === undefined) return;
    this.revisionLimit = firstDropped.record.modRevision - 1;
    this.events = events.slice(0, kept);
    this.bytes = keptBytes;
  }
}

/**
 * Adds the previous versions to a history, and drops the revisions that then exceed `maxBytes`. It yields the
 * record of each event, and expects the key's live record one revision earlier, which may be a view.
 * @param maxPreviousBytes Maximum size of the previous versions of one revision.
 */
export function* withPreviousVersions(
  history: WatchHistory,
  maxBytes: number,
  maxPreviousBytes: number,
): Generator<StoredRecord, WatchHistory, StoredRecord | undefined> {
  const events: KvEvent[] = [];
  let bytes = 0;
  while (events.length < history.events.length) {
    const kept = events.length;
    let previousBytes = 0;
    for (const { type, record } of history.events.slice(kept, endOfRevision(history.events, kept))) {
      const previous = yield record;
      const moreBytes = previous === undefined ? 0 : recordBytes(previous);
      previousBytes += moreBytes;
      bytes += recordBytes(record) + moreBytes;
      const isNextTooLarge = previousBytes > maxPreviousBytes;
      if (isNextTooLarge || (kept > 0 && bytes > maxBytes))
        return { events: events.slice(0, kept), completeUpTo: record.modRevision - 1, isNextTooLarge };
      events.push({ type, record, previous: previous && copyRecord(previous) });
    }
  }
  return { ...history, events };
}

function endOfRevision(events: readonly KvEvent[], start: number): number {
  const revision = events[start]!.record.modRevision;
  let end = start + 1;
  while (events[end]?.record.modRevision === revision) end++;
  return end;
}
