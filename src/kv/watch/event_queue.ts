/**
 * Queues events for a slow watcher, grouped by revision.
 *
 * Invariant: revisions are dequeued in FIFO order and never split.
 */
import type { KvEvent } from '../model/command.ts';
import { recordBytes } from '../model/records.ts';

interface QueuedRevision {
  readonly revision: number;
  readonly events: readonly KvEvent[];
  readonly bytes: number;
}
export interface QueuedBatch {
  /** The last revision in the batch. */
  readonly revision: number;
  readonly events: readonly KvEvent[];
}

export class EventQueue {
  private revisions: QueuedRevision[] = [];
  private head = 0;
  private queuedBytes = 0;

  /** Total size of the queued events. */
  get bytes(): number {
    return this.queuedBytes;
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
    this.head++;
    if (bytes < maxBytes && this.head < this.revisions.length) {
      const joined = [...events];
      for (let next = this.revisions[this.head]; next !== undefined && bytes < maxBytes; ) {
        for (const event of next.events) joined.push(event);
        revision = next.revision;
        bytes += next.bytes;
        next = this.revisions[++this.head];
      }
      events = joined;
    }
    this.queuedBytes -= bytes;
    if (this.head === this.revisions.length) this.clear();
    return { revision, events };
  }

  clear(): void {
    this.revisions = [];
    this.head = 0;
    this.queuedBytes = 0;
  }
}

/** Returns the size of events as counted against queue limits. */
export function eventBytes(events: readonly KvEvent[]): number {
  let bytes = 0;
  for (const { record, previous } of events) {
    bytes += recordBytes(record) + (previous === undefined ? 0 : recordBytes(previous));
  }
  return bytes;
}
