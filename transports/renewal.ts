/**
 * Re-establishes TLS connections after certificates, CAs or revocation lists change, so that every connection
 * is validated against the current files.
 *
 * Invariants:
 * - Peers are renewed one at a time, so that a mistake in the new files does not disconnect all of them at
 *   once.
 * - Each peer takes at most a few seconds.
 * - If this node rejects a peer's certificate, it closes the connections in both directions.
 */
import type { NodeId } from '../src/raft/types.ts';
import type { OutgoingPeer } from './outgoing_peer.ts';
import type { PeerConnection } from './peer_connection.ts';

/** Time that a peer has to reconnect after a renewal request. */
const REDIAL_TIMEOUT_MS = 3_000;

export class ConnectionRenewer {
  readonly #outgoing: ReadonlyMap<NodeId, OutgoingPeer>;
  readonly #incoming: ReadonlyMap<NodeId, PeerConnection>;
  #running = false;
  /** True if the credentials have changed since the last round began. */
  #isDue = false;
  #stopped = false;

  constructor(outgoing: ReadonlyMap<NodeId, OutgoingPeer>, incoming: ReadonlyMap<NodeId, PeerConnection>) {
    this.#outgoing = outgoing;
    this.#incoming = incoming;
  }

  begin(): void {
    this.#isDue = true;
    // Retry disconnected peers now. The new credentials may fix a rejection by either side.
    for (const peer of this.#outgoing.values()) peer.retryNow();
    if (!this.#running) void this.#run();
  }

  stop(): void {
    this.#stopped = true;
  }

  async #run(): Promise<void> {
    this.#running = true;
    while (this.#isDue && !this.#stopped) {
      this.#isDue = false;
      for (const id of new Set([...this.#outgoing.keys(), ...this.#incoming.keys()])) {
        if (!this.#stopped) await this.#renew(id);
      }
    }
    this.#running = false;
  }

  async #renew(id: NodeId): Promise<void> {
    const outgoing = this.#outgoing.get(id)?.renew();
    const incoming = this.#incoming.get(id);
    const isEncrypted = incoming?.encrypted === true;
    if (isEncrypted) incoming.renew(REDIAL_TIMEOUT_MS);
    const isTrusted = await outgoing;
    if (!isEncrypted) return;
    if (isTrusted === false) incoming.close("the peer's certificate is no longer valid");
    await incoming.socketClosed;
  }
}
