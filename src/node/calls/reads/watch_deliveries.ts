/**
 * Decides when a remote watcher gets its next batch of events. Each watcher's connection encodes its own
 * copy, so delivering a 100 KiB write to 10,000 watchers at once would take about 1 GB.
 *
 * `admit` therefore allows a batch only if its connection is not full, the response budget has memory for it,
 * and this event loop turn has not yet delivered `TURN_BYTES`. The limit per turn is needed because small
 * socket writes are flushed only when the turn ends. A watcher that is not admitted waits in its connection's
 * queue (`Line`), and is resumed later.
 *
 * Invariants:
 * - A watcher that waits holds only its bounded event queue (kv/watch/event_queue.ts).
 * - Connections are served round-robin, and so are the watchers of each connection.
 * - A connection has at most one request waiting in the response budget.
 * - A connection counts an encoded batch against the response budget before the next batch is admitted.
 */

import type { KvError } from '../../../foundation/errors.ts';
import { ChurnMap } from '../../../foundation/maps/churn_map.ts';
import { LinkedMap } from '../../../foundation/maps/linked_map.ts';
import type { Timers } from '../../../foundation/ports.ts';
import type { BatchSource } from '../../../kv/watch/watch_hub.ts';
import type { ResponseMemory, ResponseReservation } from '../../../service/service.ts';

/**
 * The bytes that all watchers together may receive in one turn. The limit applies separately to live events,
 * queued events and history.
 */
export const TURN_BYTES = 4 * 1024 * 1024;
/**
 * Each delivery to a watcher counts as at least this many bytes towards `TURN_BYTES`, the limit on bytes
 * delivered per turn. A delivery has a fixed cost: even an empty one takes about as long as sending this many
 * bytes.
 */
export const DELIVERY_BYTES = 2 * 1024;
/**
 * A batch of watch events of this size or more is delivered in a later turn of its own. Encoding it at once
 * would delay the response to the write that caused the events.
 */
const LARGE_BYTES = 1024 * 1024;

export interface Recipient {
  readonly memory: ResponseMemory;
  /** The memory that the node's budget for responses has reserved for this watcher's next batch of events. */
  grant: ResponseReservation | undefined;
  /**
   * Pauses the watcher and returns true if its connection has too much unsent data. The connection resumes
   * the watcher when that data has been sent.
   */
  pauseIfFull(): boolean;
  resume(): void;
  fail(error: KvError): void;
}

/** The watchers of one connection that wait to be sent their next batch of events. */
interface Line {
  readonly memory: ResponseMemory;
  readonly recipients: LinkedMap<Recipient, true>;
  /**
   * Set while one of the connection's watchers waits for memory from the budget for responses. The
   * connection's other watchers are not served meanwhile.
   */
  request: { readonly recipient: Recipient; readonly hold: ResponseReservation } | undefined;
}

export class WatchDeliveries {
  readonly #timers: Pick<Timers, 'afterIo'>;
  readonly #lines = new ChurnMap<ResponseMemory, Line>();
  /**
   * The connections with watchers that can be served in a later turn, in round-robin order. A connection is
   * left out while one of its watchers waits for response memory.
   */
  readonly #ready = new LinkedMap<Line, true>();
  /**
   * The bytes of events delivered so far, which `TURN_BYTES` limits. `#takeTurn`, which serves the waiting
   * watchers, resets the count both before and after it does so.
   */
  #spentBytes = 0;
  #served: Recipient | undefined;
  #isScheduled = false;

  constructor(timers: Pick<Timers, 'afterIo'>) {
    this.#timers = timers;
  }

  /**
   * Returns true if the watcher `recipient` may be sent a batch of events of `bytes` at once. After false,
   * the watcher is resumed later and asks again.
   */
  admit(recipient: Recipient, bytes: number, source: BatchSource): boolean {
    const isGranted = recipient.grant !== undefined;
    // Take the watcher out of its connection's queue. This also releases any response memory reserved for its
    // batch of events. No other request can take that memory first, because an admitted batch is delivered
    // synchronously.
    this.leave(recipient);
    if (recipient.pauseIfFull()) return false;
    // Past events that are read from storage are exempt from `TURN_BYTES`, the limit on bytes delivered per
    // turn. The code that reads them (watches.ts) has its own limit per turn.
    const isPaced = source !== 'history';
    if (!isGranted) {
      const isDue = this.#spentBytes < TURN_BYTES && (bytes < LARGE_BYTES || this.#served === recipient);
      if (isPaced && !isDue) return this.#wait(recipient);
      if (recipient.memory.hasRoomFor?.(bytes) !== true && !this.#reserve(recipient, bytes)) return false;
    }
    if (isPaced) this.#spentBytes += bytes < LARGE_BYTES ? Math.max(bytes, DELIVERY_BYTES) : TURN_BYTES;
    return true;
  }

  /** Takes a watcher out of its connection's queue, and releases the memory reserved for its next batch. */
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

  /**
   * Asks the node's memory budget for responses whether it has `bytes` for a watcher's next batch of events.
   * Returns true if so. If not, queues the watcher until the memory is free, and returns false.
   */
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

  /**
   * Updates the schedule after a connection's queue of waiting watchers (`line`) has changed. The connection
   * is served in a later turn, unless its queue is empty or one of its watchers waits for response memory.
   */
  #place(line: Line): void {
    const isEmpty = line.recipients.size === 0;
    if (isEmpty) this.#lines.delete(line.memory);
    if (isEmpty || line.request !== undefined) return void this.#ready.delete(line);
    this.#ready.set(line, true);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    // Deliver the waiting watch events two turns later, so that the writes that caused them are answered
    // first.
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
