/**
 * Decides whether to read blocks synchronously or through the thread pool. A page cache hit takes 1-2
 * microseconds and a pool round trip takes tens, but a synchronous disk read blocks the event loop.
 *
 * Synchronous reads are timed. If `COLD_THRESHOLD` of the last `WINDOW` reads were slow, the files count as
 * cold and reads use the pool, apart from occasional probes. A series of fast probes marks the files warm
 * again. One slow read is not enough, because the OS may have preempted the thread.
 *
 * Invariant: while files are cold, slow synchronous reads take at most about 1 / `PAUSE_FACTOR` of the time.
 */
import type { Clock } from '../../../foundation/ports.ts';

/** Slow-read threshold for a block of a few KiB. A page cache hit takes about 1/50 of this. */
const SLOW_MS = 0.06;
/** Scales the threshold for larger reads. Set well below memory bandwidth. */
const COPY_BYTES_PER_MS = 500_000;
const WINDOW = 8;
const COLD_THRESHOLD = 3;
/** Initial read history, seeded so that a slow first read already marks the files cold. */
const INITIAL_HISTORY = (1 << (COLD_THRESHOLD - 1)) - 1;
const PAUSE_FACTOR = 30;
const MIN_PAUSE_MS = 10;
const MAX_PAUSE_MS = 1_000;

export class ReadBudget {
  readonly #clock: Clock;
  /** History of recent reads, with the newest in the lowest bit. A 1 marks a slow read. */
  #history = INITIAL_HISTORY;
  #slowCount = COLD_THRESHOLD - 1;
  #coldUntilMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Whether the next read should be synchronous. */
  get warm(): boolean {
    return this.#slowCount < COLD_THRESHOLD || this.#clock.monotonicMs() >= this.#coldUntilMs;
  }

  /** Returns the start timestamp. Call before a synchronous read. */
  startMs(): number {
    return this.#clock.monotonicMs();
  }

  /** Records a synchronous read of `bytes` bytes that began at `startMs`. Returns whether it was slow. */
  recordRead(startMs: number, bytes = 0): boolean {
    const nowMs = this.#clock.monotonicMs();
    const tookMs = nowMs - startMs;
    const slow = tookMs > SLOW_MS + bytes / COPY_BYTES_PER_MS ? 1 : 0;
    this.#slowCount += slow - ((this.#history >>> (WINDOW - 1)) & 1);
    this.#history = ((this.#history << 1) | slow) & ((1 << WINDOW) - 1);
    if (slow === 1 && this.#slowCount >= COLD_THRESHOLD)
      this.#coldUntilMs = nowMs + Math.min(MAX_PAUSE_MS, Math.max(MIN_PAUSE_MS, tookMs * PAUSE_FACTOR));
    return slow === 1;
  }
}
