/**
 * Throttles the requests of one connection, so that each iteration of the event loop stays short. A new
 * client needs several iterations for its first response, and a write needs several to be logged and applied.
 *
 * One socket read can hold thousands of requests, so a connection starts only a batch before it yields. Most
 * of their work is asynchronous, so whole batches are timed. The batch size doubles after a fast batch, and
 * shrinks after a slow one. Each request must also pass the queue of all connections (fair_queue.ts).
 *
 * Invariant: a connection begins an iteration with nearly its whole batch, because the batch is refilled once
 * `MIN_REQUESTS` are spent. Otherwise a steady client's writes would be split over more entries of the log.
 */
import type { Ports } from '../../foundation/ports.ts';
import { FairQueue, type QueuedConnection } from './fair_queue.ts';

const MIN_REQUESTS = 32;
const MAX_REQUESTS = 2_048;
const TARGET_MS = 25;

const SHORT_REQUEST_BYTES = 8 * 1024;
const BYTES_PER_REQUEST = 128;

/** Returns how many short requests this one counts as. A long one may hold thousands of operations. */
export const weightOf = (sizeBytes: number): number =>
  sizeBytes <= SHORT_REQUEST_BYTES ? 1 : Math.ceil(sizeBytes / BYTES_PER_REQUEST);

export class RequestPace {
  readonly #ports: Ports;
  readonly #resume: () => void;
  readonly #queue: FairQueue;
  readonly #connection: QueuedConnection = {
    costMs: 0,
    resume: () => {
      this.#isQueued = false;
      this.#resume();
    },
  };
  #isQueued = false;
  #allowance = MIN_REQUESTS;
  #left = MIN_REQUESTS;
  #refilledMs: number;
  #isRefillDue = false;

  /** @param resume Called after pending I/O, when the connection may start requests again. */
  constructor(ports: Ports, resume: () => void) {
    this.#ports = ports;
    this.#resume = resume;
    this.#refilledMs = ports.clock.monotonicMs();
    this.#queue = FairQueue.of(ports);
  }

  get isSpent(): boolean {
    return this.#left <= 0 || this.#isQueued;
  }

  get isQueued(): boolean {
    return this.#isQueued;
  }

  /** Asks the queue of all connections, as `FairQueue.admits` does. REQUIRES: not `isSpent`. */
  admits(requests: number): boolean {
    this.#isQueued = !this.#queue.admits(this.#connection, requests);
    return !this.#isQueued;
  }

  /** Counts requests against the connection's own batch. REQUIRES: not `isSpent`. */
  spend(requests = 1): void {
    this.#left -= requests;
    if (this.#isRefillDue || this.#allowance - this.#left < MIN_REQUESTS) return;
    this.#isRefillDue = true;
    this.#ports.timers.afterIo(this.#refill);
  }

  readonly #refill = (): void => {
    const nowMs = this.#ports.clock.monotonicMs();
    const isSpent = this.#left <= 0;
    const factor = Math.min(isSpent ? 2 : 1, TARGET_MS / (nowMs - this.#refilledMs));
    this.#allowance = Math.min(MAX_REQUESTS, Math.max(MIN_REQUESTS, Math.floor(this.#allowance * factor)));
    this.#left = this.#allowance;
    this.#refilledMs = nowMs;
    this.#isRefillDue = false;
    if (isSpent) this.#resume();
  };
}

/** Throttles requests that have already been read, and so cannot wait in a socket. They start in order. */
export class PacedRequests {
  readonly #pace: RequestPace;
  readonly #waiting: { readonly start: () => void; readonly requests: number }[] = [];

  constructor(ports: Ports) {
    this.#pace = new RequestPace(ports, () => this.#startWaiting());
  }

  get waitingCount(): number {
    return this.#waiting.length;
  }

  /** Calls `start` now or in a later iteration of the event loop. */
  add(start: () => void, sizeBytes = 0): void {
    this.#waiting.push({ start, requests: weightOf(sizeBytes) });
    this.#startWaiting();
  }

  #startWaiting(): void {
    const pace = this.#pace;
    while (this.#waiting.length > 0 && !pace.isSpent && pace.admits(this.#waiting[0]!.requests)) {
      const { start, requests } = this.#waiting.shift()!;
      pace.spend(requests);
      start();
    }
  }
}
