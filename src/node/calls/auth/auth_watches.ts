/**
 * Ends watches that have lost their permission. It wraps no watch, so delivering events costs nothing extra.
 *
 * Invariants:
 * - A watch is cancelled before the command after the revocation is applied.
 * - The client gets a denial only if it still holds after a read barrier. A lagging node may apply a
 *   revocation that was undone long ago.
 */
import { asError, KvError } from '../../../foundation/errors.ts';
import type { Identity } from '../../../service/identity.ts';
import type { WatchHandle, WatchSink } from '../../../service/service.ts';
import type { AuthGate } from './auth_gate.ts';

/** A running watch, with what is needed to check its permission again. */
export interface OpenWatch {
  readonly identity: Identity | undefined;
  readonly start: Uint8Array;
  readonly end: Uint8Array | undefined;
  readonly sink: WatchSink;
  readonly handle: WatchHandle;
}

export class AuthWatches {
  readonly #gate: AuthGate;
  readonly #barrier: () => Promise<void>;

  /** @param barrier resolves when this node has applied every write that was acknowledged before the call */
  constructor(gate: AuthGate, barrier: () => Promise<void>) {
    this.#gate = gate;
    this.#barrier = barrier;
  }

  /** Call it after every change of users, permissions or signing keys. */
  endForbidden(watches: Iterable<OpenWatch>): void {
    for (const watch of watches) {
      try {
        this.#check(watch);
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        watch.handle.cancel();
        void this.#endReason(watch).then((reason) => watch.sink.end(reason));
      }
    }
  }

  /** A watch outlives its token's expiry, but not its signing key, its user or its permission. */
  #check({ identity, start, end }: OpenWatch): void {
    this.#gate.checkKeys(identity && { ...identity, expiresAtMs: 0 }, start, end);
  }

  /** Returns the error for a watch that failed the local permission check. */
  async #endReason(watch: OpenWatch): Promise<Error> {
    try {
      await this.#barrier();
      this.#check(watch);
    } catch (error) {
      return asError(error);
    }
    return new KvError('UNAVAILABLE', 'this node was behind: watch on from another one');
  }
}
