/** Paces merges, so that they leave the disk and the processor to calls while there is no backlog. */

import { TokenBucket } from '../../../foundation/pacing/token_bucket.ts';
import type { Ports, TimerHandle } from '../../../foundation/ports.ts';
import type { MaybePromise } from '../../../foundation/record.ts';

/** Bucket capacity, in milliseconds at the current rate. */
const BURST_MS = 50;
const MS_PER_SECOND = 1000;
/** At or above this urgency, compaction is not limited. */
const UNLIMITED_URGENCY = 0.5;
/** Multiplier on the idle rate just below `UNLIMITED_URGENCY`. */
const MAX_SPEEDUP = 4;

interface Waiter {
  bytes: number;
  readonly resolve: () => void;
}

/**
 * Limits compaction throughput with a token bucket over bytes, using the injected clock and timers. Flushes
 * are not limited.
 *
 * Invariants:
 * - A caller may overdraw the bucket. Later callers wait in FIFO order until the debt is repaid.
 * - A rate increase applies immediately to waiting callers.
 * - After `release`, no caller ever waits.
 */
export class RateLimiter {
  readonly #ports: Pick<Ports, 'clock' | 'timers'>;
  readonly #bucket: TokenBucket;
  readonly #waiters: Waiter[] = [];
  #timer: TimerHandle | undefined;
  #released = false;

  constructor(ports: Pick<Ports, 'clock' | 'timers'>) {
    this.#ports = ports;
    this.#bucket = new TokenBucket(0, Number.POSITIVE_INFINITY, MS_PER_SECOND, ports.clock.monotonicMs());
  }

  get bytesPerSecond(): number {
    return this.#bucket.rate;
  }

  /** Sets the rate. Infinity removes the limit. */
  setRate(bytesPerSecond: number): void {
    if (bytesPerSecond === this.#bucket.rate) return;
    this.#bucket.refill(this.#ports.clock.monotonicMs());
    this.#bucket.rate = bytesPerSecond;
    this.#bucket.capacity = (bytesPerSecond * BURST_MS) / MS_PER_SECOND;
    if (this.#waiters.length > 0) this.#wakeWaiters();
  }

  /** Acquires tokens for `bytes`. Returns a promise only if the caller must wait. */
  take(bytes: number): MaybePromise<void> {
    if (this.#released) return undefined;
    if (this.#waiters.length === 0 && this.#bucket.waitMs(0, this.#ports.clock.monotonicMs()) === 0) {
      this.#bucket.tokens -= bytes;
      return undefined;
    }
    return new Promise<void>((resolve) => {
      this.#waiters.push({ bytes, resolve });
      this.#wakeWaiters();
    });
  }

  /** Wakes all waiters and disables the limit permanently. */
  release(): void {
    this.#released = true;
    this.#timer?.cancel();
    this.#timer = undefined;
    for (const waiter of this.#waiters.splice(0)) waiter.resolve();
  }

  #wakeWaiters(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    const nowMs = this.#ports.clock.monotonicMs();
    for (let waiter = this.#waiters[0]; waiter !== undefined; waiter = this.#waiters[0]) {
      const waitMs = Math.ceil(this.#bucket.waitMs(0, nowMs));
      if (waitMs > 0) {
        this.#timer = this.#ports.timers.after(waitMs, () => this.#wakeWaiters());
        return;
      }
      this.#waiters.shift();
      this.#bucket.tokens -= waiter.bytes;
      waiter.resolve();
    }
  }
}

/**
 * Returns the compaction rate for an urgency from 0 (no backlog) to 1 (writes stop). The rate starts low to
 * leave disk and CPU to foreground work, and rises to keep the backlog bounded. From 0.5 on it is unlimited.
 */
export function compactionRate(urgency: number, idleBytesPerSecond: number): number {
  if (urgency >= UNLIMITED_URGENCY) return Number.POSITIVE_INFINITY;
  return idleBytesPerSecond * (1 + ((MAX_SPEEDUP - 1) * urgency) / UNLIMITED_URGENCY);
}
