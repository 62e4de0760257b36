/**
 * The events that wait for slow watchers. Watchers of the same events share one batch, which is counted once,
 * so a large revision costs little more for ten thousand watchers than for one.
 *
 * Invariant: a queue gives out its batches in FIFO order, and never splits one.
 */
import type { KvEvent } from '../model/command.ts';
import { recordBytes } from '../model/limits.ts';

/** The heap of a record's objects, which is several times the bytes of a small one. */
const RECORD_HEAP_BYTES = 512;
/** A batch's place in a queue. The first place is part of what a watch reserves. */
const PLACE_BYTES = 16;
/** Queued batches are joined up to this size. */
const JOINED_BYTES = 256 * 1024;

/** The events of whole revisions, complete up to `revision`. */
export class EventBatch {
  readonly revision: number;
  readonly events: readonly KvEvent[];
  /** About the size of the events in a response. */
  readonly bytes: number;
  readonly heldBytes: number;
  /** The number of queues that hold the batch. */
  holders = 0;

  constructor(revision: number, events: readonly KvEvent[]) {
    let [bytes, records] = [0, events.length];
    for (const { record, previous } of events) {
      bytes += recordBytes(record);
      if (previous === undefined) continue;
      bytes += recordBytes(previous);
      records++;
    }
    this.revision = revision;
    this.events = events;
    this.bytes = bytes;
    this.heldBytes = bytes + records * RECORD_HEAP_BYTES;
  }
}

/** Gives consecutive watchers of the same events one batch. It serves one revision or read of history. */
export class SharedBatches {
  private matched: readonly KvEvent[] = [];
  private withPrevious: EventBatch | undefined;
  private plain: EventBatch | undefined;

  of(revision: number, matched: readonly KvEvent[], prevKv: boolean): EventBatch {
    const last = this.matched;
    if (matched.length !== last.length || matched.some((event, at) => event !== last[at])) {
      this.matched = matched;
      this.withPrevious = this.plain = undefined;
    }
    if (prevKv) {
      this.withPrevious ??= new EventBatch(revision, matched);
      return this.withPrevious;
    }
    this.plain ??= new EventBatch(revision, withoutPrevious(matched));
    return this.plain;
  }
}

/** Returns the events without the previous versions that another watcher requested. */
function withoutPrevious(events: readonly KvEvent[]): readonly KvEvent[] {
  if (!events.some((event) => event.previous !== undefined)) return events;
  return events.map(({ type, record }) => ({ type, record, previous: undefined }));
}

/** What all queues hold together. */
export interface QueueTotal {
  readonly limitBytes: number;
  heldBytes: number;
}

/** One watcher's queue. */
export class EventQueue {
  /** The size of the queued events. */
  bytes = 0;
  private readonly total: QueueTotal;
  /** The places before `head` are cleared, because the queue of a slow watcher may never empty. */
  private batches: (EventBatch | undefined)[] = [];
  private head = 0;

  constructor(total: QueueTotal) {
    this.total = total;
  }

  get isEmpty(): boolean {
    return this.head === this.batches.length;
  }

  /**
   * Returns false if the batch would exceed the total, or `maxBytes` in a queue that is not empty.
   * REQUIRES: the batch follows those that are queued.
   */
  tryPush(batch: EventBatch, maxBytes: number): boolean {
    const { total, isEmpty } = this;
    const moreBytes = (batch.holders === 0 ? batch.heldBytes : 0) + (isEmpty ? 0 : PLACE_BYTES);
    if (total.heldBytes + moreBytes > total.limitBytes) return false;
    if (!isEmpty && this.bytes + batch.bytes > maxBytes) return false;
    // A push into an empty array would allocate 17 places.
    if (isEmpty) this.batches = [batch];
    else this.batches.push(batch);
    batch.holders++;
    this.bytes += batch.bytes;
    total.heldBytes += moreBytes;
    return true;
  }

  /** The size of what `take` returns next. */
  get nextBytes(): number {
    let bytes = 0;
    for (let at = this.head, end = this.joinedEnd(); at < end; at++) bytes += this.batches[at]!.bytes;
    return bytes;
  }

  /** Dequeues the oldest batches as one. REQUIRES: the queue is not empty. */
  take(): Pick<EventBatch, 'revision' | 'events'> {
    const taken = this.removeUpTo(this.joinedEnd());
    const last = taken.at(-1)!;
    return taken.length === 1
      ? last
      : { revision: last.revision, events: taken.flatMap(({ events }) => events) };
  }

  clear(): void {
    this.removeUpTo(this.batches.length);
  }

  private joinedEnd(): number {
    const { batches } = this;
    let end = this.head + 1;
    for (let bytes = batches[this.head]!.bytes; end < batches.length; end++) {
      bytes += batches[end]!.bytes;
      if (bytes > JOINED_BYTES) break;
    }
    return end;
  }

  private removeUpTo(end: number): EventBatch[] {
    const { batches, total } = this;
    const removed: EventBatch[] = [];
    while (this.head < end) {
      const batch = batches[this.head]!;
      batches[this.head++] = undefined;
      removed.push(batch);
      this.bytes -= batch.bytes;
      total.heldBytes -= (--batch.holders === 0 ? batch.heldBytes : 0) + (this.isEmpty ? 0 : PLACE_BYTES);
    }
    if (2 * this.head >= batches.length) {
      this.batches = batches.slice(this.head);
      this.head = 0;
    }
    return removed;
  }
}
