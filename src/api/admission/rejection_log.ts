/**
 * Counts and logs clients rejected by a limit, so that operators can explain why a legitimate client failed.
 * The first rejection is logged immediately, and later ones periodically with a count.
 *
 * Invariant: each limit logs at most one line per `LOG_INTERVAL_MS`.
 */
import type { Ports } from '../../foundation/ports.ts';

const LOG_INTERVAL_MS = 60_000;
/** How long `isRejecting` lasts. It exceeds a client's pause between two attempts to connect. */
const RECENT_MS = 5_000;

/** The client limits, named as in the metric labels. */
export type ClientLimit =
  | 'connections'
  | 'connections_per_address'
  /** The process's limit on open files. */
  | 'descriptors'
  /** The heap for connections, calls and watches. */
  | 'memory'
  /** A client on another machine, while authentication is disabled. */
  | 'protected'
  /** Connections that have not sent anything yet. */
  | 'silent_connections'
  /** The stream and frame limits of an HTTP/2 connection. */
  | 'streams'
  /** A failed handshake, or a plaintext connection where TLS is required. */
  | 'tls';

export type LogRejection = (message: string, details?: Readonly<Record<string, unknown>>) => void;

export class RejectionLog {
  readonly #ports: Ports;
  readonly #log: LogRejection | undefined;
  readonly #lastLogged = new Map<string, { sinceMs: number; untold: number }>();
  #rejectedAtMs = Number.NEGATIVE_INFINITY;
  /** Total rejections since startup, by limit. */
  readonly counts: Record<ClientLimit, number> = {
    connections: 0,
    connections_per_address: 0,
    descriptors: 0,
    memory: 0,
    protected: 0,
    silent_connections: 0,
    streams: 0,
    tls: 0,
  };

  constructor(ports: Ports, log: LogRejection | undefined) {
    this.#ports = ports;
    this.#log = log;
  }

  /** True if a client was rejected within the last `RECENT_MS`, so it may still be trying to connect. */
  get isRejecting(): boolean {
    return this.#ports.clock.monotonicMs() - this.#rejectedAtMs < RECENT_MS;
  }

  /**
   * Records a rejection. `reason` adds detail to the log line.
   * REQUIRES: `summary` comes from a small fixed set, because it is used as a map key.
   */
  record(limit: ClientLimit, summary: string, address: string | undefined, reason?: string): void {
    this.counts[limit]++;
    const now = this.#ports.clock.monotonicMs();
    this.#rejectedAtMs = now;
    const previous = this.#lastLogged.get(summary);
    if (previous !== undefined && now - previous.sinceMs < LOG_INTERVAL_MS) {
      previous.untold++;
      return;
    }
    this.#lastLogged.set(summary, { sinceMs: now, untold: 0 });
    this.#log?.(`rejected a client: ${summary}`, {
      address,
      ...(reason !== undefined && { reason }),
      timesBefore: previous?.untold ?? 0,
    });
  }
}
