/**
 * Keeps one lease alive.
 *
 * Invariants:
 * - The holder is notified of a loss before the store can expire the lease, regardless of network failures.
 *   The TTL is measured on the local clocks from before the renewal was sent, minus a margin for clock drift.
 * - After a sleep of the machine, the holder is notified when it reads `signal`, or within `CHECK_MS`.
 * - An unanswered renewal is retried while time remains.
 * - Nothing runs after the keeper is closed or the lease is lost.
 */

import { KvError } from '../../foundation/errors.ts';
import { elapsedMs, type Moment, momentOf } from '../../foundation/pacing/moment.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { leaseText } from '../../foundation/record.ts';
import type { LeaseKeepAliveResponse } from '../../wire/messages/messages.ts';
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
/** Timers stand still while the machine sleeps, so none is set for longer than this. */
const CHECK_MS = 1_000;

export interface LeaseKeeperOptions {
  readonly renew: (options: ChannelOptions) => Promise<LeaseKeepAliveResponse>;
  readonly ports: Ports;
  /** Aborts when the store is closed. */
  readonly closed: AbortSignal;
  readonly id: bigint;
  readonly ttlMs: number;
  /** The send time of the request that last granted or renewed the lease. */
  readonly sentAt: Moment;
}

export class LeaseKeeper implements KeptLease {
  readonly id: bigint;
  readonly ttlMs: number;
  readonly #options: LeaseKeeperOptions;
  readonly #controller = new AbortController();
  /** A derived signal, because many listeners on the store's signal would trigger Node's leak warning. */
  readonly #closed: AbortSignal;
  readonly #stop = new AbortController();
  #stopped = false;
  #renewedAt: Moment;
  /** Whether a renewal is in flight or waits for its retry. */
  #isRenewing = false;
  #checkTimer: TimerHandle | undefined;
  #retryTimer: TimerHandle | undefined;
  #lastError: unknown;

  constructor(options: LeaseKeeperOptions) {
    this.#options = options;
    this.id = options.id;
    this.ttlMs = options.ttlMs;
    this.#renewedAt = options.sentAt;
    this.#closed = AbortSignal.any([options.closed]);
    const onClosed = (): void => this.#markLost(new KvError('CLOSED', 'the store was closed'));
    this.#closed.addEventListener('abort', onClosed, { signal: this.stopped });
    if (this.#closed.aborted) onClosed();
    else this.#check();
  }

  get signal(): AbortSignal {
    if (!this.#stopped && this.#leftMs() <= 0) this.#markLost(this.#expiredError());
    return this.#controller.signal;
  }

  /** Aborts when the keeper stops renewing, for any reason. */
  get stopped(): AbortSignal {
    return this.#stop.signal;
  }

  close(): void {
    this.#stopped = true;
    this.#stop.abort();
    this.#retryTimer?.cancel();
    this.#checkTimer?.cancel();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #onRenewed(sentAt: Moment): void {
    this.#renewedAt = sentAt;
    this.#isRenewing = false;
    this.#checkTimer?.cancel();
    this.#check();
  }

  #leftMs(): number {
    return this.ttlMs * SAFE_TTL_FRACTION - elapsedMs(this.#options.ports.clock, this.#renewedAt);
  }

  /** Reports the loss or starts a renewal, if either is due. */
  #check(): void {
    const { clock, timers } = this.#options.ports;
    const leftMs = this.#leftMs();
    if (leftMs <= 0) return this.#markLost(this.#expiredError());
    const renewInMs = this.ttlMs / RENEWALS_PER_TTL - elapsedMs(clock, this.#renewedAt);
    const delayMs = Math.min(renewInMs > 0 ? renewInMs : leftMs, CHECK_MS);
    this.#checkTimer = timers.after(delayMs, () => this.#check());
    if (renewInMs <= 0 && !this.#isRenewing) this.#renew();
  }

  #renew(): void {
    const { renew, ports } = this.#options;
    const sentAt = momentOf(ports.clock);
    this.#isRenewing = true;
    const timeoutMs = Math.max(1, Math.min(this.ttlMs / RENEWALS_PER_TTL, this.#leftMs()));
    renew({ timeoutMs }).then(
      ({ ttlMs }) => {
        if (this.#stopped) return;
        if (ttlMs === 0)
          this.#markLost(
            new KvError('LEASE_EXPIRED', `lease ${leaseText(this.id)} has expired or was revoked`),
          );
        else this.#onRenewed(sentAt);
      },
      (error: unknown) => {
        if (this.#stopped) return;
        // Keep the error to report as the cause if the lease expires.
        this.#lastError = error;
        const pauseMs = Math.min(MAX_PAUSE_MS, Math.max(MIN_PAUSE_MS, this.ttlMs / RETRIES_PER_TTL));
        this.#retryTimer = ports.timers.after(pauseMs, () => this.#renew());
      },
    );
  }

  #expiredError(): KvError {
    const message = `lease ${leaseText(this.id)} was not renewed in time and may have expired`;
    return new KvError('LEASE_EXPIRED', message, {
      cause: this.#lastError,
      details: { reason: 'notRenewed' },
    });
  }

  #markLost(error: KvError): void {
    if (this.#stopped) return;
    this.close();
    this.#controller.abort(error);
  }
}
