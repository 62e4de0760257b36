/**
 * Limits compaction throughput with a token bucket over bytes, using the injected clock and timers. Flushes
 * are not limited.
 *
 * Invariants:
 * - A caller may overdraw the bucket. Later callers wait in FIFO order until the debt is repaid.
 * - A rate increase applies immediately to waiting callers.
 * - After `release`, no caller ever waits.
 */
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

export class RateLimiter {
  readonly #ports: Pick<Ports, 'clock' | 'timers'>;
  #bytesPerSecond = Number.POSITIVE_INFINITY;
  /** Available bytes. Negative while the bucket is overdrawn. */
  #tokens = 0;
  #lastRefillMs: number;
  readonly #waiters: Waiter[] = [];
  #timer: TimerHandle | undefined;
  #released = false;

  constructor(ports: Pick<Ports, 'clock' | 'timers'>) {
    this.#ports = ports;
    this.#lastRefillMs = ports.clock.monotonicMs();
  }

  get bytesPerSecond(): number {
    return this.#bytesPerSecond;
  }

  /** Sets the rate. Infinity removes the limit. */
  setRate(bytesPerSecond: number): void {
    if (bytesPerSecond === this.#bytesPerSecond) return;
    this.#refill();
    this.#bytesPerSecond = bytesPerSecond;
    if (this.#waiters.length > 0) this.#wakeWaiters();
  }

  /** Acquires tokens for `bytes`. Returns a promise only if the caller must wait. */
  take(bytes: number): MaybePromise<void> {
    if (this.#released) return undefined;
    this.#refill();
    if (this.#waiters.length === 0 && this.#tokens >= 0) {
      this.#spend(bytes);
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

  #spend(bytes: number): void {
    if (this.#bytesPerSecond !== Number.POSITIVE_INFINITY) this.#tokens -= bytes;
  }

  /** Adds the tokens accrued since the last refill. */
  #refill(): void {
    const nowMs = this.#ports.clock.monotonicMs();
    const passedMs = nowMs - this.#lastRefillMs;
    this.#lastRefillMs = nowMs;
    if (this.#bytesPerSecond === Number.POSITIVE_INFINITY) {
      this.#tokens = 0;
      return;
    }
    const capacity = (this.#bytesPerSecond * BURST_MS) / MS_PER_SECOND;
    this.#tokens = Math.min(capacity, this.#tokens + (this.#bytesPerSecond * passedMs) / MS_PER_SECOND);
  }

  #wakeWaiters(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#refill();
    while (this.#tokens >= 0) {
      const waiter = this.#waiters.shift();
      if (waiter === undefined) return;
      this.#spend(waiter.bytes);
      waiter.resolve();
    }
    if (this.#waiters.length === 0) return;
    const waitMs = Math.max(1, Math.ceil((-this.#tokens * MS_PER_SECOND) / this.#bytesPerSecond));
    this.#timer = this.#ports.timers.after(waitMs, () => {
      this.#timer = undefined;
      this.#wakeWaiters();
    });
  }
}

/**
 * Returns the compaction rate for an urgency from 0 (no backlog) to 1 (writes stall). The rate starts low to
 * leave disk and CPU to foreground work, and rises to keep the backlog bounded. From 0.5 on it is unlimited.
 */
export function compactionRate(urgency: number, idleBytesPerSecond: number): number {
  if (urgency >= UNLIMITED_URGENCY) return Number.POSITIVE_INFINITY;
  return idleBytesPerSecond * (1 + ((MAX_SPEEDUP - 1) * urgency) / UNLIMITED_URGENCY);
}
