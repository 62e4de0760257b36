/**
 * The peer transport over byte streams from any `PeerConnector`. docs/internals/formats/peer_protocol.md
 * describes the wire format.
 *
 * Invariants:
 * - A node sends data only on connections that it dialed, so each pair of nodes has one connection per
 *   direction.
 * - A peer's old connection is closed before any frame from its new one is delivered.
 * - Pending handshakes are limited in number and time. A new one evicts the oldest, so unauthenticated
 *   clients cannot lock out peers.
 * - Invalid input closes only the connection it arrived on.
 */

import { type ErrorCode, KvError } from '../src/foundation/errors.ts';
import type { Ports } from '../src/foundation/ports.ts';
import { schemeOf } from '../src/foundation/streams/address.ts';
import type { NodeId } from '../src/raft/types.ts';
import { type PeerConnector, type PeerIdentity, type PeerSocket, stripPlainScheme } from './connector.ts';
import { OutgoingPeer, type OutgoingPeerSettings } from './outgoing_peer.ts';
import { PeerConnection, REPLACED } from './peer_connection.ts';
import {
  checkHello,
  decodeHello,
  decodeWelcome,
  encodeRefusal,
  encodeWelcome,
  FIRST_PROBE_ID,
  type Hello,
  KIND_REFUSAL,
} from './peer_handshake.ts';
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
  readonly #counts = { framesSent: 0, framesReceived: 0, framesDropped: 0, bytesSent: 0, bytesReceived: 0 };

  /** @throws KvError CONFIG_INVALID */
  constructor(options: StreamTransportOptions) {
    this.#settings = resolveStreamOptions(options);
  }

  /** @throws KvError UNAVAILABLE if any listener fails to start, or CLOSED after `close`. */
  async start(events: TransportEvents): Promise<string> {
    if (this.#closing !== undefined) throw new KvError('CLOSED', 'the transport is closed');
    if (this.#events !== undefined) throw new KvError('INTERNAL', 'the transport is already started');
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
              if (pending.encrypted) pending.destroy('handshake aborted to renew TLS connections');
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
      this.#counts.framesDropped++;
      if (peer !== undefined) peer.traffic.failures++;
      this.#settings.onEvent({ type: 'frameTooLarge', peer: to, sizeBytes: length });
      return false;
    }
    if (peer?.send(parts) !== true) {
      this.#counts.framesDropped++;
      if (peer !== undefined) peer.traffic.failures++;
      return false;
    }
    this.#counts.framesSent++;
    this.#counts.bytesSent += length;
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
    return { ...this.#counts, queuedBytes, connections: this.#openConnections.size, connectedPeers };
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
        this.#counts.framesReceived++;
        this.#counts.bytesReceived += payload.length;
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
      oldest.destroy('too many pending handshakes: closed the oldest');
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
      if (!('code' in refusal))
        throw new KvError('INTERNAL', 'expected a handshake rejection, got a welcome');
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
      rejection ??= {
        code: 'MEMBER_EXISTS',
        message: `address ${address} belongs to node ${other}, not ${hello.from}`,
      };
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

/** Connection events for the operator's log. */
export type PeerEvent =
  | {
      readonly type: 'connectFailed';
      readonly peer: NodeId;
      readonly address: string;
      /**
       * UNAVAILABLE if the peer is unreachable or the connection was lost. Other codes, such as
       * CLUSTER_MISMATCH, UNSUPPORTED_VERSION and MEMBER_NOT_FOUND, mean a rejected handshake.
       */
      readonly error: KvError;
      readonly retryMs: number;
    }
  /** An outgoing connection completed its handshake. */
  | { readonly type: 'connected'; readonly peer: NodeId; readonly address: string }
  | {
      readonly type: 'incomingRefused';
      readonly peer: NodeId;
      readonly remote: string;
      readonly code: ErrorCode;
      readonly reason: string;
    }
  /** The dialing peer rejected this node. */
  | { readonly type: 'refusedByDialer'; readonly remote: string; readonly reason: string }
  | {
      readonly type: 'incomingClosed';
      readonly peer: NodeId;
      readonly remote: string;
      readonly reason: string;
    }
  | { readonly type: 'acceptFailed'; readonly reason: string }
  | { readonly type: 'frameTooLarge'; readonly peer: NodeId; readonly sizeBytes: number };

export interface StreamTransportOptions {
  readonly id: NodeId;
  /** A 64-bit ID, as a bigint or decimal string. Nodes reject peers from other clusters. */
  readonly clusterId: bigint | string;
  /** The connectors used to reach peers, such as TCP or NATS. */
  readonly connectors: readonly PeerConnector[];
  readonly ports: Ports;
  /** Maximum size of sent and received frames. Default 20 MiB. */
  readonly maxFrameBytes?: number;
  /** Send queue limit per peer, beyond which `send` returns false. Default 64 MiB. */
  readonly maxQueuedBytes?: number;
  /** Ping interval on both sides. Default 1000. */
  readonly keepAliveMs?: number;
  /**
   * A connection is closed after receiving nothing for this long. Default 5000. Must be at least twice
   * `keepAliveMs`.
   */
  readonly deadAfterMs?: number;
  /** Time limit from dial or accept to a completed handshake. Default 3000. */
  readonly handshakeTimeoutMs?: number;
  /** Initial reconnect delay, doubled after each failure. Default 50. */
  readonly reconnectMinMs?: number;
  /** Maximum reconnect delay. Default 2000. */
  readonly reconnectMaxMs?: number;
  /** Reconnect delay after a rejection, such as a cluster or version mismatch. Default 10000. */
  readonly refusedRetryMs?: number;
  /** Maximum reconnect delay while no node, or briefly another one, answers for the peer. Default: none. */
  readonly vacantRetryMs?: number;
  /** Interval for probing a peer's preferred endpoint while connected to another one. Default 5000. */
  readonly preferredEndpointRetryMs?: number;
  /**
   * Limit on established incoming connections, and separately on those still in their handshake. Default 128.
   */
  readonly maxConnections?: number;
  /** Fallback address per peer, tried if the address from `setPeer` fails. Default: none. */
  readonly listed?: ReadonlyMap<NodeId, string>;
  readonly onEvent?: (event: PeerEvent) => void;
}

interface StreamSettings extends OutgoingPeerSettings {
  readonly connectors: readonly PeerConnector[];
  readonly maxConnections: number;
  readonly onEvent: (event: PeerEvent) => void;
}

const MIB = 1024 * 1024;
const MAX_U64 = 0xffff_ffff_ffff_ffffn;

/** Fills in defaults. @throws KvError CONFIG_INVALID */
export function resolveStreamOptions(options: StreamTransportOptions): StreamSettings {
  const keepAliveMs = positiveInteger('keepAliveMs', options.keepAliveMs, 1000);
  const deadAfterMs = positiveInteger('deadAfterMs', options.deadAfterMs, Math.max(5000, 2 * keepAliveMs));
  if (deadAfterMs < 2 * keepAliveMs) {
    throw new KvError(
      'CONFIG_INVALID',
      `deadAfterMs is ${deadAfterMs}, allowed: at least twice keepAliveMs (${keepAliveMs})`,
    );
  }
  return {
    id: positiveInteger('id', options.id, 0),
    clusterId: parseClusterId(options.clusterId),
    connectors: options.connectors,
    ports: options.ports,
    maxFrameBytes: positiveInteger('maxFrameBytes', options.maxFrameBytes, 20 * MIB),
    maxQueuedBytes: positiveInteger('maxQueuedBytes', options.maxQueuedBytes, 64 * MIB),
    keepAliveMs,
    deadAfterMs,
    handshakeTimeoutMs: positiveInteger('handshakeTimeoutMs', options.handshakeTimeoutMs, 3000),
    reconnectMinMs: positiveInteger('reconnectMinMs', options.reconnectMinMs, 50),
    reconnectMaxMs: positiveInteger('reconnectMaxMs', options.reconnectMaxMs, 2000),
    preferredEndpointRetryMs: positiveInteger(
      'preferredEndpointRetryMs',
      options.preferredEndpointRetryMs,
      5000,
    ),
    refusedRetryMs: positiveInteger('refusedRetryMs', options.refusedRetryMs, 10_000),
    vacantRetryMs: options.vacantRetryMs,
    maxConnections: positiveInteger('maxConnections', options.maxConnections, 128),
    listed: options.listed ?? new Map(),
    onEvent: options.onEvent ?? (() => {}),
    dial: (endpoint, ready) => connectorFor(endpoint, options.connectors).dial(endpoint, ready),
    verifierFor: (endpoint, socket) => connectorFor(endpoint, options.connectors).verifierFor?.(socket),
    plainAlternativeTo: (endpoint) =>
      findConnector(endpoint, options.connectors)?.plainAlternativeTo?.(endpoint),
  };
}

function positiveInteger(name: string, given: number | undefined, defaultValue: number): number {
  const value = given ?? defaultValue;
  if (!Number.isSafeInteger(value) || value < 1)
    throw new KvError('CONFIG_INVALID', `${name} is ${value}, allowed: a positive integer`);
  return value;
}

function parseClusterId(given: bigint | string): bigint {
  const value = typeof given === 'bigint' ? given : /^\d{1,20}$/.test(given) ? BigInt(given) : -1n;
  if (value < 0n || value > MAX_U64) {
    throw new KvError('CONFIG_INVALID', `clusterId is ${given}, allowed: an unsigned 64-bit decimal integer`);
  }
  return value;
}

const findConnector = (endpoint: string, connectors: readonly PeerConnector[]): PeerConnector | undefined =>
  connectors.find(({ scheme }) => scheme === schemeOf(stripPlainScheme(endpoint)));

/** @throws KvError UNAVAILABLE if this node has no connector for the endpoint's scheme. */
function connectorFor(endpoint: string, connectors: readonly PeerConnector[]): PeerConnector {
  const connector = findConnector(endpoint, connectors);
  if (connector !== undefined) return connector;
  const scheme = schemeOf(endpoint);
  throw new KvError(
    'UNAVAILABLE',
    `cannot connect to ${endpoint}: the ${scheme} transport is not configured on this node`,
  );
}

/** Time that a peer has to reconnect after a renewal request. */
const REDIAL_TIMEOUT_MS = 3_000;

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
class ConnectionRenewer {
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
