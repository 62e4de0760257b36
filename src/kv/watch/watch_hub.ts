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
import { ChurnMap } from '../../foundation/churn_map.ts';
import { KvError } from '../../foundation/errors.ts';
import { compareKeys } from '../../foundation/record.ts';
import type { KvEvent } from '../model/command.ts';
import { equalKeys, hashKey } from '../model/keyspace.ts';
import { recordBytes } from '../model/limits.ts';

export interface WatcherOptions {
  /** The first watched key, in stored form. */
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
  readonly sink: WatcherSink;
}
export interface WatchFilters {
  readonly noPut: boolean;
  readonly noDelete: boolean;
}
export interface WatcherSink {
  /**
   * Accepts the events of whole revisions, complete up to `revision`. An empty list is a progress
   * notification. Returning false accepts this batch but pauses delivery until `resume`. Must not throw.
   */
  deliver(revision: number, events: readonly KvEvent[]): boolean;
  /**
   * Asked before events of this size are delivered. Returning false pauses delivery. After `resume` the
   * watcher gets them from history, unless they were queued already.
   */
  readonly admit?: ((bytes: number) => boolean) | undefined;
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
  /** Called for a watcher that was paused with a large revision in its queue. The owner must `resume` it. */
  readonly onDeferred?: (id: number) => void;
  /** Called when a watcher starts waiting for history. */
  readonly onLagging?: () => void;
}

interface Watcher extends WatchedRange {
  readonly prevKv: boolean;
  /** The event type to filter out, 'both', or undefined for no filter. */
  readonly excludedType: KvEvent['type'] | 'both' | undefined;
  readonly maxQueueBytes: number;
  readonly sink: WatcherSink;
  /** All events in the range below this revision are delivered or queued. */
  nextRevision: number;
  synced: boolean;
  /** True while the sink is full. */
  paused: boolean;
  ended: boolean;
  readonly queue: EventQueue;
  /** This watcher's events in the revision being published. */
  matched: KvEvent[];
}

export class WatchHub {
  private readonly options: WatchHubOptions;
  private readonly index = new WatcherIndex<Watcher>();
  private readonly watchers = new Map<number, Watcher>();
  /** Lagging watchers that are not paused. They wait for `catchUp`. */
  private readonly waiting = new Set<Watcher>();
  private previousWanted = 0;
  private queuedBytes = 0;
  private lastId = 0;
  /** Scratch state for `collect` during `publish`. */
  private matchedWatchers: Watcher[] = [];
  private publishingRevision = 0;
  private event: KvEvent | undefined;
  private readonly collect = (watcher: Watcher): void => {
    if (!watcher.synced || watcher.nextRevision > this.publishingRevision || this.event === undefined) return;
    if (watcher.excludedType !== undefined && isFilteredOut(watcher.excludedType, this.event)) return;
    if (watcher.matched.length === 0) this.matchedWatchers.push(watcher);
    watcher.matched.push(this.event);
  };

  constructor(options: WatchHubOptions) {
    this.options = options;
  }

  get size(): number {
    return this.watchers.size;
  }
  /** Number of watchers waiting for history. */
  get waitingCount(): number {
    return this.waiting.size;
  }
  /** Bytes of events waiting for slow sinks. */
  get totalQueuedBytes(): number {
    return this.queuedBytes;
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
      start: new Uint8Array(start),
      end: end === undefined || isSuccessor(start, end) ? undefined : new Uint8Array(end),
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
      nextRevision: fromRevision === 0 ? revision + 1 : fromRevision,
      synced: fromRevision === 0 || fromRevision > revision,
      paused: false,
      ended: false,
      queue: new EventQueue(),
      matched: [],
    };
    this.watchers.set(watcher.id, watcher);
    this.index.add(watcher);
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
  watches(key: Uint8Array): boolean {
    return this.index.has(key);
  }

  /**
   * Dispatches one revision's events to the matching watchers. If the events lack previous versions, the
   * watchers that want them read this revision from history.
   * REQUIRES: called once for each revision that has events, in ascending order.
   */
  publish(revision: number, events: readonly KvEvent[], lacksPrevious = false): void {
    this.publishingRevision = revision;
    for (const event of events) {
      this.event = event;
      this.index.match(event.record.key, this.collect);
    }
    this.event = undefined;
    const matchedWatchers = this.matchedWatchers;
    if (matchedWatchers.length === 0) return;
    this.matchedWatchers = [];
    // From here on sinks may register, resume or cancel watchers (but not publish).
    for (const watcher of matchedWatchers) {
      const matched = watcher.matched;
      watcher.matched = [];
      if (watcher.ended) continue;
      if (lacksPrevious && watcher.prevKv) this.fallBehind(watcher, revision);
      else this.deliverOrQueue(watcher, revision, watcher.prevKv ? matched : withoutPrevious(matched));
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
    this.endCompacted();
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
   */
  catchUp(id: number, upToRevision: number, events: readonly KvEvent[]): CatchUpState {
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
    const wanted = watcher.prevKv ? fresh : withoutPrevious(fresh);
    if (!this.admits(watcher, eventBytes(wanted))) return 'paused';
    watcher.nextRevision = upTo + 1;
    if (upTo === revision) {
      watcher.synced = true;
      this.waiting.delete(watcher);
    }
    if (wanted.length > 0) this.deliver(watcher, upTo, wanted);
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
    if (watcher === undefined || !watcher.synced || watcher.paused || watcher.matched.length > 0)
      return false;
    // Skip a watcher that starts at a future revision: after a reconnect it would resume too early.
    if (watcher.nextRevision > revision + 1) return false;
    this.deliver(watcher, revision, []);
    return true;
  }

  /** Ends the lagging watchers whose next revision is compacted. */
  endCompacted(): void {
    const { oldestWatchable } = this.options.store;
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

  private deliverOrQueue(watcher: Watcher, revision: number, events: readonly KvEvent[]): void {
    const size = eventBytes(events);
    if (!watcher.paused) {
      if (!this.admits(watcher, size)) return this.fallBehind(watcher, revision);
      watcher.nextRevision = revision + 1;
      const { onDeferred } = this.options;
      const isRemote = watcher.sink.admit !== undefined;
      if (size < DEFERRED_BYTES || !isRemote || onDeferred === undefined)
        return this.deliver(watcher, revision, events);
      watcher.queue.push(revision, events, size);
      this.queuedBytes += size;
      this.pause(watcher.id);
      return onDeferred(watcher.id);
    }
    const { maxTotalQueueBytes } = this.options;
    if (watcher.queue.bytes + size > watcher.maxQueueBytes || this.queuedBytes + size > maxTotalQueueBytes)
      return this.fallBehind(watcher, revision);
    watcher.nextRevision = revision + 1;
    watcher.queue.push(revision, events, size);
    this.queuedBytes += size;
  }

  /** Keeps the queued events: catch-up continues right after them. */
  private fallBehind(watcher: Watcher, revision: number): void {
    watcher.nextRevision = revision;
    watcher.synced = false;
    if (!watcher.paused) this.requestCatchUp(watcher);
  }

  /** Pauses the watcher if its sink has no memory for the events. */
  private admits(watcher: Watcher, bytes: number): boolean {
    if (watcher.sink.admit?.(bytes) !== false) return true;
    this.pause(watcher.id);
    return false;
  }

  private drain(watcher: Watcher): void {
    while (!watcher.paused && !watcher.ended) {
      const before = watcher.queue.bytes;
      if (before > 0 && !this.admits(watcher, watcher.queue.firstBytes)) return;
      const batch = watcher.queue.take(DRAIN_BYTES);
      if (batch === undefined) return;
      this.queuedBytes -= before - watcher.queue.bytes;
      this.deliver(watcher, batch.revision, batch.events);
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
    this.index.remove(watcher);
    this.queuedBytes -= watcher.queue.bytes;
    watcher.queue.clear();
    if (watcher.prevKv) this.previousWanted--;
    this.notifyInterest(this.watchers.size === 0 || (watcher.prevKv && this.previousWanted === 0));
  }

  private notifyInterest(changed: boolean): void {
    if (changed) this.options.onInterest?.(this.watchers.size > 0, this.previousWanted > 0);
  }
}

/** Encoding a larger revision for each remote watcher would hold up the write's own answer. */
const DEFERRED_BYTES = 1024 * 1024;
/** Target batch size when draining a resumed watcher's queue. */
const DRAIN_BYTES = 256 * 1024;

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

/** Returns the events without the previous versions that another watcher requested. */
function withoutPrevious(events: readonly KvEvent[]): readonly KvEvent[] {
  if (!events.some((event) => event.previous !== undefined)) return events;
  return events.map(({ type, record }) => ({ type, record, previous: undefined }));
}

interface QueuedRevision {
  readonly revision: number;
  readonly events: readonly KvEvent[];
  readonly bytes: number;
}
interface QueuedBatch {
  /** The last revision in the batch. */
  readonly revision: number;
  readonly events: readonly KvEvent[];
}

/**
 * Queues events for a slow watcher, grouped by revision.
 *
 * Invariant: revisions are dequeued in FIFO order and never split.
 */
class EventQueue {
  /** The slots before `head` are cleared, because the queue of a slow watcher may never empty. */
  private revisions: (QueuedRevision | undefined)[] = [];
  private head = 0;
  private queuedBytes = 0;

  /** Total size of the queued events. */
  get bytes(): number {
    return this.queuedBytes;
  }

  /** The size of the oldest revision, or 0. */
  get firstBytes(): number {
    return this.revisions[this.head]?.bytes ?? 0;
  }

  /** REQUIRES: `revision` is above all queued revisions, and `bytes` is `eventBytes(events)`. */
  push(revision: number, events: readonly KvEvent[], bytes: number): void {
    this.revisions.push({ revision, events, bytes });
    this.queuedBytes += bytes;
  }

  /**
   * Dequeues the oldest revisions into one batch until it reaches `maxBytes`. Returns undefined if the queue
   * is empty.
   */
  take(maxBytes: number): QueuedBatch | undefined {
    const first = this.revisions[this.head];
    if (first === undefined) return undefined;
    let { revision, events, bytes } = first;
    const from = this.head++;
    if (bytes < maxBytes && this.head < this.revisions.length) {
      const joined = [...events];
      for (let next = this.revisions[this.head]; next !== undefined && bytes < maxBytes; ) {
        // A large revision comes first in a batch, where its sink is asked for memory.
        if (next.bytes >= DEFERRED_BYTES) break;
        for (const event of next.events) joined.push(event);
        revision = next.revision;
        bytes += next.bytes;
        next = this.revisions[++this.head];
      }
      events = joined;
    }
    this.queuedBytes -= bytes;
    this.revisions.fill(undefined, from, this.head);
    if (2 * this.head >= this.revisions.length) {
      this.revisions = this.revisions.slice(this.head);
      this.head = 0;
    }
    return { revision, events };
  }

  clear(): void {
    this.revisions = [];
    this.head = 0;
    this.queuedBytes = 0;
  }
}

/** Returns the size of events as counted against queue limits. */
function eventBytes(events: readonly KvEvent[]): number {
  let bytes = 0;
  for (const { record, previous } of events) {
    bytes += recordBytes(record) + (previous === undefined ? 0 : recordBytes(previous));
  }
  return bytes;
}

export interface WatchedRange {
  /** A unique safe integer. */
  readonly id: number;
  readonly start: Uint8Array;
  /** Exclusive end of the range. Undefined matches only the key `start`. */
  readonly end: Uint8Array | undefined;
}

interface TreapNode<T> {
  readonly watched: T;
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  readonly priority: number;
  left: TreapNode<T> | undefined;
  right: TreapNode<T> | undefined;
  greatestEnd: Uint8Array;
}

/**
 * Finds the watchers of a key, using a hash table for exact keys and an interval tree for ranges.
 *
 * The tree is a treap in which each node also stores the greatest end in its subtree (Cormen et al.,
 * "Introduction to Algorithms", interval trees). Priorities are hashes of the ID instead of random numbers,
 * so the tree shape is deterministic. Finding k of n ranges takes at most O(k log n).
 *
 * Invariants:
 * - Nodes are in heap order by priority and in search order by (start, id).
 * - `greatestEnd` is up to date in every node.
 */
export class WatcherIndex<T extends WatchedRange> {
  private readonly exact = new ChurnMap<number, T[]>();
  private root: TreapNode<T> | undefined;
  private count = 0;

  get size(): number {
    return this.count;
  }

  /** REQUIRES: the watcher is not in the index. */
  add(watched: T): void {
    this.count++;
    if (watched.end === undefined) {
      const hash = hashKey(watched.start);
      const bucket = this.exact.get(hash);
      if (bucket === undefined) this.exact.set(hash, [watched]);
      else bucket.push(watched);
      return;
    }
    this.root = insert(this.root, newNode(watched, watched.end));
  }

  /** REQUIRES: the watcher is in the index. */
  remove(watched: T): void {
    this.count--;
    if (watched.end !== undefined) {
      this.root = remove(this.root, watched);
      return;
    }
    const hash = hashKey(watched.start);
    const bucket = this.exact.get(hash) ?? [];
    const at = bucket.indexOf(watched);
    const last = bucket.pop();
    if (last !== undefined && at < bucket.length) bucket[at] = last;
    if (bucket.length === 0) this.exact.delete(hash);
  }

  /**
   * Calls `visit` once for each watcher of the key, in no particular order. `visit` must not add or remove
   * watchers.
   */
  match(key: Uint8Array, visit: (watched: T) => void): void {
    if (this.exact.size > 0) {
      const bucket = this.exact.get(hashKey(key));
      if (bucket !== undefined) {
        for (const watched of bucket) if (equalKeys(watched.start, key)) visit(watched);
      }
    }
    if (this.root !== undefined) visitContaining(this.root, key, visit);
  }

  /** Whether any watcher covers the key. */
  has(key: Uint8Array): boolean {
    const bucket = this.exact.size > 0 ? this.exact.get(hashKey(key)) : undefined;
    if (bucket?.some((watched) => equalKeys(watched.start, key))) return true;
    return this.root !== undefined && anyContains(this.root, key);
  }
}

function anyContains<T>(node: TreapNode<T>, key: Uint8Array): boolean {
  if (compareKeys(key, node.greatestEnd) >= 0) return false;
  if (node.left !== undefined && anyContains(node.left, key)) return true;
  if (compareKeys(node.start, key) > 0) return false;
  return compareKeys(key, node.end) < 0 || (node.right !== undefined && anyContains(node.right, key));
}

function visitContaining<T>(node: TreapNode<T>, key: Uint8Array, visit: (watched: T) => void): void {
  if (compareKeys(key, node.greatestEnd) >= 0) return;
  if (node.left !== undefined) visitContaining(node.left, key, visit);
  if (compareKeys(node.start, key) > 0) return;
  if (compareKeys(key, node.end) < 0) visit(node.watched);
  if (node.right !== undefined) visitContaining(node.right, key, visit);
}

function newNode<T extends WatchedRange>(watched: T, end: Uint8Array): TreapNode<T> {
  const start = watched.start;
  const priority = mix(watched.id);
  return { watched, start, end, priority, left: undefined, right: undefined, greatestEnd: end };
}

/** The finalizer of MurmurHash3: neighbouring ids get unrelated priorities. */
function mix(id: number): number {
  let bits = (id ^ (id / 0x1_0000_0000)) | 0;
  bits = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b);
  bits = Math.imul(bits ^ (bits >>> 13), 0xc2b2ae35);
  return (bits ^ (bits >>> 16)) >>> 0;
}

function sortsBefore(start: Uint8Array, id: number, node: TreapNode<WatchedRange>): boolean {
  const order = compareKeys(start, node.start);
  return order !== 0 ? order < 0 : id < node.watched.id;
}

function insert<T extends WatchedRange>(root: TreapNode<T> | undefined, node: TreapNode<T>): TreapNode<T> {
  if (root === undefined) return node;
  if (node.priority > root.priority) {
    [node.left, node.right] = split(root, node.start, node.watched.id);
    return updateGreatestEnd(node);
  }
  if (sortsBefore(node.start, node.watched.id, root)) root.left = insert(root.left, node);
  else root.right = insert(root.right, node);
  return updateGreatestEnd(root);
}

/** Splits a treap into the nodes before (start, id) and the rest. */
function split<T extends WatchedRange>(
  root: TreapNode<T> | undefined,
  start: Uint8Array,
  id: number,
): [TreapNode<T> | undefined, TreapNode<T> | undefined] {
  if (root === undefined) return [undefined, undefined];
  if (sortsBefore(start, id, root)) {
    const [left, right] = split(root.left, start, id);
    root.left = right;
    return [left, updateGreatestEnd(root)];
  }
  const [left, right] = split(root.right, start, id);
  root.right = left;
  return [updateGreatestEnd(root), right];
}

function remove<T extends WatchedRange>(
  root: TreapNode<T> | undefined,
  watched: WatchedRange,
): TreapNode<T> | undefined {
  if (root === undefined) return undefined;
  if (root.watched.id === watched.id) return join(root.left, root.right);
  if (sortsBefore(watched.start, watched.id, root)) root.left = remove(root.left, watched);
  else root.right = remove(root.right, watched);
  return updateGreatestEnd(root);
}

/** REQUIRES: every node of `left` sorts before every node of `right`. */
function join<T>(left: TreapNode<T> | undefined, right: TreapNode<T> | undefined): TreapNode<T> | undefined {
  if (left === undefined) return right;
  if (right === undefined) return left;
  if (left.priority > right.priority) {
    left.right = join(left.right, right);
    return updateGreatestEnd(left);
  }
  right.left = join(left, right.left);
  return updateGreatestEnd(right);
}

function updateGreatestEnd<T>(node: TreapNode<T>): TreapNode<T> {
  let greatest = node.end;
  if (node.left !== undefined && compareKeys(node.left.greatestEnd, greatest) > 0) {
    greatest = node.left.greatestEnd;
  }
  if (node.right !== undefined && compareKeys(node.right.greatestEnd, greatest) > 0) {
    greatest = node.right.greatestEnd;
  }
  node.greatestEnd = greatest;
  return node;
}
