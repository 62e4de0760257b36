/**
 * Limits the total size of the tasks that run at once.
 *
 * Invariant: tasks start in order. One of any size starts if no other runs.
 */
import type { TimerHandle, Timers } from '../ports.ts';

export interface Claim {
  sizeBytes: number;
  /** Called when a claim that had to wait is granted. */
  granted(): void;
}

export class ByteSemaphore {
  readonly #limitBytes: number;
  readonly #waiting = new Set<Claim>();
  readonly #held = new Set<Claim>();
  #heldBytes = 0;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  get heldBytes(): number {
    return this.#heldBytes;
  }

  get waitingCount(): number {
    return this.#waiting.size;
  }

  async run<T>(sizeBytes: number, task: () => Promise<T>): Promise<T> {
    const claim: Claim = { sizeBytes, granted: () => undefined };
    if (!this.acquire(claim)) await new Promise<void>((resolve) => (claim.granted = resolve));
    try {
      return await task();
    } finally {
      this.release(claim);
    }
  }

  /** Returns false if the claim has to wait. */
  acquire(claim: Claim): boolean {
    if (this.#waiting.size === 0 && this.#tryHold(claim)) return true;
    this.#waiting.add(claim);
    return false;
  }

  /** Corrects an estimate. A granted claim stays granted, even beyond the limit. */
  resize(claim: Claim, sizeBytes: number): void {
    if (this.#held.has(claim)) this.#heldBytes += sizeBytes - claim.sizeBytes;
    claim.sizeBytes = sizeBytes;
    this.#grant();
  }

  /** Ends a claim or its wait. May be called again. */
  release(claim: Claim): void {
    if (this.#held.delete(claim)) this.#heldBytes -= claim.sizeBytes;
    this.#waiting.delete(claim);
    this.#grant();
  }

  #grant(): void {
    for (const claim of this.#waiting) {
      if (!this.#tryHold(claim)) return;
      this.#waiting.delete(claim);
      claim.granted();
    }
  }

  #tryHold(claim: Claim): boolean {
    if (this.#heldBytes > 0 && this.#heldBytes + claim.sizeBytes > this.#limitBytes) return false;
    this.#heldBytes += claim.sizeBytes;
    this.#held.add(claim);
    return true;
  }
}

/** A call stops waiting for memory or disk space this long before its deadline, to report the cause. */
export const REPLY_MS = 250;

/**
 * How long a call with `leftMs` to go may wait for memory, so that its refusal arrives before its timeout.
 */
export const longestWaitMs = (leftMs: number): number => Math.max(0, leftMs - Math.min(REPLY_MS, leftMs / 4));

/** Limits a claim's wait: it fails with `error` shortly before `leftMs` have passed. */
export interface WaitLimit {
  readonly timers: Timers;
  readonly leftMs: number;
  error(): Error;
}

/** A claim whose owner awaits it. */
export class AwaitedClaim implements Claim {
  sizeBytes: number;
  readonly #semaphore: ByteSemaphore;
  #resolve: (() => void) | undefined;
  #timer: TimerHandle | undefined;

  constructor(semaphore: ByteSemaphore, sizeBytes: number) {
    this.#semaphore = semaphore;
    this.sizeBytes = sizeBytes;
  }

  get isWaiting(): boolean {
    return this.#resolve !== undefined;
  }

  /**
   * Returns undefined if the claim is granted at once. Otherwise the promise resolves when it is granted or
   * released. Call `release` before acquiring it again.
   */
  acquire(limitOf?: () => WaitLimit): Promise<void> | undefined {
    if (this.#semaphore.acquire(this)) return undefined;
    return new Promise((resolve, reject) => {
      const limit = limitOf?.();
      this.#resolve = resolve;
      this.#timer = limit?.timers.after(longestWaitMs(limit.leftMs), () => {
        reject(limit.error());
        this.release();
      });
    });
  }

  granted(): void {
    this.#timer?.cancel();
    this.#resolve?.();
    this.#resolve = undefined;
  }

  release(): void {
    this.#semaphore.release(this);
    this.granted();
  }
}
