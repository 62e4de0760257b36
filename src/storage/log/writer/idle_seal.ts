/**
 * Seals a log to which nothing has been written for a while: makes it durable and says so in it, so that later damage to its end shows.
 *
 * Invariant: one timer at most; a log that is sealed and at rest has none.
 */
import type { TimerHandle, Timers } from '../../../ports.ts';

const IDLE_MS = 1000;

/** What the seal asks of the log's writer. */
export interface SealableLog {
  readonly endPosition: number;
  /** Something waits to be written: the commit index at least. */
  readonly owesCommit: boolean;
  /** Batches wait, or the log is being reset. */
  readonly isBusy: boolean;
  readonly failure: unknown;
  /** Resolves when everything written by now is durable. */
  durable(): Promise<void>;
  /** False when there is no room for it. @throws once the log has failed */
  writeWatermark(): boolean;
}

export class IdleSeal {
  readonly #log: SealableLog;
  readonly #timers: Timers;
  #timer: TimerHandle | undefined;
  /** The end as of the last look. */
  #seenPosition = -1;
  #sealedPosition: number;

  /** REQUIRES: the log is durable up to its end. */
  constructor(log: SealableLog, timers: Timers) {
    this.#log = log;
    this.#timers = timers;
    this.#sealedPosition = log.endPosition;
  }

  /** Something was written, or is to be. */
  arm(): void {
    if (this.#timer !== undefined || this.#log.failure !== undefined) return;
    this.#timer = this.#timers.after(IDLE_MS, () => {
      this.#timer = undefined;
      this.#look();
    });
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  /** The log was begun anew, and is durable. */
  reset(): void {
    this.#sealedPosition = this.#log.endPosition;
  }

  #look(): void {
    const log = this.#log;
    const position = log.endPosition;
    if (log.failure !== undefined || (position === this.#sealedPosition && !log.owesCommit)) return;
    if (position !== this.#seenPosition || log.isBusy) {
      this.#seenPosition = position;
      this.arm();
      return;
    }
    // A failed sync has been reported by the log itself.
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
      // Reported by the log already; nobody waits for a mark.
      return;
    }
    this.#sealedPosition = log.endPosition;
  }
}

function ignore(): void {}
