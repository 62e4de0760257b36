/**
 * Tracks connections that have not yet sent their first bytes or completed their TLS handshake.
 *
 * Their number is limited in total (`maxWaiting`) and per address (`addresses`). Each is closed after
 * `TIMEOUT_MS`.
 */

import type { Ports } from '../foundation/ports.ts';
import type { ByteStream } from '../foundation/streams/byte_stream.ts';
import type { ConnectionCounts } from './connection_counts.ts';
import type { RejectionLog } from './rejection_log.ts';

const TIMEOUT_MS = 5_000;

export interface PendingOptions {
  readonly ports: Ports;
  readonly maxWaiting: number;
  /** Must be a separate instance from the doors', which count the connections that they accept. */
  readonly addresses: ConnectionCounts;
  readonly bounds: RejectionLog;
}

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
        'too many connections wait for their first bytes',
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
