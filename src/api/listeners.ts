/**
 * What the listeners with connections have in common: their options, the limits that they share, and how
 * their connections are admitted and checked.
 */
import type { Ports, TimerHandle } from '../foundation/ports.ts';
import type { Limits, ListenerConfig } from '../foundation/settings/config.ts';
import type { ByteStream, Listen } from '../foundation/streams/byte_stream.ts';
import type { Service } from '../service/service.ts';
import { ConnectionCounts, type LogRejection, RejectionLog } from './connection_limits.ts';
import { RequestBudget } from './request_budget.ts';
import { ResponseBudget } from './response_budget.ts';

const HANDSHAKE_TIMEOUT_MS = 5_000;
const CLOSE_TIMEOUT_MS = 5_000;
const MAX_SWEEP_MS = 1_000;

export interface ApiOptions {
  readonly service: Service;
  readonly config: ListenerConfig;
  readonly limits: Limits;
  readonly ports: Ports;
  /** Default: listen on TCP. */
  readonly listen?: Listen | undefined;
  readonly log?: LogRejection | undefined;
  /** Listeners share these four limits. Default: separate ones for this listener. */
  readonly addresses?: ConnectionCounts | undefined;
  readonly bounds?: RejectionLog | undefined;
  readonly answers?: ResponseBudget | undefined;
  readonly requests?: RequestBudget | undefined;
  /** A connection that has not begun its protocol within this time is closed. */
  readonly handshakeTimeoutMs?: number | undefined;
  /** How long `close` lets running requests finish. */
  readonly closeTimeoutMs?: number | undefined;
}

export class ApiLimits {
  readonly bounds: RejectionLog;
  readonly answers: ResponseBudget;
  readonly requests: RequestBudget;
  readonly handshakeTimeoutMs: number;
  readonly closeTimeoutMs: number;
  readonly #options: ApiOptions;
  readonly #addresses: ConnectionCounts;

  constructor(options: ApiOptions, maxRequestBytes: number) {
    const { config, ports, log } = options;
    this.#options = options;
    this.#addresses = options.addresses ?? new ConnectionCounts(config.maxConnectionsPerAddress);
    this.bounds = options.bounds ?? new RejectionLog(ports, log);
    this.answers = options.answers ?? new ResponseBudget({ ports, log, limitBytes: config.maxQueuedBytes });
    this.requests = options.requests ?? new RequestBudget(8 * maxRequestBytes);
    this.handshakeTimeoutMs = options.handshakeTimeoutMs ?? HANDSHAKE_TIMEOUT_MS;
    this.closeTimeoutMs = options.closeTimeoutMs ?? CLOSE_TIMEOUT_MS;
  }

  /** Counts a new connection beside `open` others. If it exceeds a limit, logs and returns the reason. */
  admit(stream: ByteStream, open: number): string | undefined {
    const { maxConnections } = this.#options.config;
    const isFull = open >= maxConnections;
    if (!isFull && this.#addresses.tryAcquire(stream) !== undefined) return undefined;
    const reason = isFull
      ? `too many connections: the limit is ${maxConnections}`
      : this.#addresses.limitMessage;
    this.bounds.record(isFull ? 'connections' : 'connections_per_address', reason, stream.remoteAddress);
    return reason;
  }

  /** Starts the one timer that checks all of a listener's connections, at least once a second. */
  sweep(check: () => void): TimerHandle {
    const { config, ports } = this.#options;
    const sweepMs = Math.min(MAX_SWEEP_MS, config.idleTimeoutMs / 4, this.handshakeTimeoutMs / 2);
    return ports.timers.every(Math.max(1, sweepMs), check);
  }
}
