/**
 * A transport wrapper that blocks peers whose release is too old for the cluster's feature level.
 *
 * For example, the feature level is 7, and a member restarts with a release that supports only 6. It could
 * not apply the newer commands, so calls/feature_gate.ts calls `refuse` for it.
 *
 * A rejected peer remains a member, but no Raft messages are exchanged with it. Its connection is closed, and
 * the handshake reports the reason when it redials. After `REFUSED_MS` it may connect again, still without
 * Raft traffic, to report its release. It is admitted once it has been upgraded.
 *
 * Above `BASE_LEVEL`, a connected peer gets heartbeats but no entries or snapshots until it has reported a
 * sufficient feature level. Raft resends those as if they had been lost.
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
import { TYPE_NUMBERS } from '../../wire/raft_codec.ts';

const REFUSED_MS = 5_000;

interface LevelCheck {
  /**
   * Whether the peer is known to support the feature level of everything in this node's log and snapshots.
   */
  passes(peer: NodeId): boolean;
  query(peer: NodeId): void;
}

/**
 * Whether a frame is a Raft append or a snapshot chunk. `parts[0]` begins with the kind of frame. `parts[1]`
 * is the Raft message, whose first byte is its version and whose second is its type.
 */
function carriesData(parts: readonly Uint8Array[]): boolean {
  const type = parts[0]?.[0] === FRAME_RAFT ? parts[1]?.[1] : undefined;
  return type === TYPE_NUMBERS.appendRequest || type === TYPE_NUMBERS.snapshotChunkRequest;
}

export class GuardedTransport implements Transport {
  readonly #inner: Transport;
  readonly #timers: Timers;
  readonly #addresses = new Map<NodeId, string>();
  readonly #refused = new Map<NodeId, PeerRejection>();
  readonly #raftBlockedPeers = new Set<NodeId>();
  /**
   * The peers that were not sent log entries or a snapshot, because they are not known to support this node's
   * feature level. When a Raft message arrives from such a peer, the peer is reachable, so this node asks it
   * for its feature level.
   */
  readonly #waitingPeers = new Set<NodeId>();
  #closed = false;
  levelCheck: LevelCheck | undefined;

  constructor(inner: Transport, timers: Timers) {
    this.#inner = inner;
    this.#timers = timers;
  }

  /**
   * Disconnects a peer whose release is too old, and excludes it from Raft traffic. Returns true if it was
   * not already excluded.
   */
  refuse(peer: NodeId, objection: PeerRejection): boolean {
    const address = this.#addresses.get(peer);
    if (this.#closed || address === undefined || this.#refused.has(peer)) return false;
    const wasAdmitted = !this.#raftBlockedPeers.has(peer);
    this.#refused.set(peer, objection);
    this.#raftBlockedPeers.add(peer);
    this.#timers.after(REFUSED_MS, () => this.#refused.delete(peer));
    // Remove the peer and add it again, because the removal closes its connections, even the inbound one.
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
        const { from, payload } = frame;
        if (this.#isBlocked(from, payload)) return;
        if (this.#waitingPeers.size > 0 && payload[0] === FRAME_RAFT && this.#waitingPeers.delete(from))
          this.levelCheck?.query(from);
        events.frame(frame);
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
    this.#waitingPeers.delete(id);
    this.#inner.removePeer(id);
  }

  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    if (this.#isBlocked(to, parts[0])) return false;
    if (this.levelCheck?.passes(to) !== false || !carriesData(parts)) return this.#inner.send(to, parts);
    this.#waitingPeers.add(to);
    return false;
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
