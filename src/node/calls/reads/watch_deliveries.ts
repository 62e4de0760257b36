/**
 * Decides when a remote watcher gets its next batch. Each watcher's connection encodes its own copy, so a
 * revision that went to all of them at once would take its size times their number.
 *
 * A batch needs space in its connection, room in the response budget, and a part of a turn of the event loop.
 * The turn matters because sockets take small writes only when it ends.
 *
 * Invariants:
 * - A watcher that waits holds only its bounded queue (kv/watch/event_queue.ts).
 * - Connections take turns, and so do the watchers of each.
 * - A connection has at most one request waiting in the response budget.
 * - A connection charges an encoded batch to the budget before the next batch is admitted.
 */
import { ChurnMap } from '../../../foundation/churn_map.ts';
import type { KvError } from '../../../foundation/errors.ts';
import { LinkedMap } from '../../../foundation/linked_map.ts';
import type { Timers } from '../../../foundation/ports.ts';
import type { BatchSource } from '../../../kv/watch/watch_hub.ts';
import type { ResponseMemory, ResponseReservation } from '../../../service/service.ts';

/** What the watchers may get in one turn: once from writes, once from their queues, once from history. */
export const TURN_BYTES = 4 * 1024 * 1024;
/** A delivery takes at least as long as this many bytes do. */
export const DELIVERY_BYTES = 2 * 1024;
/** Encoding a larger revision would hold up the write's own answer, so it takes a later turn of its own. */
const LARGE_BYTES = 1024 * 1024;

export interface Recipient {
  readonly memory: ResponseMemory;
  /** The memory that the budget has granted for the next batch. */
  grant: ResponseReservation | undefined;
  /** Returns true if the connection is full. It then resumes the watcher when it has drained. */
  pauseIfFull(): boolean;
  resume(): void;
  fail(error: KvError): void;
}

/** The waiting watchers of one connection. */
interface Line {
  readonly memory: ResponseMemory;
  readonly recipients: LinkedMap<Recipient, true>;
  /** Set while the line waits for the response budget instead of a turn. */
  request: { readonly recipient: Recipient; readonly hold: ResponseReservation } | undefined;
}

export class WatchDeliveries {
  readonly #timers: Pick<Timers, 'afterIo'>;
  readonly #lines = new ChurnMap<ResponseMemory, Line>();
  /** The lines that wait for a turn. */
  readonly #ready = new LinkedMap<Line, true>();
  /** What was admitted since the last turn of the lines began or ended. */
  #spentBytes = 0;
  #served: Recipient | undefined;
  #isScheduled = false;

  constructor(timers: Pick<Timers, 'afterIo'>) {
    this.#timers = timers;
  }

  /** Returns true if the batch may be delivered now. Otherwise the recipient is resumed later. */
  admit(recipient: Recipient, bytes: number, source: BatchSource): boolean {
    const isGranted = recipient.grant !== undefined;
    // The delivery follows at once, and the budget admits nobody in between.
    this.leave(recipient);
    if (recipient.pauseIfFull()) return false;
    // The reader of history paces itself.
    const isPaced = source !== 'history';
    if (!isGranted) {
      const isDue = this.#spentBytes < TURN_BYTES && (bytes < LARGE_BYTES || this.#served === recipient);
      if (isPaced && !isDue) return this.#wait(recipient);
      if (recipient.memory.hasRoomFor?.(bytes) !== true && !this.#reserve(recipient, bytes)) return false;
    }
    if (isPaced) this.#spentBytes += bytes < LARGE_BYTES ? Math.max(bytes, DELIVERY_BYTES) : TURN_BYTES;
    return true;
  }

  /** Ends a recipient's wait, and releases what it was granted. */
  leave(recipient: Recipient): void {
    recipient.grant?.release();
    recipient.grant = undefined;
    const line = this.#lines.size === 0 ? undefined : this.#lines.get(recipient.memory);
    if (line === undefined || !line.recipients.delete(recipient)) return;
    if (line.request?.recipient === recipient) {
      line.request.hold.release();
      line.request = undefined;
    }
    this.#place(line);
  }

  /** Returns false if the recipient has to wait for the budget. */
  #reserve(recipient: Recipient, bytes: number): boolean {
    if (this.#lines.get(recipient.memory)?.request !== undefined) return this.#wait(recipient);
    const hold = recipient.memory.begin();
    const granted = hold.grow(bytes, Number.POSITIVE_INFINITY);
    if (granted === undefined) {
      hold.release();
      return true;
    }
    const line = this.#lineOf(recipient.memory);
    line.request = { recipient, hold };
    granted.then(
      () => {
        if (line.request?.hold !== hold) return;
        line.request = undefined;
        this.leave(recipient);
        recipient.grant = hold;
        recipient.resume();
      },
      (error: KvError) => {
        if (line.request?.hold === hold) recipient.fail(error);
      },
    );
    return this.#wait(recipient);
  }

  #wait(recipient: Recipient): false {
    const line = this.#lineOf(recipient.memory);
    line.recipients.set(recipient, true);
    this.#place(line);
    return false;
  }

  #lineOf(memory: ResponseMemory): Line {
    const line = this.#lines.get(memory) ?? { memory, recipients: new LinkedMap(), request: undefined };
    this.#lines.set(memory, line);
    return line;
  }

  /** Lets a line wait for a turn if it has watchers and does not wait for the budget. */
  #place(line: Line): void {
    const isEmpty = line.recipients.size === 0;
    if (isEmpty) this.#lines.delete(line.memory);
    if (isEmpty || line.request !== undefined) return void this.#ready.delete(line);
    this.#ready.set(line, true);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    // Two turns pass, because answers leave in the first.
    this.#timers.afterIo(() => this.#timers.afterIo(() => this.#takeTurn()));
  }

  #takeTurn(): void {
    this.#spentBytes = 0;
    for (let next = this.#ready.oldest; next !== undefined; next = this.#ready.oldest) {
      if (this.#spentBytes >= TURN_BYTES) break;
      const line = next.key;
      const recipient = line.recipients.oldest!.key;
      this.#ready.delete(line);
      this.leave(recipient);
      this.#served = recipient;
      recipient.resume();
    }
    this.#served = undefined;
    this.#spentBytes = 0;
    this.#isScheduled = this.#ready.size > 0;
    if (this.#isScheduled) this.#timers.afterIo(() => this.#takeTurn());
  }
}
