/**
 * Seals an idle log by syncing it and appending a watermark, so that recovery can detect later damage to its
 * tail.
 *
 * Invariant: at most one timer is active, and none while the log is sealed and idle.
 */
import type { TimerHandle, Timers } from '../../../foundation/ports.ts';

const IDLE_MS = 1000;

/** The part of the log writer that sealing depends on. */
export interface SealableLog {
  readonly endPosition: number;
  /** True if a new commit index has not been written yet. */
  readonly hasUnwrittenCommit: boolean;
  /** True while batches are queued or the log is being reset. */
  readonly isBusy: boolean;
  readonly failure: unknown;
  /** Resolves when everything written so far is durable. */
  durable(): Promise<void>;
  /** Appends a watermark record. Returns false if there is no space for it. Throws if the log fails. */
  writeWatermark(): boolean;
}

export class IdleSeal {
  readonly #log: SealableLog;
  readonly #timers: Timers;
  #timer: TimerHandle | undefined;
  /** The log's end position at the previous idle check. */
  #seenPosition = -1;
  #sealedPosition: number;

  /** REQUIRES: the log is durable up to its end. */
  constructor(log: SealableLog, timers: Timers) {
    this.#log = log;
    this.#timers = timers;
    this.#sealedPosition = log.endPosition;
  }

  /** Starts the idle timer. Call this after a write, or when one is pending. */
  arm(): void {
    if (this.#timer !== undefined || this.#log.failure !== undefined) return;
    this.#timer = this.#timers.after(IDLE_MS, this.#onTimer);
  }

  readonly #onTimer = (): void => {
    this.#timer = undefined;
    this.#checkIdle();
  };

  stop(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  /** Treats the log as sealed after a reset, which leaves it durable. */
  reset(): void {
    this.#sealedPosition = this.#log.endPosition;
  }

  #checkIdle(): void {
    const log = this.#log;
    const position = log.endPosition;
    if (log.failure !== undefined || (position === this.#sealedPosition && !log.hasUnwrittenCommit)) return;
    if (position !== this.#seenPosition || log.isBusy) {
      this.#seenPosition = position;
      this.arm();
      return;
    }
    // The log itself reports a failed sync.
    log.durable().then(() => this.#seal(position), ignore);
  }

  #seal(position: number): void {
    const log = this.#log;
    if (log.failure !== undefined || log.isBusy) return;
    if (log.endPosition !== position) {
      this.arm();
      return;
    }
    try {
      if (!log.writeWatermark()) return;
    } catch {
      // The log has already reported the error, and no caller waits for a watermark.
      return;
    }
    this.#sealedPosition = log.endPosition;
  }
}

function ignore(): void {}
