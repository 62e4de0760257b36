/**
 * Makes large requests wait in their sockets while the node has enough of them to work on.
 *
 * A request claims its declared size until it is answered, so half-read requests cannot block each other.
 * The queue only delays. The bytes that do arrive are limited by request_budget.ts.
 *
 * Invariants:
 * - Requests are admitted in order of arrival. One of any size is admitted if nothing is claimed.
 * - While others wait, a request that arrives slowly or runs long loses its claim, and continues without one.
 * - While a request is slow to arrive, much smaller ones may overtake the queue, without a claim.
 */
import { ByteSemaphore, type Claim } from '../foundation/byte_semaphore.ts';
import type { TimerHandle, Timers } from '../foundation/ports.ts';

const CHECK_MS = 250;
/** A claim lasts at most this many checks. */
const CLAIM_CHECKS = 16;
const STALL_CHECKS = 8;
/** A request overtakes only if it is this many times smaller than a slow one. */
const OVERTAKING_RATIO = 4;
/** 2 MiB a second, for all requests together: on a full link, more of them would only be slower. */
const SLOW_BYTES_PER_CHECK = 512 * 1024;
/** What a request of unknown size claims until it is complete: a value of the greatest default size. */
const UNDECLARED_BYTES = 8 * 1024 * 1024;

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
  /** Reports how much of the request has arrived in all, and its size if that was estimated. */
  received(bytes: number, sizeBytes?: number): void;
  /** Ends the claim or the wait. May be called again. */
  release(): void;
}

interface QueuedUpload extends Upload, Claim {
  isWaiting: boolean;
  receivedBytes: number;
  readonly events: UploadEvents;
  /** The checks since its admission. */
  checks: number;
}

export class UploadQueue {
  readonly #claims: ByteSemaphore;
  readonly #limitBytes: number;
  readonly #timers: Timers;
  /** Those that wait or have a claim, in order of arrival. */
  readonly #uploads = new Set<QueuedUpload>();
  #bytesSinceCheck = 0;
  #checksSinceAnswer = 0;
  /** Runs while requests wait. */
  #timer: TimerHandle | undefined;

  constructor(limitBytes: number, timers: Timers) {
    this.#claims = new ByteSemaphore(limitBytes);
    this.#limitBytes = limitBytes;
    this.#timers = timers;
  }

  get waitingCount(): number {
    return this.#claims.waitingCount;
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
      received: (bytes, newSizeBytes = upload.sizeBytes) => {
        if (!upload.isWaiting) this.#bytesSinceCheck += bytes - upload.receivedBytes;
        upload.receivedBytes = bytes;
        if (newSizeBytes !== upload.sizeBytes) this.#claims.resize(upload, newSizeBytes);
      },
      granted: () => {
        upload.isWaiting = false;
        // Not within this call, which may come from the same connection.
        this.#timers.soon(events.admitted);
        this.#stopChecksIfIdle();
      },
      release: () => {
        if (!upload.isWaiting) this.#checksSinceAnswer = 0;
        upload.isWaiting = false;
        this.#remove(upload);
      },
    };
    this.#uploads.add(upload);
    upload.isWaiting = !this.#claims.acquire(upload);
    if (upload.isWaiting) this.#timer ??= this.#timers.every(CHECK_MS, () => this.#check());
    return upload;
  }

  #remove(upload: QueuedUpload): void {
    this.#uploads.delete(upload);
    this.#claims.release(upload);
    this.#stopChecksIfIdle();
  }

  #stopChecksIfIdle(): void {
    if (this.waitingCount > 0) return;
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #check(): void {
    this.#checksSinceAnswer++;
    const isSlow = this.#bytesSinceCheck < SLOW_BYTES_PER_CHECK;
    this.#bytesSinceCheck = 0;
    for (const upload of [...this.#uploads].filter(({ isWaiting }) => !isWaiting)) {
      const allowedChecks = isSlow && upload.receivedBytes < upload.sizeBytes ? 1 : CLAIM_CHECKS;
      if (++upload.checks > allowedChecks) this.#remove(upload);
    }
    this.#overtakeSlowUploads();
    const waiting = [...this.#uploads].filter(({ isWaiting }) => isWaiting);
    for (const { events } of waiting) events.waiting?.();
    // One at a time, so that a short stall does not let the whole queue in.
    if (this.isStalled) waiting.find(({ events }) => events.stalled)?.events.stalled?.();
  }

  /** Lends out the memory that is claimed but not filled yet, or a put would wait for every slow upload. */
  #overtakeSlowUploads(): void {
    let [unusedBytes, slowBytes] = [this.#limitBytes, 0];
    for (const { isWaiting, checks, receivedBytes, sizeBytes } of this.#uploads) {
      if (isWaiting) continue;
      const isSlow = checks > 1 && receivedBytes < sizeBytes;
      unusedBytes -= isSlow ? receivedBytes : sizeBytes;
      if (isSlow) slowBytes = Math.max(slowBytes, sizeBytes);
    }
    for (const upload of this.#uploads) {
      if (!upload.isWaiting || upload.sizeBytes > Math.min(unusedBytes, slowBytes / OVERTAKING_RATIO))
        continue;
      unusedBytes -= upload.sizeBytes;
      this.#remove(upload);
      upload.granted();
    }
  }
}

/** A request that can be paused on its own: an HTTP/1.1 body or an HTTP/2 stream. */
export interface UploadSource {
  pause(): void;
  /** May be called when the request is not paused, or has ended. */
  resume(): void;
  /** The wait must not count as the client's slowness. */
  extendTimeout(ms: number): void;
}

/** Pauses a large request until its turn. */
export class UploadTurn {
  readonly #source: UploadSource;
  #upload: Upload | undefined;

  constructor(queue: UploadQueue | undefined, source: UploadSource, sizeBytes = UNDECLARED_BYTES) {
    this.#source = source;
    this.#upload = queue?.add(sizeBytes, {
      admitted: () => source.resume(),
      waiting: () => source.extendTimeout(CHECK_MS),
    });
    if (this.#upload?.isWaiting) source.pause();
  }

  /** Reports how much has arrived in all. */
  received(bytes: number, isComplete: boolean): void {
    // The bytes that were in transit at the pause may complete a request.
    if (isComplete && this.#upload?.isWaiting) this.release();
    this.#upload?.received(bytes, isComplete ? bytes : undefined);
  }

  /** Also resumes the source, because the rest of an answered request is read and dropped. */
  release(): void {
    this.#upload?.release();
    this.#upload = undefined;
    this.#source.resume();
  }
}
