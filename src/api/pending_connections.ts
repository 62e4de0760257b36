/**
 * Connections that have not shown yet what they are: a port waits for their first bytes, or for the end of their TLS handshake.
 *
 * Invariants: not more than `maxWaiting` are waited for, nor more of one address than `addresses` allows, and none for longer than TIMEOUT_MS.
 */

import type { Ports } from '../ports.ts';
import type { ByteStream } from '../streams/byte_stream.ts';
import type { ConnectionCounts } from './connection_counts.ts';
import type { MetBounds } from './met_bounds.ts';

const TIMEOUT_MS = 5_000;

export interface PendingOptions {
  readonly ports: Ports;
  readonly maxWaiting: number;
  /** Of its own: the doors count what they take. */
  readonly addresses: ConnectionCounts;
  readonly bounds: MetBounds;
}

export class PendingConnections {
  readonly #options: PendingOptions;
  readonly #waiting = new Set<ByteStream>();

  constructor(options: PendingOptions) {
    this.#options = options;
  }

  /** Waits for a connection until `release`; undefined: it met a bound and was closed. */
  take(stream: ByteStream): { release(): void } | undefined {
    const { ports, maxWaiting, addresses, bounds } = this.#options;
    stream.on('error', () => stream.destroy());
    const place = this.#waiting.size >= maxWaiting ? undefined : addresses.take(stream);
    if (place === undefined) {
      bounds.met(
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
      place.release();
    };
    stream.on('close', release);
    return { release };
  }

  /** Closes those that are waited for. */
  close(): void {
    for (const stream of this.#waiting) stream.destroy();
  }
}
