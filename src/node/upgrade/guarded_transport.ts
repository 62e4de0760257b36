/**
 * A transport wrapper that blocks peers whose release is too old for the cluster's feature level.
 *
 * A rejected peer remains a member, but no Raft messages are exchanged with it. Its connection is closed, and
 * the handshake reports the reason when it redials. After `REFUSED_MS` it may connect again, still without
 * Raft traffic, to report its release. It is admitted once it has been upgraded.
 */
import type {
  PeerRejection,
  PeerTrafficStats,
  Transport,
  TransportEvents,
  TransportStats,
} from '../../../transports/transport.ts';
import type { Timers } from '../../foundation/ports.ts';
import type { NodeId } from '../../raft/types.ts';
import { FRAME_RAFT } from '../../wire/peer_codec.ts';

const REFUSED_MS = 5_000;

export class GuardedTransport implements Transport {
  readonly #inner: Transport;
  readonly #timers: Timers;
  readonly #addresses = new Map<NodeId, string>();
  readonly #refused = new Map<NodeId, PeerRejection>();
  readonly #raftBlockedPeers = new Set<NodeId>();
  #closed = false;

  constructor(inner: Transport, timers: Timers) {
    this.#inner = inner;
    this.#timers = timers;
  }

  /** Blocks a peer. Returns true if it was not already excluded from Raft traffic. */
  refuse(peer: NodeId, objection: PeerRejection): boolean {
    const address = this.#addresses.get(peer);
    if (this.#closed || address === undefined || this.#refused.has(peer)) return false;
    const wasAdmitted = !this.#raftBlockedPeers.has(peer);
    this.#refused.set(peer, objection);
    this.#raftBlockedPeers.add(peer);
    this.#timers.after(REFUSED_MS, () => this.#refused.delete(peer));
    // Removing the peer also closes its inbound connection.
    this.#inner.removePeer(peer);
    this.#inner.setPeer(peer, address);
    return wasAdmitted;
  }

  admit(peer: NodeId): void {
    this.#raftBlockedPeers.delete(peer);
  }

  start(events: TransportEvents): Promise<string> {
    return this.#inner.start({
      ...events,
      frame: (frame) => {
        if (!this.#isBlocked(frame.from, frame.payload)) events.frame(frame);
      },
      verifyClaim: (peer) => this.#refused.get(peer),
    });
  }

  setPeer(id: NodeId, address: string): void {
    this.#addresses.set(id, address);
    this.#inner.setPeer(id, address);
  }

  removePeer(id: NodeId): void {
    this.#addresses.delete(id);
    this.#raftBlockedPeers.delete(id);
    this.#inner.removePeer(id);
  }

  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    return !this.#isBlocked(to, parts[0]) && this.#inner.send(to, parts);
  }

  flush(): void {
    this.#inner.flush();
  }

  stats(): TransportStats {
    return this.#inner.stats();
  }

  traffic(): Iterable<PeerTrafficStats> {
    return this.#inner.traffic?.() ?? [];
  }

  close(): Promise<void> {
    this.#closed = true;
    return this.#inner.close();
  }

  #isBlocked(peer: NodeId, frame: Uint8Array | undefined): boolean {
    return this.#raftBlockedPeers.size > 0 && this.#raftBlockedPeers.has(peer) && frame?.[0] === FRAME_RAFT;
  }
}
