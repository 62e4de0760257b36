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
 * - A connection charges an encoded batch to the budget before the next batch is admitted.
 */
import { ChurnMap } from '../../../foundation/churn_map.ts';
import type { KvError } from '../../../foundation/errors.ts';
import { LinkedMap } from '../../../foundation/linked_map.ts';
import type { Timers } from '../../../foundation/ports.ts';
import type { BatchSource } from '../../../kv/watch/watch_hub.ts';
import type { ResponseMemory, ResponseReservation } from '../../../service/service.ts';

/**
 * The bytes that all watchers together may receive in one turn. The limit applies separately to live events,
 * queued events and history.
 */
export const TURN_BYTES = 4 * 1024 * 1024;
/**
 * Each delivery counts as at least this many bytes towards `TURN_BYTES`, the limit per turn, because even an
 * empty one takes about as long as sending that many.
 */
export const DELIVERY_BYTES = 2 * 1024;
/**
 * A batch of this size or more is delivered in a later turn of its own, because encoding it would delay the
 * response to the write that caused it.
 */
const LARGE_BYTES = 1024 * 1024;

export interface Recipient {
  readonly memory: ResponseMemory;
  /** The memory that the node's budget for responses has reserved for this watcher's next batch of events. */
  grant: ResponseReservation | undefined;
  /** Returns true if the connection has too much unsent data. It then resumes the watcher once it drains. */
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
   * The connections whose watchers wait for a later turn, and not for memory. They are served round-robin.
   */
  readonly #ready = new LinkedMap<Line, true>();
  /** The bytes of events delivered towards `TURN_BYTES`. `#takeTurn` resets it when it begins and ends. */
  #spentBytes = 0;
  #served: Recipient | undefined;
  #isScheduled = false;

  constructor(timers: Pick<Timers, 'afterIo'>) {
    this.#timers = timers;
  }

  /** Returns true if the batch may be delivered now. Otherwise the recipient is resumed later. */
  admit(recipient: Recipient, bytes: number, source: BatchSource): boolean {
    const isGranted = recipient.grant !== undefined;
    // `leave` releases the memory reserved for this batch. That is safe: the delivery follows synchronously,
    // before the budget for responses can give that memory to another request.
    this.leave(recipient);
    if (recipient.pauseIfFull()) return false;
    // Past events that are read from storage do not count towards `TURN_BYTES` here, because `Watches`
    // already limits per turn how many it reads.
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
   * Asks the budget for responses for `bytes`. If they are not free, queues the watcher and returns false.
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
   * Schedules a connection's waiting watchers to be served in a later turn, unless it has none, or one of
   * them waits for response memory.
   */
  #place(line: Line): void {
    const isEmpty = line.recipients.size === 0;
    if (isEmpty) this.#lines.delete(line.memory);
    if (isEmpty || line.request !== undefined) return void this.#ready.delete(line);
    this.#ready.set(line, true);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    // Wait two turns, so that the writes that caused these events are answered first.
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
