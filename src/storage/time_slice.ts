/**
 * Time slicing, so that flushes and merges can run on the event loop thread without blocking it.
 *
 * Invariant: a slice lasts at most about `SLICE_MS` and at most `MAX_CHECKS` calls to `isExpired`. The second
 * limit is for virtual clocks, which do not advance during a turn.
 */
import type { Ports } from '../foundation/ports.ts';

const SLICE_MS = 1.5;
const MAX_CHECKS = 64;

export class TimeSlice {
  readonly #ports: Ports;
  #endsAtMs: number;
  #checks = 0;

  constructor(ports: Ports) {
    this.#ports = ports;
    this.#endsAtMs = ports.clock.monotonicMs() + SLICE_MS;
  }

  /** Returns whether the caller should yield. Call it after about every 10 to 100 microseconds of work. */
  isExpired(): boolean {
    return ++this.#checks > MAX_CHECKS || this.#ports.clock.monotonicMs() >= this.#endsAtMs;
  }

  /** Yields to pending I/O and starts a new slice. */
  async yieldToIo(): Promise<void> {
    await new Promise<void>((resolve) => this.#ports.timers.afterIo(resolve));
    this.#checks = 0;
    this.#endsAtMs = this.#ports.clock.monotonicMs() + SLICE_MS;
  }
}
