/**
 * Bounds what all byte streams of one bus have published and its server has not yet read. The client library
 * buffers that without a limit, so each stream's own window would let 2,000 clients take 2 GB of a node.
 *
 * Invariants:
 * - Streams that wait resume in order, and one that has more to send queues again.
 * - A flush is in progress whenever a stream waits.
 */
import type { Bus } from './bus.ts';

/** A flush starts at this share of the limit, so that a fast server never makes a stream wait. */
const FLUSH_SHARE = 1 / 4;

export class BusWindow {
  /** Counts the flushes that have ended. */
  flushes = 0;
  readonly #bus: Pick<Bus, 'flush'>;
  readonly #limitBytes: number;
  readonly #waiting = new Set<() => void>();
  #unreadBytes = 0;
  #isFlushing = false;

  constructor(bus: Pick<Bus, 'flush'>, limitBytes: number) {
    this.#bus = bus;
    this.#limitBytes = limitBytes;
  }

  get isFull(): boolean {
    return this.#unreadBytes >= this.#limitBytes;
  }

  /** Call it after publishing. */
  add(bytes: number): void {
    this.#unreadBytes += bytes;
    if (!this.#isFlushing && this.#needsFlush) void this.#flush();
  }

  /** Calls `resume` once, when there is room. REQUIRES: `isFull`. */
  wait(resume: () => void): void {
    this.#waiting.add(resume);
  }

  get #needsFlush(): boolean {
    return this.#unreadBytes >= this.#limitBytes * FLUSH_SHARE;
  }

  async #flush(): Promise<void> {
    this.#isFlushing = true;
    while (this.#needsFlush) {
      const bytes = this.#unreadBytes;
      await this.#bus.flush();
      this.#unreadBytes -= bytes;
      this.flushes++;
      for (const resume of this.#waiting) {
        if (this.isFull) break;
        this.#waiting.delete(resume);
        resume();
      }
    }
    this.#isFlushing = false;
  }
}
