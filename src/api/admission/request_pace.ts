/**
 * Limits how many requests one connection starts before it lets others run. One socket read can hold
 * thousands. Most of their work is asynchronous, so the pace times whole batches. It doubles the batch size
 * after a fast batch, and reduces it after a slow one.
 *
 * A new client needs several turns of the event loop for its first response, so every turn must be short.
 *
 * Invariant: requests of earlier turns hardly count. Otherwise a steady client's batches would be split, and
 * with them the log's entries.
 */
import type { Ports } from '../../foundation/ports.ts';

const MIN_REQUESTS = 32;
const MAX_REQUESTS = 2_048;
const TARGET_MS = 25;

export class RequestPace {
  readonly #ports: Ports;
  readonly #resume: () => void;
  #allowance = MIN_REQUESTS;
  #left = MIN_REQUESTS;
  #refilledMs: number;
  #isRefillDue = false;

  /** @param resume Called after pending I/O, when a spent allowance has been refilled. */
  constructor(ports: Ports, resume: () => void) {
    this.#ports = ports;
    this.#resume = resume;
    this.#refilledMs = ports.clock.monotonicMs();
  }

  get isSpent(): boolean {
    return this.#left <= 0;
  }

  /** REQUIRES: not `isSpent`. */
  spend(requests = 1): void {
    this.#left -= requests;
    if (this.#isRefillDue || this.#allowance - this.#left < MIN_REQUESTS) return;
    this.#isRefillDue = true;
    this.#ports.timers.afterIo(this.#refill);
  }

  readonly #refill = (): void => {
    const nowMs = this.#ports.clock.monotonicMs();
    const { isSpent } = this;
    const factor = Math.min(isSpent ? 2 : 1, TARGET_MS / (nowMs - this.#refilledMs));
    this.#allowance = Math.min(MAX_REQUESTS, Math.max(MIN_REQUESTS, Math.floor(this.#allowance * factor)));
    this.#left = this.#allowance;
    this.#refilledMs = nowMs;
    this.#isRefillDue = false;
    if (isSpent) this.#resume();
  };
}
