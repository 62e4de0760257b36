/**
 * The peer transport over byte streams from any `PeerConnector`. docs/formats/peer_protocol.md describes the
 * wire format.
 *
 * Invariants:
 * - A node sends data only on connections that it dialed, so each pair of nodes has one connection per
 *   direction.
 * - A peer's old connection is closed before any frame from its new one is delivered.
 * - Pending handshakes are limited in number and time. A new one evicts the oldest, so unauthenticated
 *   clients cannot lock out peers.
 * - Invalid input closes only the connection it arrived on.
 */
import { KvError } from '../src/foundation/errors.ts';
import type { NodeId } from '../src/raft/types.ts';
import type { PeerConnector, PeerIdentity, PeerSocket } from './connector.ts';
import { OutgoingPeer } from './outgoing_peer.ts';
import { PeerConnection, REPLACED } from './peer_connection.ts';
import {
  checkHello,
  decodeHello,
  decodeWelcome,
  encodeRefusal,
  encodeWelcome,
  type Hello,
  KIND_REFUSAL,
} from './peer_handshake.ts';
import { FIRST_PROBE_ID } from './probe.ts';
import { ConnectionRenewer } from './renewal.ts';
import { resolveStreamOptions, type StreamSettings, type StreamTransportOptions } from './stream_options.ts';
import type { PeerTrafficStats, Transport, TransportEvents, TransportStats } from './transport.ts';

export class StreamTransport implements Transport {
  readonly #settings: StreamSettings;
  readonly #outgoing = new Map<NodeId, OutgoingPeer>();
  /** The established connection that each peer dialed. */
  readonly #incoming = new Map<NodeId, PeerConnection>();
  /**
   * Accepted connections that are still in their handshake, or were rejected and are not closed yet. Oldest
   * first.
   */
  readonly #pendingHandshakes = new Set<PeerConnection>();
  /** All connections whose socket has not closed yet. */
  readonly #openConnections = new Set<PeerConnection>();
  readonly #renewal = new ConnectionRenewer(this.#outgoing, this.#incoming);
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
      this.#settings.connectors.map((connector) =>
        connector.listen({
          accept: (socket) => this.#accept(socket, connector),
          acceptFailed: (reason) => this.#settings.onEvent({ type: 'acceptFailed', reason }),
          refused: (reason, remote) =>
            this.#settings.onEvent({ type: 'incomingRefused', peer: 0, remote, code: 'PROTOCOL', reason }),
          credentialsChanged: () => {
            // Drop pending TLS connections. They were validated against the old files and would not be
            // checked again.
            for (const pending of this.#pendingHandshakes)
              if (pending.encrypted) pending.destroy('made anew');
            this.#renewal.begin();
          },
          restored: () => {
            for (const peer of this.#outgoing.values()) peer.retryNow();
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
    const existing = this.#outgoing.get(id);
    if (existing !== undefined) {
      existing.updateAddress(address);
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
      connections: this.#openConnections.size,
      connectedPeers,
    };
  }

  *traffic(): Generator<PeerTrafficStats> {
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
    const connectorsClosed = this.#settings.connectors.map((connector) => connector.close());
    const connections = [...this.#openConnections];
    for (const connection of connections) connection.destroy('the transport was closed');
    await Promise.all([...connectorsClosed, ...connections.map((connection) => connection.socketClosed)]);
  }

  #track(connection: PeerConnection): void {
    this.#openConnections.add(connection);
    void connection.socketClosed.then(() => {
      this.#openConnections.delete(connection);
      this.#pendingHandshakes.delete(connection);
    });
  }

  #accept(socket: PeerSocket, connector: PeerConnector): void {
    const settings = this.#settings;
    if (this.#closing !== undefined) {
      socket.destroy();
      return;
    }
    let from: NodeId = 0;
    /** The peer's previous connection during a renewal. Its frames precede those of this connection. */
    let earlier: PeerConnection | undefined;
    const identity = connector.verifierFor?.(socket);
    const remote = identity?.address ?? remoteOf(socket);
    const connection = new PeerConnection(socket, settings, {
      handshake: (payload) => {
        from = this.#handleHello(connection, payload, remote, identity);
        if (from === 0) return;
        earlier = this.#incoming.get(from);
        // A TLS peer retires its previous connection itself, with a renew frame.
        if (!connection.encrypted) earlier?.close(REPLACED);
        this.#incoming.set(from, connection);
        // The peer has just accepted this node's certificate, so retry the outgoing connection now.
        if (connection.encrypted) this.#outgoing.get(from)?.retryNow();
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
    this.#pendingHandshakes.add(connection);
    if (this.#pendingHandshakes.size <= settings.maxConnections) return;
    for (const oldest of this.#pendingHandshakes) {
      this.#pendingHandshakes.delete(oldest);
      oldest.destroy('made room for a newer connection');
      break;
    }
  }

  /** Responds to a hello. Returns the peer's ID, or 0 if the handshake was rejected. */
  #handleHello(
    connection: PeerConnection,
    payload: Uint8Array,
    remote: string,
    identity: PeerIdentity | undefined,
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
    const places = this.#outgoing.get(hello.from)?.knownEndpoints ?? [];
    // Check the certificate first, so that an unauthenticated peer learns nothing about this node.
    let rejection = identity?.verifyClaim?.({ id: hello.from, places });
    const isOwnCluster = hello.clusterId === clusterId;
    if (rejection === undefined && (!isOwnCluster || hello.to !== id) && hello.from < FIRST_PROBE_ID)
      this.#events?.foreignDial?.({
        isOwnCluster,
        clusterId: String(hello.clusterId),
        from: hello.from,
        to: hello.to,
        remote,
      });
    rejection ??= checkHello(hello, clusterId, id);
    const address = identity?.address;
    const other = address === undefined ? undefined : this.#memberAt(address);
    if (other !== undefined && other !== hello.from)
      rejection ??= { code: 'MEMBER_EXISTS', message: `${address} is node ${other}, not ${hello.from}` };
    if (this.#events?.wasRemoved?.(hello.from) === true)
      rejection ??= { code: 'REMOVED', message: `node ${hello.from} was removed from the cluster` };
    rejection ??= this.#events?.verifyClaim?.(hello.from);
    if (!this.#incoming.has(hello.from) && this.#incoming.size >= maxConnections)
      rejection ??= { code: 'OVERLOADED', message: 'too many connections' };
    if (rejection !== undefined) {
      const { code, message: reason } = rejection;
      onEvent({ type: 'incomingRefused', peer: hello.from, remote, code, reason });
      connection.refuse(encodeRefusal(rejection.code, rejection.message), rejection.code);
      return 0;
    }
    this.#pendingHandshakes.delete(connection);
    connection.establish();
    connection.sendHandshake(encodeWelcome(clusterId, id));
    return hello.from;
  }

  #memberAt(endpoint: string): NodeId | undefined {
    for (const [id, peer] of this.#outgoing) if (peer.hasEndpoint(endpoint)) return id;
    return undefined;
  }
}

function remoteOf(socket: PeerSocket): string {
  const port = 'remotePort' in socket ? `:${socket.remotePort}` : '';
  return `${socket.remoteAddress}${port}`;
}
