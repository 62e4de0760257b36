/**
 * Keeps one lease alive.
 *
 * Invariants:
 * - The holder is notified of a loss before the store can expire the lease, regardless of network failures.
 *   The TTL is measured on the local monotonic clock from before the renewal was sent, minus a margin for
 *   clock drift.
 * - An unanswered renewal is retried while time remains.
 * - Nothing runs after the keeper is closed or the lease is lost.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import type { LeaseKeepAliveResponse } from '../../wire/messages/messages.ts';
import { MAX_TIMER_MS } from '../recipes/retry_backoff.ts';
import type { ChannelOptions } from '../types/channel.ts';
import type { KeptLease } from '../types/lease_types.ts';

/** Renewing three times per TTL tolerates two lost renewals. */
const RENEWALS_PER_TTL = 3;
/**
 * The fraction of the TTL that is safe to rely on. The store's clock slews by at most 1% towards the leader's
 * wall clock, and the other 1% covers drift between machines.
 */
const SAFE_TTL_FRACTION = 0.98;
const MIN_PAUSE_MS = 20;
const MAX_PAUSE_MS = 1_000;
const RETRIES_PER_TTL = 20;

export interface LeaseKeeperOptions {
  readonly renew: (options: ChannelOptions) => Promise<LeaseKeepAliveResponse>;
  readonly ports: Ports;
  /** Aborts when the store is closed. */
  readonly closed: AbortSignal;
  readonly id: bigint;
  readonly ttlMs: number;
  /** The monotonic send time of the request that last granted or renewed the lease. */
  readonly sentAtMs: number;
}

export class LeaseKeeper implements KeptLease {
  readonly id: bigint;
  readonly ttlMs: number;
  readonly #options: LeaseKeeperOptions;
  readonly #controller = new AbortController();
  readonly #storeClosed = (): void => this.#markLost(new KvError('CLOSED', 'the store was closed'));
  /** A derived signal, because many listeners on the store's signal would trigger Node's leak warning. */
  readonly #closed: AbortSignal;
  #stopped = false;
  #expiresMs = 0;
  #expiryTimer: TimerHandle | undefined;
  #renewTimer: TimerHandle | undefined;
  #lastError: unknown;

  constructor(options: LeaseKeeperOptions) {
    this.#options = options;
    this.id = options.id;
    this.ttlMs = options.ttlMs;
    this.#closed = AbortSignal.any([options.closed]);
    this.#closed.addEventListener('abort', this.#storeClosed, { once: true });
    if (this.#closed.aborted) this.#storeClosed();
    else this.#onRenewed(options.sentAtMs);
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  close(): void {
    this.#stopped = true;
    this.#renewTimer?.cancel();
    this.#expiryTimer?.cancel();
    this.#closed.removeEventListener('abort', this.#storeClosed);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #onRenewed(sentAtMs: number): void {
    const { clock } = this.#options.ports;
    this.#expiresMs = sentAtMs + this.ttlMs * SAFE_TTL_FRACTION;
    this.#expiryTimer?.cancel();
    this.#scheduleExpiry();
    if (!this.#stopped) this.#renewIn(sentAtMs + this.ttlMs / RENEWALS_PER_TTL - clock.monotonicMs());
  }

  #scheduleExpiry(): void {
    const { clock, timers } = this.#options.ports;
    const leftMs = this.#expiresMs - clock.monotonicMs();
    if (leftMs <= 0) this.#markLost(this.#expiredError());
    else this.#expiryTimer = timers.after(Math.min(leftMs, MAX_TIMER_MS), () => this.#scheduleExpiry());
  }

  #renewIn(delayMs: number): void {
    const { timers } = this.#options.ports;
    this.#renewTimer = timers.after(Math.min(Math.max(0, delayMs), MAX_TIMER_MS), () => this.#renew());
  }

  #renew(): void {
    const { renew, ports } = this.#options;
    const sentAtMs = ports.clock.monotonicMs();
    const timeoutMs = Math.max(1, Math.min(this.ttlMs / RENEWALS_PER_TTL, this.#expiresMs - sentAtMs));
    renew({ timeoutMs }).then(
      ({ ttlMs }) => {
        if (this.#stopped) return;
        if (ttlMs === 0)
          this.#markLost(new KvError('LEASE_EXPIRED', `lease ${this.id} has expired or was revoked`));
        else this.#onRenewed(sentAtMs);
      },
      (error: unknown) => {
        if (this.#stopped) return;
        // Keep the error to report as the cause if the lease expires.
        this.#lastError = error;
        this.#renewIn(Math.min(MAX_PAUSE_MS, Math.max(MIN_PAUSE_MS, this.ttlMs / RETRIES_PER_TTL)));
      },
    );
  }

  #expiredError(): KvError {
    const message = `lease ${this.id} was not renewed in time and may have expired`;
    return new KvError('LEASE_EXPIRED', message, { cause: this.#lastError });
  }

  #markLost(error: KvError): void {
    if (this.#stopped) return;
    this.close();
    this.#controller.abort(error);
  }
}
