/**
 * Limits the connections per remote address, so that one address cannot use them all. Streams without an
 * address (in tests and the simulator) are not counted.
 *
 * Invariant: the map holds only addresses with open connections.
 */

import type { ByteStream } from '../foundation/streams/byte_stream.ts';
import { addressLimitKey } from '../service/limits/address_limit_key.ts';

export class ConnectionCounts {
  readonly #maxPerAddress: number;
  readonly #counts = new Map<string, number>();

  constructor(maxPerAddress: number) {
    this.#maxPerAddress = maxPerAddress;
  }

  /** The error message for a connection that `tryAcquire` rejects. */
  get limitMessage(): string {
    return `all ${this.#maxPerAddress} connections that one address may have are in use`;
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
