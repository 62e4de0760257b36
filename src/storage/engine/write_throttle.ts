/**
 * Slows writes gradually when flushes and compaction fall behind, so that writers see many short delays
 * instead of one long stop.
 *
 * This is a token bucket over bytes, similar to RocksDB's delayed writes. Without pressure there is no limit.
 * As pressure rises, the rate falls from above the measured flush rate to a small fraction of it, until
 * inflow matches outflow.
 *
 * Invariants:
 * - Bytes are charged after the write, so a large write is admitted and delays later ones.
 * - A single delay is at most MAX_DELAY_MS.
 * - Debt is capped at MAX_DEBT_MS of the current rate, regardless of entry size or disk speed.
 */
import { TokenBucket } from '../../foundation/pacing/token_bucket.ts';

/** Assumed flush rate before the first measurement, in bytes per millisecond. */
const INITIAL_FLUSH_RATE = 100_000;
const SMOOTHING = 0.3;
const MAX_RATE_FACTOR = 1.5;
const MIN_RATE_FACTOR = 0.1;
const MAX_DELAY_MS = 20;
/** Unused tokens accumulate for at most this long. */
const BURST_MS = 2;
const MAX_DEBT_MS = 1_000;

export class WriteThrottle {
  #flushRate = INITIAL_FLUSH_RATE;
  /** Its rate is in bytes per millisecond. Infinity means no limit. */
  readonly #bucket = new TokenBucket(0, Number.POSITIVE_INFINITY, 1, 0);

  /** True while a rate limit applies. Otherwise callers may skip `spend` and `delayMs`. */
  get limited(): boolean {
    return this.#bucket.rate !== Number.POSITIVE_INFINITY;
  }

  /** The current rate limit, or Infinity if there is none. */
  get bytesPerSecond(): number {
    return this.#bucket.rate * 1000;
  }

  /** Updates the flush rate estimate with a flush of `bytes` that took `ms`. */
  recordFlush(bytes: number, ms: number): void {
    if (bytes <= 0) return;
    this.#flushRate += SMOOTHING * (bytes / Math.max(ms, 0.1) - this.#flushRate);
  }

  /**
   * Recomputes the rate limit.
   * @param pressure From 0 (no backlog) to 1 (no capacity left).
   */
  update(pressure: number, nowMs: number): void {
    if (pressure <= 0) {
      this.#bucket.rate = Number.POSITIVE_INFINITY;
      return;
    }
    this.#capDebt();
    this.#bucket.refill(nowMs);
    const share = MAX_RATE_FACTOR - (MAX_RATE_FACTOR - MIN_RATE_FACTOR) * Math.min(1, pressure);
    this.#bucket.rate = Math.max(1, this.#flushRate * share);
    this.#bucket.capacity = BURST_MS * this.#bucket.rate;
  }

  spend(bytes: number): void {
    this.#bucket.tokens -= bytes;
  }

  /** Returns how long writers should wait, or 0 if they may proceed. */
  delayMs(nowMs: number): number {
    if (!this.limited) return 0;
    this.#capDebt();
    return Math.min(MAX_DELAY_MS, this.#bucket.waitMs(0, nowMs));
  }

  #capDebt(): void {
    this.#bucket.tokens = Math.max(this.#bucket.tokens, -MAX_DEBT_MS * this.#bucket.rate);
  }
}

/**
 * Computes write pressure from the flush backlog. Flushing one memtable while the next fills is normal.
 * @param waiting Number of frozen memtables, including the one being flushed.
 * @param fill Fill ratio of the active memtable, from 0 to 1.
 */
export function memtablePressure(waiting: number, fill: number, maxFrozen: number): number {
  const free = 1.5;
  if (maxFrozen < 2) return waiting >= 1 ? Math.max(0, fill - 0.5) * 2 : 0;
  return Math.max(0, Math.min(1, (waiting + Math.min(1, fill) - free) / (maxFrozen - free)));
}

/**
 * Passes disk space pressure to the engine: how much to slow writes, and how long to stop them.
 *
 * Invariant: a write stop ends when the promise of the most recent `hold` resolves.
 */
export class SpaceGate {
  /**
   * From 0 (enough free space) to 1 (writes are about to be rejected). Higher values slow writes so that
   * compaction can catch up.
   */
  pressure = 0;
  /** True if space has run out and only writes that free space are accepted. */
  isShort = false;
  /** True while a snapshot pins tables. Compacting them would use space and free none. */
  isPinned = false;
  #held: Promise<void> | undefined;

  /** True if there is enough free space to defer dropping garbage. */
  get hasAmpleSpace(): boolean {
    return !this.isShort && this.pressure === 0;
  }

  /** Resolves when the current write stop ends. Undefined if writes are not stopped. */
  get held(): Promise<void> | undefined {
    return this.#held;
  }

  /**
   * Stops writes until `until` resolves.
   * REQUIRES: `until` never rejects.
   */
  hold(until: Promise<void>): void {
    const held = until.then(() => {
      if (this.#held === held) this.#held = undefined;
    });
    this.#held = held;
  }
}
