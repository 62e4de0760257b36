/**
 * A transport wrapper that blocks peers whose release is too old for the cluster's feature level.
 *
 * A rejected peer remains a member, but no Raft messages are exchanged with it. Its connection is closed, and
 * the handshake reports the reason when it redials. After `REFUSED_MS` it may connect again, still without
 * Raft traffic, to report its release. It is admitted once it has been upgraded.
 */
import type {
  PeerObjection,
  TrafficWithPeer,
  Transport,
  TransportEvents,
  TransportStats,
} from '../../../transports/transport.ts';
import type { Timers } from '../../ports.ts';
import type { NodeId } from '../../raft/types.ts';
import { FRAME_RAFT } from '../../wire/peer_codec.ts';

export const REFUSED_MS = 5_000;

export class GuardedTransport implements Transport {
  readonly #inner: Transport;
  readonly #timers: Timers;
  readonly #addresses = new Map<NodeId, string>();
  readonly #refused = new Map<NodeId, PeerObjection>();
  readonly #withoutRaft = new Set<NodeId>();
  #closed = false;

  constructor(inner: Transport, timers: Timers) {
    this.#inner = inner;
    this.#timers = timers;
  }

  /** Blocks a peer. Returns true if it was not already excluded from Raft traffic. */
  refuse(peer: NodeId, objection: PeerObjection): boolean {
    const address = this.#addresses.get(peer);
    if (this.#closed || address === undefined || this.#refused.has(peer)) return false;
    const tookPart = !this.#withoutRaft.has(peer);
    this.#refused.set(peer, objection);
    this.#withoutRaft.add(peer);
    this.#timers.after(REFUSED_MS, () => this.#refused.delete(peer));
    // Removing the peer also closes its inbound connection.
    this.#inner.removePeer(peer);
    this.#inner.setPeer(peer, address);
    return tookPart;
  }

  admit(peer: NodeId): void {
    this.#withoutRaft.delete(peer);
  }

  start(events: TransportEvents): Promise<string> {
    return this.#inner.start({
      ...events,
      frame: (frame) => {
        if (!this.#isWithheld(frame.from, frame.payload)) events.frame(frame);
      },
      objectionTo: (peer) => this.#refused.get(peer),
    });
  }

  setPeer(id: NodeId, address: string): void {
    this.#addresses.set(id, address);
    this.#inner.setPeer(id, address);
  }

  removePeer(id: NodeId): void {
    this.#addresses.delete(id);
    this.#withoutRaft.delete(id);
    this.#inner.removePeer(id);
  }

  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    return !this.#isWithheld(to, parts[0]) && this.#inner.send(to, parts);
  }

  flush(): void {
    this.#inner.flush();
  }

  stats(): TransportStats {
    return this.#inner.stats();
  }

  traffic(): Iterable<TrafficWithPeer> {
    return this.#inner.traffic?.() ?? [];
  }

  close(): Promise<void> {
    this.#closed = true;
    return this.#inner.close();
  }

  #isWithheld(peer: NodeId, frame: Uint8Array | undefined): boolean {
    return this.#withoutRaft.size > 0 && this.#withoutRaft.has(peer) && frame?.[0] === FRAME_RAFT;
  }
}
