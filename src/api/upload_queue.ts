/**
 * Makes large requests wait in their sockets while the node has enough of them to work on.
 *
 * A request claims its declared size until it is answered, so half-read requests cannot block each other.
 * The queue only delays. The bytes that do arrive are limited by request_budget.ts.
 *
 * Invariants:
 * - Requests are admitted in order of arrival. One of any size is admitted if nothing is claimed.
 * - While others wait, a request that arrives slowly or runs long loses its claim, and continues without one.
 */
import type { TimerHandle, Timers } from '../foundation/ports.ts';

const CHECK_MS = 250;
/** A claim lasts at most this many checks. */
const CLAIM_CHECKS = 16;
const STALL_CHECKS = 8;
/** 2 MiB a second, for all requests together: on a full link, more of them would only be slower. */
const SLOW_BYTES_PER_CHECK = 512 * 1024;

export interface UploadEvents {
  /** The wait has ended. Never called within `add`. */
  admitted(): void;
  /** Called every `CHECK_MS` during the wait. */
  waiting?(): void;
  /** The queue is stalled. The owner must release the upload, and may read it without a claim. */
  stalled?(): void;
}

export interface Upload {
  /** While true, the owner must not read the request. */
  readonly isWaiting: boolean;
  /** Reports how much of the request has arrived in all. */
  received(bytes: number): void;
  /** Ends the claim or the wait. May be called again. */
  release(): void;
}

interface QueuedUpload extends Upload {
  isWaiting: boolean;
  readonly sizeBytes: number;
  receivedBytes: number;
  readonly events: UploadEvents;
  /** The checks since its admission. */
  checks: number;
}

export class UploadQueue {
  readonly #limitBytes: number;
  readonly #timers: Timers;
  readonly #waiting = new Set<QueuedUpload>();
  readonly #claims = new Set<QueuedUpload>();
  #claimedBytes = 0;
  #bytesSinceCheck = 0;
  #checksSinceAnswer = 0;
  /** Runs while requests wait. */
  #timer: TimerHandle | undefined;

  constructor(limitBytes: number, timers: Timers) {
    this.#limitBytes = limitBytes;
    this.#timers = timers;
  }

  get waitingCount(): number {
    return this.#waiting.size;
  }

  /** True if no admitted request has ended for two seconds of waiting, as without a quorum. */
  get isStalled(): boolean {
    return this.#checksSinceAnswer >= STALL_CHECKS;
  }

  add(sizeBytes: number, events: UploadEvents): Upload {
    const upload: QueuedUpload = {
      sizeBytes,
      events,
      isWaiting: true,
      receivedBytes: 0,
      checks: 0,
      received: (bytes) => {
        if (!upload.isWaiting) this.#bytesSinceCheck += bytes - upload.receivedBytes;
        upload.receivedBytes = bytes;
      },
      release: () => this.#release(upload),
    };
    if (this.#waiting.size > 0 || !this.#tryClaim(upload)) {
      this.#waiting.add(upload);
      this.#timer ??= this.#timers.every(CHECK_MS, () => this.#check());
    }
    return upload;
  }

  #tryClaim(upload: QueuedUpload): boolean {
    if (this.#claimedBytes > 0 && this.#claimedBytes + upload.sizeBytes > this.#limitBytes) return false;
    this.#claimedBytes += upload.sizeBytes;
    this.#claims.add(upload);
    upload.isWaiting = false;
    return true;
  }

  #endClaim(upload: QueuedUpload): void {
    if (this.#claims.delete(upload)) this.#claimedBytes -= upload.sizeBytes;
  }

  #release(upload: QueuedUpload): void {
    if (!this.#waiting.delete(upload)) this.#checksSinceAnswer = 0;
    upload.isWaiting = false;
    this.#endClaim(upload);
    this.#admit();
  }

  #admit(): void {
    for (const upload of this.#waiting) {
      if (!this.#tryClaim(upload)) return;
      this.#waiting.delete(upload);
      // Not within this call, which may come from the same connection.
      this.#timers.soon(upload.events.admitted);
    }
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #check(): void {
    this.#checksSinceAnswer++;
    const isSlow = this.#bytesSinceCheck < SLOW_BYTES_PER_CHECK;
    this.#bytesSinceCheck = 0;
    for (const upload of this.#claims) {
      const allowedChecks = isSlow && upload.receivedBytes < upload.sizeBytes ? 1 : CLAIM_CHECKS;
      if (++upload.checks > allowedChecks) this.#endClaim(upload);
    }
    this.#admit();
    for (const { events } of this.#waiting) events.waiting?.();
    // One at a time, so that a short stall does not let the whole queue in.
    if (this.isStalled) [...this.#waiting].find(({ events }) => events.stalled)?.events.stalled?.();
  }
}
