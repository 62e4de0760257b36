/**
 * The peer transport over byte streams from any `PeerWay`. docs/formats/peer_protocol.md describes the wire
 * format.
 *
 * Invariants:
 * - A node sends data only on connections that it dialed, so each pair of nodes has one connection per
 *   direction.
 * - A peer's old connection is closed before any frame from its new one is delivered.
 * - Pending handshakes are limited in number and time. A new one evicts the oldest, so unauthenticated
 *   clients cannot lock out peers.
 * - Invalid input closes only the connection it arrived on.
 */
import { KvError } from '../src/errors.ts';
import type { NodeId } from '../src/raft/types.ts';
import { OutgoingPeer } from './outgoing_peer.ts';
import { PeerConnection, REPLACED } from './peer_connection.ts';
import {
  decodeHello,
  decodeWelcome,
  encodeRefusal,
  encodeWelcome,
  type Hello,
  KIND_REFUSAL,
  objectionTo,
} from './peer_handshake.ts';
import { Renewal } from './renewal.ts';
import { resolveStreamOptions, type StreamSettings, type StreamTransportOptions } from './stream_options.ts';
import type { TrafficWithPeer, Transport, TransportEvents, TransportStats } from './transport.ts';
import type { PeerSocket, PeerVoucher, PeerWay } from './way.ts';

export class StreamTransport implements Transport {
  readonly #settings: StreamSettings;
  readonly #outgoing = new Map<NodeId, OutgoingPeer>();
  /** The established connection that each peer dialed. */
  readonly #incoming = new Map<NodeId, PeerConnection>();
  /**
   * Accepted connections that are still in their handshake, or were rejected and are not closed yet. Oldest
   * first.
   */
  readonly #strangers = new Set<PeerConnection>();
  /** All connections whose socket has not closed yet. */
  readonly #open = new Set<PeerConnection>();
  readonly #renewal = new Renewal(this.#outgoing, this.#incoming);
  #events: TransportEvents | undefined;
  #listening = false;
  #closing: Promise<void> | undefined;
  #framesSent = 0;
  #framesReceived = 0;
  #framesDropped = 0;
  #bytesSent = 0;
  #bytesReceived = 0;

  /** @throws KvError CONFIG_INVALID */
  constructor(options: StreamTransportOptions) {
    this.#settings = resolveStreamOptions(options);
  }

  /** @throws KvError UNAVAILABLE if any listener fails to start, or CLOSED after `close`. */
  async start(events: TransportEvents): Promise<string> {
    if (this.#closing !== undefined) throw new KvError('CLOSED', 'the transport is closed');
    if (this.#events !== undefined) throw new KvError('INTERNAL', 'the transport was started before');
    this.#events = events;
    const addresses = await Promise.all(
      this.#settings.ways.map((way) =>
        way.listen({
          accept: (socket) => this.#accept(socket, way),
          acceptFailed: (reason) => this.#settings.onEvent({ type: 'acceptFailed', reason }),
          refused: (reason, remote) =>
            this.#settings.onEvent({ type: 'incomingRefused', peer: 0, remote, code: 'PROTOCOL', reason }),
          credentialsChanged: () => {
            // Drop pending TLS connections. They were validated against the old files and would not be
            // checked again.
            for (const stranger of this.#strangers) if (stranger.encrypted) stranger.destroy('made anew');
            this.#renewal.begin();
          },
          restored: () => {
            for (const peer of this.#outgoing.values()) peer.hurry();
          },
        }),
      ),
    );
    this.#listening = true;
    for (const peer of this.#outgoing.values()) peer.connect();
    return addresses.join(',');
  }

  setPeer(id: NodeId, address: string): void {
    if (this.#closing !== undefined || id === this.#settings.id) return;
    const known = this.#outgoing.get(id);
    if (known !== undefined) {
      known.moveTo(address);
      return;
    }
    const peer = new OutgoingPeer(id, address, this.#settings, {
      connected: (address) => {
        this.#settings.onEvent({ type: 'connected', peer: id, address });
        this.#events?.connected?.(id);
      },
      disconnected: (reason) => this.#events?.disconnected?.(id, reason),
      unreachable: () => this.#events?.unreachable?.(id),
      failed: (error, retryMs, address) => {
        this.#settings.onEvent({ type: 'connectFailed', peer: id, address, error, retryMs });
        if (error.code === 'REMOVED') this.#events?.removed?.(id);
      },
      opened: (connection) => this.#track(connection),
    });
    this.#outgoing.set(id, peer);
    if (this.#listening) peer.connect();
  }

  removePeer(id: NodeId): void {
    const peer = this.#outgoing.get(id);
    this.#outgoing.delete(id);
    peer?.close('the peer was removed');
    // Loop, because closing a connection during renewal restores its predecessor.
    for (let last = this.#incoming.get(id); last !== undefined; last = this.#incoming.get(id))
      last.close('the peer was removed');
  }

  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    let length = 0;
    for (let i = 0; i < parts.length; i++) length += parts[i]!.length;
    const peer = this.#outgoing.get(to);
    if (length > this.#settings.maxFrameBytes) {
      this.#framesDropped++;
      if (peer !== undefined) peer.traffic.failures++;
      this.#settings.onEvent({ type: 'frameTooLarge', peer: to, sizeBytes: length });
      return false;
    }
    if (peer?.send(parts) !== true) {
      this.#framesDropped++;
      if (peer !== undefined) peer.traffic.failures++;
      return false;
    }
    this.#framesSent++;
    this.#bytesSent += length;
    peer.traffic.sentBytes += length;
    return true;
  }

  flush(): void {
    for (const peer of this.#outgoing.values()) peer.flush();
  }

  stats(): TransportStats & { readonly connections: number; readonly connectedPeers: number } {
    let queuedBytes = 0;
    let connectedPeers = 0;
    for (const peer of this.#outgoing.values()) {
      queuedBytes += peer.queuedBytes;
      if (peer.connected) connectedPeers++;
    }
    return {
      framesSent: this.#framesSent,
      framesReceived: this.#framesReceived,
      framesDropped: this.#framesDropped,
      bytesSent: this.#bytesSent,
      bytesReceived: this.#bytesReceived,
      queuedBytes,
      connections: this.#open.size,
      connectedPeers,
    };
  }

  *traffic(): Generator<TrafficWithPeer> {
    for (const { id: peer, connected: isConnected, traffic } of this.#outgoing.values())
      yield { peer, isConnected, traffic };
  }

  close(): Promise<void> {
    this.#closing ??= this.#closeAll();
    return this.#closing;
  }

  async #closeAll(): Promise<void> {
    this.#renewal.stop();
    for (const peer of this.#outgoing.values()) peer.close('the transport was closed');
    this.#outgoing.clear();
    const waysClosed = this.#settings.ways.map((way) => way.close());
    const connections = [...this.#open];
    for (const connection of connections) connection.destroy('the transport was closed');
    await Promise.all([...waysClosed, ...connections.map((connection) => connection.gone)]);
  }

  #track(connection: PeerConnection): void {
    this.#open.add(connection);
    void connection.gone.then(() => {
      this.#open.delete(connection);
      this.#strangers.delete(connection);
    });
  }

  #accept(socket: PeerSocket, way: PeerWay): void {
    const settings = this.#settings;
    if (this.#closing !== undefined) {
      socket.destroy();
      return;
    }
    let from: NodeId = 0;
    /** The peer's previous connection during a renewal. Its frames precede those of this connection. */
    let earlier: PeerConnection | undefined;
    const voucher = way.vouchesFor?.(socket);
    const remote = voucher?.address ?? remoteOf(socket);
    const connection = new PeerConnection(socket, settings, {
      handshake: (payload) => {
        from = this.#greet(connection, payload, remote, voucher);
        if (from === 0) return;
        earlier = this.#incoming.get(from);
        // A TLS peer retires its previous connection itself, with a renew frame.
        if (!connection.encrypted) earlier?.close(REPLACED);
        this.#incoming.set(from, connection);
        // The peer has just accepted this node's certificate, so retry the outgoing connection now.
        if (connection.encrypted) this.#outgoing.get(from)?.hurry();
      },
      renew: () => connection.close(REPLACED),
      data: (payload) => {
        earlier?.close(REPLACED);
        earlier = undefined;
        this.#framesReceived++;
        this.#bytesReceived += payload.length;
        const peer = this.#outgoing.get(from);
        if (peer !== undefined) peer.traffic.receivedBytes += payload.length;
        this.#events?.frame({ from, payload });
      },
      receiving: () => this.#events?.receiving?.(from),
      closed: (reason) => {
        if (this.#incoming.get(from) === connection) {
          this.#incoming.delete(from);
          if (earlier?.closed === false) this.#incoming.set(from, earlier);
        } else earlier?.close(REPLACED);
        settings.onEvent({ type: 'incomingClosed', peer: from, remote, reason });
      },
    });
    this.#track(connection);
    this.#strangers.add(connection);
    if (this.#strangers.size <= settings.maxConnections) return;
    for (const oldest of this.#strangers) {
      this.#strangers.delete(oldest);
      oldest.destroy('made room for a newer connection');
      break;
    }
  }

  /** Responds to a hello. Returns the peer's ID, or 0 if the handshake was rejected. */
  #greet(
    connection: PeerConnection,
    payload: Uint8Array,
    remote: string,
    voucher: PeerVoucher | undefined,
  ): NodeId {
    const { clusterId, id, maxConnections, onEvent } = this.#settings;
    if (payload[0] === KIND_REFUSAL) {
      const refusal = decodeWelcome(payload);
      if (!('code' in refusal)) throw new KvError('INTERNAL', 'a refusal was read as a welcome');
      onEvent({ type: 'refusedByDialer', remote, reason: refusal.message });
      connection.close(refusal.code);
      return 0;
    }
    let hello: Hello;
    try {
      hello = decodeHello(payload);
    } catch (error) {
      if (!(error instanceof KvError) || error.code !== 'UNSUPPORTED_VERSION') throw error;
      onEvent({ type: 'incomingRefused', peer: 0, remote, code: error.code, reason: error.message });
      connection.refuse(encodeRefusal(error.code, error.message), error.code);
      return 0;
    }
    const places = this.#outgoing.get(hello.from)?.knownPlaces ?? [];
    // Check the certificate first, so that an unauthenticated peer learns nothing about this node.
    let objection = voucher?.objectionTo?.({ id: hello.from, places }) ?? objectionTo(hello, clusterId, id);
    const address = voucher?.address;
    const other = address === undefined ? undefined : this.#memberAt(address);
    if (other !== undefined && other !== hello.from)
      objection ??= { code: 'MEMBER_EXISTS', message: `${address} is node ${other}, not ${hello.from}` };
    if (this.#events?.wasRemoved?.(hello.from) === true)
      objection ??= { code: 'REMOVED', message: `node ${hello.from} was removed from the cluster` };
    objection ??= this.#events?.objectionTo?.(hello.from);
    if (!this.#incoming.has(hello.from) && this.#incoming.size >= maxConnections)
      objection ??= { code: 'OVERLOADED', message: 'too many connections' };
    if (objection !== undefined) {
      const { code, message: reason } = objection;
      onEvent({ type: 'incomingRefused', peer: hello.from, remote, code, reason });
      connection.refuse(encodeRefusal(objection.code, objection.message), objection.code);
      return 0;
    }
    this.#strangers.delete(connection);
    connection.establish();
    connection.sendHandshake(encodeWelcome(clusterId, id));
    return hello.from;
  }

  #memberAt(place: string): NodeId | undefined {
    for (const [id, peer] of this.#outgoing) if (peer.isAt(place)) return id;
    return undefined;
  }
}

function remoteOf(socket: PeerSocket): string {
  const port = 'remotePort' in socket ? `:${socket.remotePort}` : '';
  return `${socket.remoteAddress}${port}`;
}
