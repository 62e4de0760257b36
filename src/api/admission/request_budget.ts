/**
 * Limits the memory of the requests that are being read or are running, for all listeners together.
 *
 * A _small_ request, of up to `SMALL_REQUEST_BYTES`, is read without a login. It is cheap to parse, and if
 * the service then denies it, the audit log can name its keys. A _large_ one needs a login, and reserves its
 * whole size before more of it is read, so that half-read requests cannot block each other.
 *
 * One part of the budget is for the large requests _in progress_, and has a queue. If that part is 16 MiB,
 * two puts of 8 MB are read while a third waits in its socket. The rest of the budget holds small requests,
 * and the large ones that bypass the queue or have left it.
 *
 * Invariants:
 * - A small request that arrives whole needs no reservation, so uploads cannot keep it out.
 * - A caller without a login holds only memory for small requests.
 * - Large requests start in order of arrival. One of any size starts if no other is in progress.
 * - A request that arrives slowly or runs long _shrinks_: it keeps only the memory for the bytes that have
 *   arrived, and frees its place for the next one. If its remaining bytes then find no room, it waits again.
 * - While a request arrives slowly, much smaller ones may overtake the queue.
 */

import { KvError } from '../../foundation/errors.ts';
import { ByteSemaphore, type Claim } from '../../foundation/pacing/byte_semaphore.ts';
import type { TimerHandle, Timers } from '../../foundation/ports.ts';
import type { CallOptions, Service } from '../../service/service.ts';
import { SMALL_REQUEST_BYTES } from '../../wire/client/client_frames.ts';

const MIB = 1024 * 1024;
/** Small requests get this much even if large ones hold the whole budget. */
const ASSURED_SMALL_BYTES = 4 * MIB;
/** What a request of unknown size reserves until it is complete: a value of the greatest default size. */
const UNDECLARED_BYTES = 8 * MIB;
/** 128 kbit/s. A slower upload would hold its memory for too long. */
const SLOWEST_BYTES_PER_MS = 16;

/**
 * Shrunk requests may fill this share of the memory outside the part for requests in progress. The rest is
 * for the first bytes of the requests that join the queue.
 */
const SLOW_SHARE = 3 / 4;

/** The period of `RequestBudget.#check`. The constants below count in such checks. */
const CHECK_MS = 250;
/** A request in progress shrinks after this many checks, so that it cannot hold up the queue for longer. */
const CLAIM_CHECKS = 16;
/** The queue is _stuck_ if requests have waited for this many checks, and no large one has ended. */
const STUCK_CHECKS = 8;
/** A request overtakes only if it is this many times smaller than a slow one. */
const OVERTAKING_RATIO = 4;
/**
 * Uploads count as slow if together they deliver less than this, which is 2 MiB a second. Above it the link
 * may be full, and starting more uploads would only slow each one down.
 */
const SLOW_BYTES_PER_CHECK = 512 * 1024;

/** Returns how far the bytes that have arrived extend an upload's timeout. */
export const earnedMs = (receivedBytes: number): number => receivedBytes / SLOWEST_BYTES_PER_MS;

/** Whether the caller has logged in or need not. */
export const isSignedIn = ({ auth }: Service, { identity }: CallOptions): boolean =>
  identity !== undefined || !auth.isEnforced();

/**
 * Returns undefined if the caller has logged in or need not. Otherwise returns the outcome of
 * `AuthService.admit`.
 */
export function requireLogin(service: Service, options: CallOptions): Promise<void> | undefined {
  if (isSignedIn(service, options)) return undefined;
  // Middleware may reject the call at once.
  return (async () => service.auth.admit(options))();
}

export const tooManyUploads = (): KvError =>
  new KvError(
    'OVERLOADED',
    'memory limit for incoming requests reached on this node (node.maxPendingBytes); retry later',
  );

/** What delivers a request that can wait: a connection, an HTTP/1.1 body or an HTTP/2 stream. */
export interface RequestSource {
  pause(): void;
  /** Called in a later turn than `pause`, also if the request has ended meanwhile. */
  resume(): void;
  /** Called repeatedly during the wait, which must not count as the client's slowness. */
  extendTimeout(ms: number): void;
  /**
   * What else is blocked while the source is paused. With `calls`, a request waits only while the queue is
   * not stuck. With `renewals` of leases it never waits, because the leases could expire.
   */
  readonly holdsUp?: 'calls' | 'renewals';
  /** True if the caller is known to have a login, or to need none. */
  readonly isSignedIn?: boolean;
  /**
   * True if each request is complete when it is reported. It still waits in the queue, because parsing needs
   * a multiple of its size.
   */
  readonly isWhole?: boolean;
  /** The bytes that the source may still buffer after `pause`. */
  readonly pausedBytes?: number | undefined;
}

interface RequestLimits {
  readonly limitBytes: number;
  /** The part for large requests in progress, beyond which they wait. Without it there is no queue. */
  readonly inProgressBytes?: number;
  /** The part that small requests may take. */
  readonly smallBytes?: number;
}

/** The two counters of the memory outside the part for requests in progress. */
type Pool = 'small' | 'large';
/**
 * What memory is requested for. `slow` is for a shrunk request. `inTransit` is for bytes that arrive after a
 * pause: they always fit, because they are few and a refusal would waste the whole upload.
 */
type Use = Pool | 'slow' | 'inTransit';

export class RequestBudget {
  /** @internal */
  readonly timers: Timers;
  /** @internal The requests in progress, and the queue for them. */
  readonly claims: ByteSemaphore;
  /** @internal The bytes that admitted large requests have received since the last check. */
  arrivedBytes = 0;
  /** @internal The checks with a waiting request since a large request last ended. */
  checksSinceAnswer = 0;
  readonly #limits: Required<RequestLimits>;
  readonly #pools: Record<Pool, number> = { small: 0, large: 0 };
  /** The large requests that wait or have reserved their whole size, in order of arrival. */
  readonly #uploads = new Set<Reservation>();
  #timer: TimerHandle | undefined;

  constructor({ limitBytes, inProgressBytes = 0, smallBytes = limitBytes }: RequestLimits, timers: Timers) {
    this.#limits = { limitBytes, inProgressBytes, smallBytes };
    this.timers = timers;
    this.claims = new ByteSemaphore(inProgressBytes);
  }

  get heldBytes(): number {
    return this.#pools.small + this.#pools.large + this.claims.heldBytes;
  }

  get waitingCount(): number {
    return this.claims.waitingCount;
  }

  /** Begins a request. Without a `source` it cannot be paused, so it is refused instead of waiting. */
  begin(source?: RequestSource): Reservation {
    return new Reservation(this, source);
  }

  /** @internal */
  get hasQueue(): boolean {
    return this.#limits.inProgressBytes > 0;
  }

  /** @internal */
  mayWait(source: RequestSource | undefined): source is RequestSource {
    if (source === undefined || !this.hasQueue) return false;
    return source.holdsUp === undefined || (source.holdsUp === 'calls' && !this.#isStuck);
  }

  /** True if no admitted request has ended for two seconds of waiting, as without a quorum. */
  get #isStuck(): boolean {
    return this.checksSinceAnswer >= STUCK_CHECKS;
  }

  /** @internal Whether `moreBytes` fit beside the part for requests in progress. */
  hasRoom(use: Use, moreBytes: number): boolean {
    const { limitBytes, inProgressBytes, smallBytes } = this.#limits;
    const { small, large } = this.#pools;
    const share = use === 'slow' && this.hasQueue ? SLOW_SHARE : 1;
    const fits = small + large + moreBytes <= share * (limitBytes - inProgressBytes);
    if (use !== 'small') return fits || use === 'inTransit';
    return small + moreBytes <= (fits ? smallBytes : Math.min(smallBytes, ASSURED_SMALL_BYTES));
  }

  /** @internal */
  add(pool: Pool, bytes: number): void {
    this.#pools[pool] += bytes;
  }

  /** @internal */
  watch(upload: Reservation): void {
    this.#uploads.add(upload);
    this.#timer ??= this.timers.every(CHECK_MS, () => this.#check());
  }

  /** @internal */
  unwatch(upload: Reservation): void {
    if (!this.#uploads.delete(upload) || this.#uploads.size > 0) return;
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  /** Shrinks the slow and long requests, and lets requests out of a queue that does not advance. */
  #check(): void {
    if (this.waitingCount > 0) this.checksSinceAnswer++;
    const isSlow = this.arrivedBytes < SLOW_BYTES_PER_CHECK;
    const hasArrivals = this.arrivedBytes > 0;
    this.arrivedBytes = 0;
    for (const upload of [...this.#uploads].filter(({ isWaiting }) => !isWaiting))
      if (++upload.checks > (isSlow && upload.isArriving ? 1 : CLAIM_CHECKS)) upload.shrink();
    this.#overtakeSlowUploads();
    const waiting = [...this.#uploads].filter(({ isWaiting }) => isWaiting);
    for (const upload of waiting) {
      if (upload.source?.holdsUp === 'renewals') upload.stopWaiting();
      else upload.source?.extendTimeout(CHECK_MS);
    }
    if (!this.#isStuck) return;
    // An upload may stop sending, and lack the room to shrink. It would then block the queue for minutes.
    const isBlocked =
      !hasArrivals && [...this.#uploads].some((one) => !one.isWaiting && one.isArriving && one.checks > 1);
    // Release one request for each check, so that a short stall does not let the whole queue in.
    waiting.find(({ source }) => isBlocked || source?.holdsUp !== undefined)?.stopWaiting();
  }

  /**
   * Lets much smaller requests use the memory that slow uploads have reserved but not filled. Otherwise a put
   * would wait for every slow upload before it.
   */
  #overtakeSlowUploads(): void {
    let [unusedBytes, slowBytes] = [this.#limits.inProgressBytes, 0];
    for (const { isWaiting, isArriving, checks, receivedBytes, sizeBytes } of this.#uploads) {
      if (isWaiting) continue;
      const isSlow = checks > 1 && isArriving;
      unusedBytes -= isSlow ? receivedBytes : sizeBytes;
      if (isSlow) slowBytes = Math.max(slowBytes, sizeBytes);
    }
    for (const upload of this.#uploads) {
      const { isWaiting, sizeBytes } = upload;
      if (!isWaiting || sizeBytes > Math.min(unusedBytes, slowBytes / OVERTAKING_RATIO)) continue;
      if (!this.hasRoom('large', sizeBytes)) return;
      unusedBytes -= sizeBytes;
      upload.stopWaiting();
    }
  }
}

/**
 * How a request is counted:
 * - `small`: with its bytes so far. A new or released reservation has this state too.
 * - `waiting`: in the queue, with the bytes that have arrived or are buffered.
 * - `inProgress`: with its whole size, in the budget's `claims`.
 * - `reserved`: with its whole size, outside the part for requests in progress.
 * - `shrunk`: with the bytes that have arrived.
 * - `refused`: it has left the queue without finding room, and its next `update` fails.
 */
type State = 'small' | 'waiting' | 'inProgress' | 'reserved' | 'shrunk' | 'refused';

/** One request's share of the budget, from its first bytes until its response. */
export class Reservation implements Claim {
  readonly source: RequestSource | undefined;
  /** The size that the request declares, or an estimate. */
  sizeBytes = 0;
  receivedBytes = 0;
  /** @internal The checks since its admission. */
  checks = 0;
  readonly #budget: RequestBudget;
  #state: State = 'small';
  #pool: Pool = 'small';
  #pooledBytes = 0;

  constructor(budget: RequestBudget, source: RequestSource | undefined) {
    this.#budget = budget;
    this.source = source;
  }

  /** While true, the source is paused. */
  get isWaiting(): boolean {
    return this.#state === 'waiting';
  }

  get isArriving(): boolean {
    return this.receivedBytes < this.sizeBytes;
  }

  /**
   * Reports how much of the request has arrived, and pauses the source if the rest has to wait. Returns false
   * if the request does not fit, and must be refused and released.
   * @param sizeBytes The whole size, if it is known. It equals `receivedBytes` for a complete request.
   */
  update(receivedBytes: number, sizeBytes = Math.max(UNDECLARED_BYTES, receivedBytes + 1)): boolean {
    const state = this.#state;
    const budget = this.#budget;
    if (state === 'small' && receivedBytes <= SMALL_REQUEST_BYTES)
      return (
        this.#hold('small', receivedBytes) ||
        (this.source?.isSignedIn === true && this.#hold('large', receivedBytes))
      );
    if (state === 'refused') return false;
    if (state !== 'waiting') budget.arrivedBytes += receivedBytes - this.receivedBytes;
    this.receivedBytes = receivedBytes;
    if (sizeBytes !== this.sizeBytes) budget.claims.resize(this, sizeBytes);
    if (this.#state === 'inProgress') return true;
    if (state === 'reserved') return this.#hold('large', sizeBytes);
    if (state === 'waiting') {
      // The bytes that were in transit at the pause may complete a request.
      if (this.isArriving) return this.#hold('inTransit', this.#waitingBytes);
      this.#hold('inTransit', receivedBytes);
      this.stopWaiting();
      return true;
    }
    return (state === 'shrunk' && this.#hold('slow', receivedBytes)) || this.#start();
  }

  /** Frees the request's memory. A second call does nothing, and the object can serve another request. */
  release(): void {
    const state = this.#state;
    this.#hold('small', 0);
    if (state === 'small') return;
    if (state !== 'waiting') this.#budget.checksSinceAnswer = 0;
    this.#become('small');
    this.receivedBytes = 0;
    this.#budget.unwatch(this);
    this.#budget.claims.release(this);
  }

  /** Reserves the whole size outside the queue. If that does not fit, the next `update` fails. */
  stopWaiting(): void {
    if (!this.isWaiting) return;
    this.#become(this.#hold('large', this.sizeBytes) ? 'reserved' : 'refused');
    this.#budget.claims.release(this);
  }

  /** @internal */
  granted(): void {
    this.#hold('large', 0);
    this.#become('inProgress');
  }

  /** @internal Keeps only what has arrived, if that fits beside the requests in progress. */
  shrink(): void {
    if (!this.#hold('slow', this.receivedBytes)) return;
    if (this.#state !== 'refused') this.#become('shrunk');
    this.#budget.unwatch(this);
    this.#budget.claims.release(this);
  }

  get #waitingBytes(): number {
    return Math.min(this.sizeBytes, this.receivedBytes + (this.source?.pausedBytes ?? 0));
  }

  #start(): boolean {
    const { source } = this;
    const budget = this.#budget;
    const waits = (this.isArriving || source?.isWhole === true) && budget.mayWait(source);
    const use = this.#state === 'shrunk' && (waits || !this.isArriving) ? 'inTransit' : 'large';
    if (!waits && this.#hold(use, this.sizeBytes)) this.#become('reserved');
    else if (budget.hasQueue && budget.claims.acquire(this)) this.granted();
    else if (waits && this.#hold(use, this.#waitingBytes)) {
      this.#become('waiting');
      source.pause();
    } else {
      budget.claims.release(this);
      return false;
    }
    budget.watch(this);
    return true;
  }

  #become(state: State): void {
    // Resume the source later, because it may itself be the caller, in the middle of handling a chunk.
    if (this.isWaiting) this.#budget.timers.soon(() => this.isWaiting || this.source?.resume());
    this.#state = state;
    this.checks = 0;
  }

  /** Returns false and changes nothing if the new size does not fit. */
  #hold(use: Use, bytes: number): boolean {
    const budget = this.#budget;
    const pool = use === 'small' ? 'small' : 'large';
    if (pool === this.#pool && bytes === this.#pooledBytes) return true;
    const fits = pool === this.#pool && bytes < this.#pooledBytes;
    budget.add(this.#pool, -this.#pooledBytes);
    if (fits || bytes === 0 || budget.hasRoom(use, bytes)) [this.#pool, this.#pooledBytes] = [pool, bytes];
    budget.add(this.#pool, this.#pooledBytes);
    return pool === this.#pool && bytes === this.#pooledBytes;
  }
}
