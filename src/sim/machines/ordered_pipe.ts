/**
 * One direction of a connection in virtual time. Messages arrive in order after a delay, and queue up while
 * the pipe is stopped.
 *
 * Invariant: a new message never overtakes a queued one.
 */
import type { Scheduler } from '../core/scheduler.ts';
import type { SimProcess } from '../core/sim_process.ts';

export interface PipeOptions {
  readonly scheduler: Scheduler;
  /** The receiving process, or undefined for a receiver that never pauses or crashes. */
  readonly receiver: SimProcess | undefined;
  readonly isStopped: () => boolean;
  readonly delayMs: () => number;
}

export class OrderedPipe {
  readonly #options: PipeOptions;
  #inFlight: (() => void)[] = [];
  /** Arrivals that came due while the pipe was stopped. */
  #overdue = 0;
  #lastArrivalMs = 0;

  constructor(options: PipeOptions) {
    this.#options = options;
  }

  send(arrive: () => void): void {
    const { scheduler, receiver, delayMs } = this.#options;
    this.#inFlight.push(arrive);
    this.#lastArrivalMs = Math.max(scheduler.nowMs + delayMs(), this.#lastArrivalMs);
    scheduler.at(this.#lastArrivalMs, this.#arrive, receiver);
  }

  /** Delivers overdue messages. Call this once the pipe is no longer stopped. */
  resume(): void {
    const overdue = this.#overdue;
    this.#overdue = 0;
    const { scheduler, receiver } = this.#options;
    for (let i = 0; i < overdue; i++) scheduler.after(0, this.#arrive, receiver);
  }

  /** Drops all messages in flight. */
  clear(): void {
    this.#inFlight = [];
  }

  readonly #arrive = (): void => {
    if (this.#options.isStopped()) this.#overdue++;
    else this.#inFlight.shift()?.();
  };
}
