/**
 * The bandwidth of one direction of a link. Messages queue behind each other, as on a TCP connection.
 *
 * Invariants:
 * - Messages pass in order, each after the time that its own bytes and those before it take.
 * - Without a limit and a queue, a message passes within `send`, and no event is scheduled.
 * - A new limit also applies to the queued bytes, within `RECEIVE_PROGRESS_MS`.
 */
import { RECEIVE_PROGRESS_MS } from '../../../transports/transport.ts';
import type { ScheduledEvent, Scheduler } from '../core/scheduler.ts';

interface Queued {
  leftBytes: number;
  readonly passed: () => void;
  readonly progressed: (() => void) | undefined;
}

export class Bottleneck {
  readonly #scheduler: Scheduler;
  readonly #bytesPerSecond: () => number | undefined;
  #queue: Queued[] = [];
  #slice: ScheduledEvent | undefined;

  /** @param bytesPerSecond Returns the present limit, or undefined if there is none. */
  constructor(scheduler: Scheduler, bytesPerSecond: () => number | undefined) {
    this.#scheduler = scheduler;
    this.#bytesPerSecond = bytesPerSecond;
  }

  /** @param progressed Called every `RECEIVE_PROGRESS_MS` while the message has passed in part. */
  send(sizeBytes: number, passed: () => void, progressed?: () => void): void {
    if (this.#queue.length === 0 && this.#bytesPerSecond() === undefined) passed();
    else if (this.#queue.push({ leftBytes: sizeBytes, passed, progressed }) === 1) this.#carry();
  }

  /** Drops the queued messages. */
  clear(): void {
    this.#queue = [];
    if (this.#slice !== undefined) this.#slice.run = undefined;
  }

  #carry(): void {
    const [first] = this.#queue;
    if (first === undefined) return;
    const bytesPerMs = (this.#bytesPerSecond() ?? Number.POSITIVE_INFINITY) / 1_000;
    const bytes = Math.min(first.leftBytes, bytesPerMs * RECEIVE_PROGRESS_MS);
    this.#slice = this.#scheduler.after(bytes / bytesPerMs, () => {
      first.leftBytes -= bytes;
      if (first.leftBytes === 0) this.#queue.shift();
      this.#carry();
      if (first.leftBytes === 0) first.passed();
      else first.progressed?.();
    });
  }
}
