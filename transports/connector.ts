/**
 * The connector interface: dials and accepts peer connections for the stream transport. It is a
 * `PeerTransport` with what only TCP and NATS have: evidence of a peer's identity, and renewed credentials.
 */

import type { ByteStream } from '../src/foundation/streams/byte_stream.ts';
import type { NodeId } from '../src/raft/types.ts';
import type { WritableSocket } from '../src/wire/bytes/frame.ts';
import type { Refusal } from './peer_handshake.ts';

/** One end of a peer connection. `net.Socket` satisfies this type. */
export type PeerSocket = Omit<ByteStream, 'pause' | 'resume'> & WritableSocket;

export interface ConnectorEvents {
  accept(socket: PeerSocket): void;
  /** Called when accepting a connection fails. */
  acceptFailed(reason: string): void;
  /** A connection ended before it could be accepted, for example in its TLS handshake. */
  refused(reason: string, remote: string): void;
  /** The connector has recovered from an outage, so pending reconnects can start now. */
  restored(): void;
  /**
   * Certificates, CAs or revocation lists have changed. Open connections were validated against the old ones.
   */
  credentialsChanged(): void;
}

/** The node identity that a connection's remote side claims. */
export interface PeerClaim {
  readonly id: NodeId;
  /** The node's registered endpoints. Empty if the node is unknown. */
  readonly places: readonly string[];
}

/** The connector's own evidence of the remote node's identity, independent of what that node claims. */
export interface PeerIdentity {
  /** The remote address, if the connector has authenticated it. */
  readonly address?: string | undefined;
  /** Returns a refusal if the evidence contradicts the claim, otherwise undefined. */
  verifyClaim?(claim: PeerClaim): Refusal | undefined;
}

/**
 * Prefix of an endpoint that is dialed in plaintext because the peer has no TLS yet. Registered addresses
 * never have it.
 */
const PLAIN_SCHEME = 'plain://';
export const plainEndpoint = (endpoint: string): string => `${PLAIN_SCHEME}${endpoint}`;
export const isPlainEndpoint = (endpoint: string): boolean => endpoint.startsWith(PLAIN_SCHEME);
/** Returns the endpoint as registered, without the plaintext prefix. */
export const stripPlainScheme = (endpoint: string): string =>
  isPlainEndpoint(endpoint) ? endpoint.slice(PLAIN_SCHEME.length) : endpoint;

export interface PeerConnector {
  /** The address scheme that this connector handles. */
  readonly scheme: string;
  /**
   * Opens a connection. Calls `ready` once, asynchronously, when it is writable.
   * @throws KvError INVALID_ARGUMENT for an invalid address, or UNAVAILABLE for a local outage, which does
   * not mean that the peer is down.
   */
  dial(address: string, ready: () => void): PeerSocket;
  /**
   * Starts accepting connections. Resolves to the advertised address.
   * @throws KvError UNAVAILABLE, CLOSED
   */
  listen(events: ConnectorEvents): Promise<string>;
  /** Returns evidence of the remote node's identity, or undefined if the connector has none. */
  verifierFor?(socket: PeerSocket): PeerIdentity | undefined;
  /** Returns the plaintext endpoint to dial next if the last attempt failed because the peer lacks TLS. */
  plainAlternativeTo?(endpoint: string): string | undefined;
  /** Stops accepting connections. Resolves when all accepted connections have closed. */
  close(): Promise<void>;
}
