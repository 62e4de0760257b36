/**
 * Bounds the connections of all listeners: per address, and while they are silent. Rejected clients are
 * counted and logged.
 */

import { addressLimitKey } from '../foundation/address.ts';
import { ChurnMap } from '../foundation/churn_map.ts';
import type { Ports } from '../foundation/ports.ts';
import type { ByteStream } from '../foundation/streams/byte_stream.ts';

/**
 * Limits the connections per remote address, so that one address cannot use them all. Streams without an
 * address (in tests and the simulator) are not counted.
 *
 * Invariant: the map holds only addresses with open connections.
 */
export class ConnectionCounts {
  readonly #maxPerAddress: number;
  readonly #counts = new ChurnMap<string, number>();

  constructor(maxPerAddress: number) {
    this.#maxPerAddress = maxPerAddress;
  }

  /** The error message for a connection that `tryAcquire` rejects. */
  get limitMessage(): string {
    return `too many connections from one address: the limit is ${this.#maxPerAddress}`;
  }

  /**
   * Counts a connection until it closes or `release` is called. Returns undefined if its address is at the
   * limit.
   */
  tryAcquire(stream: ByteStream): { release(): void } | undefined {
    if (stream.remoteAddress === undefined) return UNCOUNTED;
    const address = addressLimitKey(stream.remoteAddress);
    const count = this.#counts.get(address) ?? 0;
    if (count >= this.#maxPerAddress) return undefined;
    this.#counts.set(address, count + 1);
    let held = true;
    const release = (): void => {
      if (!held) return;
      held = false;
      const left = (this.#counts.get(address) ?? 1) - 1;
      if (left === 0) this.#counts.delete(address);
      else this.#counts.set(address, left);
    };
    stream.on('close', release);
    return { release };
  }
}

const UNCOUNTED = { release: (): void => undefined };

const TIMEOUT_MS = 5_000;

export interface PendingOptions {
  readonly ports: Ports;
  readonly maxWaiting: number;
  /** Must be a separate instance from the listeners', which count the connections that they accept. */
  readonly addresses: ConnectionCounts;
  readonly bounds: RejectionLog;
}

/**
 * Tracks connections that have not yet sent their first bytes or completed their TLS handshake.
 *
 * Their number is limited in total (`maxWaiting`) and per address (`addresses`). Each is closed after
 * `TIMEOUT_MS`.
 */
export class PendingConnections {
  readonly #options: PendingOptions;
  readonly #waiting = new Set<ByteStream>();

  constructor(options: PendingOptions) {
    this.#options = options;
  }

  /**
   * Tracks a connection until `release` is called. If a limit is reached, closes it and returns undefined.
   */
  track(stream: ByteStream): { release(): void } | undefined {
    const { ports, maxWaiting, addresses, bounds } = this.#options;
    stream.on('error', () => stream.destroy());
    const slot = this.#waiting.size >= maxWaiting ? undefined : addresses.tryAcquire(stream);
    if (slot === undefined) {
      bounds.record(
        'silent_connections',
        'too many open connections have not sent any data yet',
        stream.remoteAddress,
      );
      stream.destroy();
      return undefined;
    }
    this.#waiting.add(stream);
    const timer = ports.timers.after(TIMEOUT_MS, () => stream.destroy());
    const release = (): void => {
      timer.cancel();
      this.#waiting.delete(stream);
      slot.release();
    };
    stream.on('close', release);
    return { release };
  }

  /** Closes all pending connections. */
  close(): void {
    for (const stream of this.#waiting) stream.destroy();
  }
}

const LOG_INTERVAL_MS = 60_000;

/** The client limits, named as in the metric labels. */
export type ClientLimit =
  | 'connections'
  | 'connections_per_address'
  /** Connections that have not sent anything yet. */
  | 'silent_connections'
  /** The stream and frame limits of an HTTP/2 connection. */
  | 'streams'
  /** A failed handshake, or a plaintext connection where TLS is required. */
  | 'tls';

export type LogRejection = (message: string, details?: Readonly<Record<string, unknown>>) => void;

/**
 * Counts and logs clients rejected by a limit, so that operators can explain why a legitimate client failed.
 * The first rejection is logged immediately, and later ones periodically with a count.
 *
 * Invariant: each limit logs at most one line per `LOG_INTERVAL_MS`.
 */
export class RejectionLog {
  readonly #ports: Ports;
  readonly #log: LogRejection | undefined;
  readonly #lastLogged = new Map<string, { sinceMs: number; untold: number }>();
  /** Total rejections since startup, by limit. */
  readonly counts: Record<ClientLimit, number> = {
    connections: 0,
    connections_per_address: 0,
    silent_connections: 0,
    streams: 0,
    tls: 0,
  };

  constructor(ports: Ports, log: LogRejection | undefined) {
    this.#ports = ports;
    this.#log = log;
  }

  /**
   * Records a rejection. `reason` adds detail to the log line.
   * REQUIRES: `summary` comes from a small fixed set, because it is used as a map key.
   */
  record(limit: ClientLimit, summary: string, address: string | undefined, reason?: string): void {
    this.counts[limit]++;
    const now = this.#ports.clock.monotonicMs();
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
