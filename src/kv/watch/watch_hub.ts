/**
 * Registers watchers and dispatches events to them.
 *
 * A watcher is *synced* if all events before the next published revision are delivered or queued. It then
 * receives events from `publish`. Otherwise it is *lagging*: the caller reads the missed history
 * (watch_history.ts) and passes it to `catchUp`. The call that reaches the store's revision marks the watcher
 * synced synchronously, so no publish can intervene.
 *
 * Invariants:
 * - Batches hold whole revisions in ascending order, without duplicates or gaps from the start revision on.
 * - A watcher ends with an error instead of skipping events.
 * - Queued bytes are bounded per watcher and in total.
 * - Progress notifications never overtake events.
 */
import { KvError } from '../../foundation/errors.ts';
import { compareKeys } from '../../foundation/record.ts';
import type { Interest } from '../key_writer.ts';
import type { KvEvent } from '../model/command.ts';
import { equalKeys } from '../model/keyspace.ts';
import { type EventBatch, EventQueue, type QueueTotal, SharedBatches } from './event_queue.ts';
import { type WatchedRange, WatcherIndex } from './watcher_index.ts';

export interface WatcherOptions {
  /** The first watched key, in stored form. The hub keeps both keys, which must not change. */
  readonly start: Uint8Array;
  /** Exclusive end of the range, in stored form. Undefined watches only `start`. */
  readonly end: Uint8Array | undefined;
  /** The first revision to deliver, which may be in the future. 0 starts at the next revision. */
  readonly fromRevision: number;
  /** Whether events carry the version that was replaced. */
  readonly prevKv: boolean;
  /** Event types to exclude. */
  readonly filters?: WatchFilters | undefined;
  /** Maximum bytes queued while the sink is full. Beyond that, the watcher becomes lagging. */
  readonly maxQueueBytes: number;
  /** The sink never pauses, and neither keeps nor changes the bytes of an event. */
  readonly borrowsBytes?: boolean | undefined;
  readonly sink: WatcherSink;
}
export interface WatchFilters {
  readonly noPut: boolean;
  readonly noDelete: boolean;
}
export type BatchSource = 'write' | 'queue' | 'history';
export interface WatcherSink {
  /**
   * Accepts the events of whole revisions, complete up to `revision`. An empty list is a progress
   * notification. Returning false accepts this batch but pauses delivery until `resume`. Must not throw.
   */
  deliver(revision: number, events: readonly KvEvent[]): boolean;
  /**
   * Asked before events of this size are delivered to a remote client. Returning false pauses delivery. After
   * `resume` the watcher gets them from its queue, or from history if they did not fit there.
   */
  admit?(bytes: number, source: BatchSource): boolean;
  /**
   * Called when the watch ends, with COMPACTED (see `details.compactRevision`) or the error passed to
   * `endAll` or `fail`.
   */
  end(error: KvError): void;
}
/** A watcher that needs history starting at `fromRevision`. */
export interface LaggingWatcher {
  readonly id: number;
  readonly start: Uint8Array;
  readonly end: Uint8Array | undefined;
  readonly fromRevision: number;
  readonly prevKv: boolean;
}
type CatchUpState = 'synced' | 'lagging' | 'paused' | 'ended';

interface WatchHubOptions {
  /** The state machine or a stand-in. Its `revision` must be updated before `publish` is called. */
  readonly store: { readonly revision: number; readonly oldestWatchable: number };
  /** Maximum bytes queued across all watchers. A watcher that would exceed it becomes lagging. */
  readonly maxTotalQueueBytes: number;
  /** Called when the first watcher is added or the last is removed, and likewise for `prevKv` watchers. */
  readonly onInterest?: (watching: boolean, previousWanted: boolean) => void;
  /** Called when a watcher starts waiting for history. */
  readonly onLagging?: () => void;
}

interface Watcher extends WatchedRange {
  readonly prevKv: boolean;
  /** The event type to filter out, 'both', or undefined for no filter. */
  readonly excludedType: KvEvent['type'] | 'both' | undefined;
  readonly maxQueueBytes: number;
  readonly sink: WatcherSink;
  readonly index: WatcherIndex<Watcher>;
  /** All events in the range below this revision are delivered or queued. */
  nextRevision: number;
  synced: boolean;
  /** True while the sink is full. */
  paused: boolean;
  ended: boolean;
  /** Undefined while nothing is queued, because most watchers are idle. */
  queue: EventQueue | undefined;
  /** This watcher's events in the revision being published. */
  matched: KvEvent[] | undefined;
}

export class WatchHub {
  private readonly options: WatchHubOptions;
  private readonly local = new WatcherIndex<Watcher>();
  /** The watchers whose sinks have `admit`. */
  private readonly remote = new WatcherIndex<Watcher>();
  private readonly borrowing = new WatcherIndex<Watcher>();
  private readonly watchers = new Map<number, Watcher>();
  /** Lagging watchers that are not paused. They wait for `catchUp`. */
  private readonly waiting = new Set<Watcher>();
  private previousWanted = 0;
  private readonly queued: QueueTotal;
  /** The `oldestWatchable` at which `lagging` last looked for compacted watchers. */
  private checkedRevision = 0;
  private lastId = 0;
  /** Scratch state for `collect` during `publish`. */
  private matchedWatchers: Watcher[] = [];
  private matches = 0;
  private publishingRevision = 0;
  private event: KvEvent | undefined;
  private readonly collect = (watcher: Watcher): void => {
    this.matches++;
    if (!watcher.synced || watcher.nextRevision > this.publishingRevision || this.event === undefined) return;
    if (watcher.excludedType !== undefined && isFilteredOut(watcher.excludedType, this.event)) return;
    if (watcher.matched !== undefined) return void watcher.matched.push(this.event);
    watcher.matched = [this.event];
    this.matchedWatchers.push(watcher);
  };

  constructor(options: WatchHubOptions) {
    this.options = options;
    this.queued = { limitBytes: options.maxTotalQueueBytes, heldBytes: 0 };
  }

  get size(): number {
    return this.watchers.size;
  }
  /** Number of watchers waiting for history. */
  get waitingCount(): number {
    return this.waiting.size;
  }
  /** The memory of the events that wait for slow sinks. */
  get totalQueuedBytes(): number {
    return this.queued.heldBytes;
  }

  /**
   * Adds a watcher and returns its ID. No events are delivered during this call.
   * @throws KvError COMPACTED if `fromRevision` is compacted, INVALID_ARGUMENT for an empty range
   */
  register(options: WatcherOptions): number {
    const { revision, oldestWatchable } = this.options.store;
    const { start, end, fromRevision, prevKv, filters, maxQueueBytes, sink } = options;
    if (end !== undefined && compareKeys(start, end) >= 0) {
      throw new KvError('INVALID_ARGUMENT', 'the watched range is empty');
    }
    if (fromRevision !== 0 && fromRevision < oldestWatchable)
      throw compactedError(fromRevision, oldestWatchable);
    const watcher: Watcher = {
      id: ++this.lastId,
      start,
      end: end === undefined || isSuccessor(start, end) ? undefined : end,
      prevKv,
      excludedType: filters?.noPut
        ? filters.noDelete
          ? 'both'
          : 'put'
        : filters?.noDelete
          ? 'delete'
          : undefined,
      maxQueueBytes,
      sink,
      index:
        sink.admit !== undefined
          ? this.remote
          : options.borrowsBytes && !prevKv
            ? this.borrowing
            : this.local,
      nextRevision: fromRevision === 0 ? revision + 1 : fromRevision,
      synced: fromRevision === 0 || fromRevision > revision,
      paused: false,
      ended: false,
      queue: undefined,
      matched: undefined,
    };
    this.watchers.set(watcher.id, watcher);
    watcher.index.add(watcher);
    if (prevKv) this.previousWanted++;
    this.notifyInterest(this.watchers.size === 1 || (prevKv && this.previousWanted === 1));
    if (!watcher.synced) this.requestCatchUp(watcher);
    return watcher.id;
  }

  /** Removes a watcher without notifying its sink. Ignores unknown IDs. */
  cancel(id: number): void {
    const watcher = this.watchers.get(id);
    if (watcher !== undefined) this.drop(watcher);
  }

  /** Returns the first revision not yet delivered or queued for a watcher, or undefined for an unknown ID. */
  nextRevision(id: number): number | undefined {
    const watcher = this.watchers.get(id);
    return watcher?.synced ? this.syncedFrom(watcher) : watcher?.nextRevision;
  }

  /** Whether any watcher covers `key`. Backs `KeyWriter.watches`. */
  watches(key: Uint8Array): Interest {
    return this.local.has(key) || this.remote.has(key) || (this.borrowing.has(key) && 'borrows');
  }

  /**
   * Dispatches one revision's events to the matching watchers. If the events lack previous versions, the
   * watchers that want them read this revision from history.
   * REQUIRES: called once for each revision that has events, in ascending order.
   */
  publish(revision: number, events: readonly KvEvent[], lacksPrevious = false): void {
    this.publishingRevision = revision;
    this.match(this.borrowing, events, Number.POSITIVE_INFINITY);
    this.match(this.local, events, Number.POSITIVE_INFINITY);
    const localCount = this.matchedWatchers.length;
    if (!this.match(this.remote, events, MAX_MATCHES)) {
      for (const watcher of this.matchedWatchers.splice(localCount)) watcher.matched = undefined;
      this.leaveToHistory(revision, events);
    }
    const matchedWatchers = this.matchedWatchers;
    if (matchedWatchers.length === 0) return;
    this.matchedWatchers = [];
    const batches = new SharedBatches();
    // From here on sinks may register, resume or cancel watchers (but not publish).
    for (const watcher of matchedWatchers) {
      const matched = watcher.matched!;
      watcher.matched = undefined;
      if (watcher.ended) continue;
      if (lacksPrevious && watcher.prevKv) this.fallBehind(watcher, revision);
      else this.deliverOrQueue(watcher, batches.of(revision, matched, watcher.prevKv));
    }
  }

  /** Pauses a watcher until `resume`. Ignores unknown IDs. */
  pause(id: number): void {
    const watcher = this.watchers.get(id);
    if (watcher === undefined) return;
    watcher.paused = true;
    this.waiting.delete(watcher);
  }

  /** Resumes a paused watcher: drains its queue, then schedules catch-up if it is lagging. */
  resume(id: number): void {
    const watcher = this.watchers.get(id);
    if (watcher === undefined || !watcher.paused) return;
    watcher.paused = false;
    this.drain(watcher);
    if (!watcher.paused && !watcher.ended && !watcher.synced) this.requestCatchUp(watcher);
  }

  /**
   * Returns the watchers that need history, each with its next revision. First ends those whose next revision
   * is compacted.
   */
  lagging(): LaggingWatcher[] {
    if (this.checkedRevision !== this.options.store.oldestWatchable) this.endCompacted();
    const list: LaggingWatcher[] = [];
    for (const watcher of this.waiting) {
      const { id, start, end, nextRevision, prevKv } = watcher;
      if (nextRevision > this.options.store.revision) {
        watcher.synced = true;
        this.waiting.delete(watcher);
      } else {
        list.push({ id, start, end, fromRevision: nextRevision, prevKv });
      }
    }
    return list;
  }

  /**
   * Marks all watchers as lagging before a snapshot is installed, because its changes are not published.
   * REQUIRES: the store still reports the old revision.
   */
  markAllLagging(): void {
    for (const watcher of this.watchers.values()) {
      if (!watcher.synced) continue;
      watcher.nextRevision = this.syncedFrom(watcher);
      watcher.synced = false;
      if (!watcher.paused) this.waiting.add(watcher);
    }
    if (this.waiting.size > 0) this.options.onLagging?.();
  }

  /**
   * Delivers history to a lagging watcher, skipping events that it already has. The watcher becomes synced
   * when it reaches the store's revision. It ends if compaction has overtaken it, because the scan may have
   * missed versions.
   * @param events all events in the range, from the revision reported by `lagging` through `upToRevision`,
   * sorted by (revision, subRevision)
   * @param batches the same for all watchers that get these events
   */
  catchUp(
    id: number,
    upToRevision: number,
    events: readonly KvEvent[],
    batches = new SharedBatches(),
  ): CatchUpState {
    const watcher = this.watchers.get(id);
    if (watcher === undefined) return 'ended';
    if (watcher.synced) return watcher.paused ? 'paused' : 'synced';
    if (watcher.paused) return 'paused';
    const { revision, oldestWatchable } = this.options.store;
    if (watcher.nextRevision < oldestWatchable) {
      this.finish(watcher, compactedError(watcher.nextRevision, oldestWatchable));
      return 'ended';
    }
    const upTo = Math.min(upToRevision, revision);
    if (upTo < watcher.nextRevision) return 'lagging';
    const from = watcher.nextRevision;
    const { excludedType } = watcher;
    const fresh = events.filter((event) => {
      const { modRevision } = event.record;
      return modRevision >= from && modRevision <= upTo && !isFilteredOut(excludedType, event);
    });
    const batch = batches.of(upTo, fresh, watcher.prevKv);
    const isAdmitted = this.admits(watcher, batch.bytes, 'history');
    if (!isAdmitted && fresh.length > 0 && !this.enqueue(watcher, batch)) return 'paused';
    watcher.nextRevision = upTo + 1;
    if (upTo === revision) {
      watcher.synced = true;
      this.waiting.delete(watcher);
    }
    if (isAdmitted && fresh.length > 0) this.deliver(watcher, upTo, batch.events);
    if (watcher.ended) return 'ended';
    return watcher.paused ? 'paused' : watcher.synced ? 'synced' : 'lagging';
  }

  /**
   * Sends a progress notification if the watcher is synced and has nothing queued. Returns whether one was
   * sent.
   */
  progress(id: number): boolean {
    const watcher = this.watchers.get(id);
    const revision = this.options.store.revision;
    if (watcher === undefined || !watcher.synced || watcher.paused || watcher.matched !== undefined)
      return false;
    // Skip a watcher that starts at a future revision: after a reconnect it would resume too early.
    if (watcher.nextRevision > revision + 1) return false;
    this.deliver(watcher, revision, []);
    return true;
  }

  /** Ends the lagging watchers whose next revision is compacted. */
  endCompacted(): void {
    const { oldestWatchable } = this.options.store;
    this.checkedRevision = oldestWatchable;
    for (const watcher of this.watchers.values()) {
      if (watcher.synced || watcher.nextRevision >= oldestWatchable) continue;
      this.finish(watcher, compactedError(watcher.nextRevision, oldestWatchable));
    }
  }

  /** Ends a watcher whose history cannot be read. Ignores unknown IDs. */
  fail(id: number, error: KvError): void {
    const watcher = this.watchers.get(id);
    if (watcher !== undefined) this.finish(watcher, error);
  }

  /** Ends all watchers, because the node is closing or a snapshot replaced its state. */
  endAll(error: KvError): void {
    for (const watcher of [...this.watchers.values()]) this.finish(watcher, error);
  }

  /** Returns a synced watcher's next revision. Revisions that did not touch its range count as delivered. */
  private syncedFrom(watcher: Watcher): number {
    return Math.max(watcher.nextRevision, this.options.store.revision + 1);
  }

  /** Collects the events of each watcher. Gives up, and returns false, after `maxMatches`. */
  private match(index: WatcherIndex<Watcher>, events: readonly KvEvent[], maxMatches: number): boolean {
    if (index.size === 0) return true;
    this.matches = 0;
    for (const event of events) {
      this.event = event;
      index.match(event.record.key, this.collect);
      if (this.matches > maxMatches) break;
    }
    this.event = undefined;
    return this.matches <= maxMatches;
  }

  /** Lets the remote watchers that a revision may concern read it from history. */
  private leaveToHistory(revision: number, events: readonly KvEvent[]): void {
    const keys = events.map(({ record }) => record.key);
    const least = keys.reduce((a, b) => (compareKeys(a, b) <= 0 ? a : b));
    const greatest = keys.reduce((a, b) => (compareKeys(a, b) >= 0 ? a : b));
    for (const watcher of this.watchers.values()) {
      const { start, end = start, synced, nextRevision, sink } = watcher;
      if (sink.admit === undefined || !synced || nextRevision > revision) continue;
      if (compareKeys(start, greatest) <= 0 && compareKeys(end, least) >= 0)
        this.fallBehind(watcher, revision);
    }
  }

  private deliverOrQueue(watcher: Watcher, batch: EventBatch): void {
    const isAdmitted = !watcher.paused && this.admits(watcher, batch.bytes, 'write');
    if (!isAdmitted && !this.enqueue(watcher, batch)) return this.fallBehind(watcher, batch.revision);
    watcher.nextRevision = batch.revision + 1;
    if (isAdmitted) this.deliver(watcher, batch.revision, batch.events);
  }

  private enqueue(watcher: Watcher, batch: EventBatch): boolean {
    const queue = watcher.queue ?? new EventQueue(this.queued);
    if (!queue.tryPush(batch, watcher.maxQueueBytes)) return false;
    watcher.queue = queue;
    return true;
  }

  /** Keeps the queued events: catch-up continues right after them. */
  private fallBehind(watcher: Watcher, revision: number): void {
    watcher.nextRevision = revision;
    watcher.synced = false;
    if (!watcher.paused) this.requestCatchUp(watcher);
  }

  /** Pauses the watcher if its sink cannot take the events now. */
  private admits(watcher: Watcher, bytes: number, source: BatchSource): boolean {
    if (watcher.sink.admit?.(bytes, source) !== false) return true;
    this.pause(watcher.id);
    return false;
  }

  private drain(watcher: Watcher): void {
    while (!watcher.paused && watcher.queue !== undefined) {
      const { queue } = watcher;
      if (!this.admits(watcher, queue.nextBytes, 'queue')) return;
      const { revision, events } = queue.take();
      if (queue.isEmpty) watcher.queue = undefined;
      this.deliver(watcher, revision, events);
    }
  }

  private deliver(watcher: Watcher, revision: number, events: readonly KvEvent[]): void {
    if (!watcher.sink.deliver(revision, events)) this.pause(watcher.id);
  }

  private requestCatchUp(watcher: Watcher): void {
    this.waiting.add(watcher);
    this.options.onLagging?.();
  }

  private finish(watcher: Watcher, error: KvError): void {
    if (watcher.ended) return;
    this.drop(watcher);
    watcher.sink.end(error);
  }

  private drop(watcher: Watcher): void {
    watcher.ended = true;
    this.watchers.delete(watcher.id);
    this.waiting.delete(watcher);
    watcher.index.remove(watcher);
    watcher.queue?.clear();
    watcher.queue = undefined;
    if (watcher.prevKv) this.previousWanted--;
    this.notifyInterest(this.watchers.size === 0 || (watcher.prevKv && this.previousWanted === 0));
  }

  private notifyInterest(changed: boolean): void {
    if (changed) this.options.onInterest?.(this.watchers.size > 0, this.previousWanted > 0);
  }
}

/** Bounds the time and the memory in which a write matches its events with remote watchers. */
const MAX_MATCHES = 500_000;

/** `details.compactRevision` is the newest revision that can't be watched. */
function compactedError(revision: number, oldestWatchable: number): KvError {
  const message = `revision ${revision} is compacted; the oldest that can be watched is ${oldestWatchable}`;
  return new KvError('COMPACTED', message, { details: { compactRevision: oldestWatchable - 1 } });
}

function isFilteredOut(excludedType: Watcher['excludedType'], { type }: KvEvent): boolean {
  return excludedType === type || excludedType === 'both';
}

/** Whether [start, end) contains only the key `start`. */
function isSuccessor(start: Uint8Array, end: Uint8Array): boolean {
  if (end.length !== start.length + 1 || end[start.length] !== 0) return false;
  return equalKeys(start, end.subarray(0, start.length));
}
