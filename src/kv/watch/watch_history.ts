/**
 * Reconstructs watch events from stored versions for lagging watchers.
 *
 * The engine returns versions in key order, but watchers need revision order. The collector scans the whole
 * range once and keeps the lowest revisions that fit its budget, which bounds memory. The caller delivers
 * those and rescans from the next revision.
 *
 * Invariants:
 * - The result holds exactly the range's events from `fromRevision` through `completeUpTo`.
 * - A revision is never split.
 * - The first revision is included even if it exceeds the budget, unless its previous versions exceed their
 *   limit. Nothing else bounds those: one revision can delete gigabytes.
 */
import { copyRecord, FLAG_TOMBSTONE, liveRecord, type StoredRecord } from '../../foundation/record.ts';
import type { KvEvent } from '../model/command.ts';
import { equalKeys } from '../model/keyspace.ts';
import { recordBytes } from '../model/limits.ts';

interface WatchHistoryOptions {
  readonly fromRevision: number;
  /** The last revision to collect, usually the store's revision when the scan starts. */
  readonly toRevision: number;
  /** Size budget for the result. The buffer may reach twice this during the scan. */
  readonly maxBytes: number;
  readonly prevKv: boolean;
  /** Maximum size of the previous versions of one revision. */
  readonly maxPreviousBytes?: number | undefined;
}
interface WatchHistory {
  /** Copies, sorted by (revision, subRevision). */
  readonly events: readonly KvEvent[];
  /** The last revision covered. Later revisions need another scan. */
  readonly completeUpTo: number;
  /** True if the revision after `completeUpTo` exceeds `maxPreviousBytes`. */
  readonly isNextTooLarge: boolean;
}

interface CollectedEvent {
  readonly type: 'put' | 'delete';
  readonly record: StoredRecord;
  previous: StoredRecord | undefined;
}

/**
 * Usage: pass every page of `engine.versions` to `feed`, then call `finish`. Query the engine with the
 * collector's `minRevision` and `maxRevision`. They can be reread for each page, because `maxRevision`
 * decreases as the budget fills.
 */
export class WatchHistoryCollector {
  private readonly options: WatchHistoryOptions;
  private events: CollectedEvent[] = [];
  private bytes = 0;
  private trimAtBytes: number;
  /** Events above this revision are discarded. */
  private revisionLimit: number;
  private isNextTooLarge = false;
  /** The last collected event. The next record may be its previous version. */
  private pendingEvent: CollectedEvent | undefined;

  constructor(options: WatchHistoryOptions) {
    this.options = options;
    this.revisionLimit = options.toRevision;
    this.trimAtBytes = 2 * options.maxBytes;
  }

  /**
   * The lowest revision to request from the engine. 0 with `prevKv`, because previous versions can be older
   * than any event.
   */
  get minRevision(): number {
    return this.options.prevKv ? 0 : this.options.fromRevision;
  }

  /** The highest revision to request from the engine. */
  get maxRevision(): number {
    return this.revisionLimit;
  }

  /**
   * Consumes the next records, sorted by ascending key and descending modRevision. They may be views, because
   * the collector copies those it keeps.
   */
  feed(records: readonly StoredRecord[]): void {
    for (const record of records) this.addRecord(record);
  }

  /** Returns the collected events that fit the budget. Call once, after the last page. */
  finish(): WatchHistory {
    this.trim();
    return { events: this.events, completeUpTo: this.revisionLimit, isNextTooLarge: this.isNextTooLarge };
  }

  private addRecord(record: StoredRecord): void {
    const pendingEvent = this.pendingEvent;
    if (pendingEvent !== undefined) {
      this.pendingEvent = undefined;
      const kept = pendingEvent.record.modRevision <= this.revisionLimit;
      if (kept && liveRecord(record) !== undefined && equalKeys(pendingEvent.record.key, record.key)) {
        pendingEvent.previous = copyRecord(record);
        this.bytes += recordBytes(record);
      }
    }
    const revision = record.modRevision;
    if (revision < this.options.fromRevision || revision > this.revisionLimit) return;
    const type = (record.flags & FLAG_TOMBSTONE) === 0 ? 'put' : 'delete';
    const event: CollectedEvent = { type, record: copyRecord(record), previous: undefined };
    this.events.push(event);
    this.bytes += recordBytes(record);
    if (this.options.prevKv) this.pendingEvent = event;
    if (this.bytes > this.trimAtBytes) this.trim();
  }

  /** Sorts the events and drops the highest revisions that exceed the budget. */
  private trim(): void {
    const events = this.events.sort(
      (a, b) => a.record.modRevision - b.record.modRevision || a.record.subRevision - b.record.subRevision,
    );
    let kept = 0;
    let keptBytes = 0;
    let isTooLarge = false;
    const { maxBytes, maxPreviousBytes = Number.POSITIVE_INFINITY } = this.options;
    while (kept < events.length) {
      const end = endOfRevision(events, kept);
      let size = 0;
      let previousBytes = 0;
      for (let at = kept; at < end; at++) {
        const { record, previous } = events[at] as CollectedEvent;
        size += recordBytes(record);
        if (previous !== undefined) previousBytes += recordBytes(previous);
      }
      size += previousBytes;
      isTooLarge = previousBytes > maxPreviousBytes;
      if (isTooLarge || (kept > 0 && keptBytes + size > maxBytes)) break;
      kept = end;
      keptBytes += size;
    }
    // Raise the threshold, so that one oversized revision does not trigger a sort for every further record.
    const base = Math.max(maxBytes, keptBytes);
    this.trimAtBytes = base + Math.min(base, maxPreviousBytes / 4);
    const firstDropped = events[kept];
    if (firstDropped === undefined) return;
    this.revisionLimit = firstDropped.record.modRevision - 1;
    this.isNextTooLarge = isTooLarge;
    this.events = events.slice(0, kept);
    this.bytes = keptBytes;
  }
}

function endOfRevision(events: readonly CollectedEvent[], start: number): number {
  const revision = (events[start] as CollectedEvent).record.modRevision;
  let end = start + 1;
  while (events[end]?.record.modRevision === revision) end++;
  return end;
}
