/** A way on which nodes reach each other: what makes and takes connections for the stream transport. */

import type { NodeId } from '../src/raft/types.ts';
import type { ByteStream } from '../src/streams/byte_stream.ts';
import type { WritableSocket } from '../src/wire/bytes/frame.ts';
import type { Refusal } from './peer_handshake.ts';

/** One end of a connection. A `net.Socket` is one. */
export type PeerSocket = ByteStream & WritableSocket & { readonly encrypted?: boolean };

export interface WayEvents {
  accept(socket: PeerSocket): void;
  /** Taking a connection has failed. */
  acceptFailed(reason: string): void;
  /** A connection ended before it could be accepted, for example in its TLS handshake. */
  refused(reason: string, remote: string): void;
  /** The way was out of order, and is not any longer: whoever waits to dial may try now. */
  restored(): void;
  /** Certificates, authorities or revocation lists have changed: open connections still rest on the earlier ones. */
  credentialsChanged(): void;
}

/** Which node the other end of a connection says it is. */
export interface PeerClaim {
  readonly id: NodeId;
  /** Where that node is on record; none: this node does not know it. */
  readonly places: readonly string[];
}

/** What the way itself knows of the node at the other end, whatever that node says. */
export interface PeerVoucher {
  /** The other end's address, where the way vouches for it. */
  readonly address?: string | undefined;
  /** Why the other end is not the node that it says it is; undefined: no objection. */
  objectionTo?(claim: PeerClaim): Refusal | undefined;
}

/** Marks a place that is dialed without TLS, because the peer there has none yet. Addresses on record never have it. */
const PLAIN_SCHEME = 'plain://';
export const plainPlace = (place: string): string => `${PLAIN_SCHEME}${place}`;
export const isPlainPlace = (place: string): boolean => place.startsWith(PLAIN_SCHEME);
/** The place as it is on record. */
export const recordedPlace = (place: string): string =>
  isPlainPlace(place) ? place.slice(PLAIN_SCHEME.length) : place;

export interface PeerWay {
  /** Of the addresses that it is for. */
  readonly scheme: 'tcp' | 'nats';
  /**
   * Opens a connection; calls `ready` once, when bytes can be sent, and never within the call.
   * @throws KvError INVALID_ARGUMENT for a wrong address, UNAVAILABLE when this node's own end is out of order: that says nothing about the peer
   */
  dial(address: string, ready: () => void): PeerSocket;
  /** Takes connections from now on. Resolves to the address for peers. @throws KvError UNAVAILABLE, CLOSED */
  listen(events: WayEvents): Promise<string>;
  /** undefined: the way knows nothing of who is at the other end. */
  vouchesFor?(socket: PeerSocket): PeerVoucher | undefined;
  /** Where to dial next after an attempt at `place` has failed because the peer has no TLS there. */
  plainAlternativeTo?(place: string): string | undefined;
  /** Takes no more connections. Resolves when those that it took have ended. */
  close(): Promise<void>;
}
