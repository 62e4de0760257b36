/**
 * The interface through which nodes exchange frames.
 *
 * Invariants of every implementation (tested in test/transports/conformance.ts):
 * - Frames between two nodes arrive in order, complete and at most once. Any frame may be lost.
 * - Queues are limited in bytes. `send` returns false when a queue is full.
 * - An unreachable peer costs only rate-limited reconnect attempts.
 * - Oversized frames are rejected before memory is allocated for them.
 */
import type { ErrorCode } from '../src/foundation/errors.ts';
import { exponentialBounds, Histogram } from '../src/foundation/observability/metrics/instruments.ts';
import type { NodeId } from '../src/raft/types.ts';

export const RECEIVE_PROGRESS_MS = 50;

interface PeerFrame {
  readonly from: NodeId;
  /** The sender's parts, concatenated. The receiver owns the buffer. */
  readonly payload: Uint8Array;
}

/** The reason sent to a peer whose connection is rejected. */
export interface PeerRejection {
  readonly code: ErrorCode;
  readonly message: string;
}

/** A peer has dialed this node's address, expecting a member of another cluster or with another id. */
export interface ForeignDial {
  /** True if the peer has this node's cluster id, and expects another member here. */
  readonly isOwnCluster: boolean;
  readonly clusterId: string;
  readonly from: NodeId;
  readonly to: NodeId;
  /** The address that the dial came from. */
  readonly remote: string;
}

export interface TransportEvents {
  /**
   * Called for each frame, in order per peer. It may throw only KvError, for an invalid payload, which may
   * close the connection.
   */
  frame(frame: PeerFrame): void;
  /** The connection to a peer came up or was lost (frames in flight may be lost). */
  connected?(peer: NodeId): void;
  disconnected?(peer: NodeId, reason: string): void;
  /** Called while a large frame from the peer is arriving, at most once per `RECEIVE_PROGRESS_MS`. */
  receiving?(peer: NodeId): void;
  /** Called when a connection attempt gets no response from the peer's address. */
  unreachable?(peer: NodeId): void;
  /**
   * Returns whether the node is a removed member. A transport with a handshake rejects such a peer, which
   * notifies it of its removal.
   */
  wasRemoved?(peer: NodeId): boolean;
  /**
   * An extra admission check for incoming peers. Returns a reason to reject the peer for now, or undefined to
   * accept it.
   */
  verifyClaim?(peer: NodeId): PeerRejection | undefined;
  /** Called when a peer rejects this node as a removed member. */
  removed?(by: NodeId): void;
  /** Called when a transport with a handshake rejects a peer that expects another node here. */
  foreignDial?(dial: ForeignDial): void;
}

export interface TransportStats {
  readonly framesSent: number;
  readonly framesReceived: number;
  readonly framesDropped: number;
  readonly bytesSent: number;
  readonly bytesReceived: number;
  readonly queuedBytes: number;
}

export interface PeerTrafficStats {
  readonly peer: NodeId;
  readonly isConnected: boolean;
  readonly traffic: PeerTraffic;
}

export interface Transport {
  /** Starts listening and delivering frames. Resolves to this node's advertised address. */
  start(events: TransportEvents): Promise<string>;
  /**
   * Adds a peer or updates its address. New connections use the new address, but an existing one may stay
   * open.
   */
  setPeer(id: NodeId, address: string): void;
  removePeer(id: NodeId): void;
  /**
   * Queues one frame made of `parts`, which the caller must not modify afterwards. Returns false if the frame
   * was dropped: unknown peer, no connection, full queue, oversized frame or closed transport.
   */
  send(to: NodeId, parts: readonly Uint8Array[]): boolean;
  /** Sends queued frames immediately instead of at the end of the event loop turn. */
  flush(): void;
  stats(): TransportStats;
  /** Returns per-peer traffic metrics, if the transport tracks them. */
  traffic?(): Iterable<PeerTrafficStats>;
  close(): Promise<void>;
}

/** Concatenates `parts` into a new buffer. `sizeBytes` is their total length. */
export function joinParts(parts: readonly Uint8Array[], sizeBytes: number): Uint8Array {
  const payload = new Uint8Array(sizeBytes);
  let at = 0;
  for (const part of parts) {
    payload.set(part, at);
    at += part.length;
  }
  return payload;
}

/** Buckets from 0.1 ms to 3.3 s, the same as in etcd. */
const ROUND_TRIP_BOUNDS = exponentialBounds(0.0001, 2, 16);

/** Traffic metrics for one peer, counted since the peer was added. */
export class PeerTraffic {
  /** `sentBytes` and `receivedBytes` count only frame payloads. */
  sentBytes = 0;
  receivedBytes = 0;
  /** Frames not sent because there was no connection, the queue was full or the frame was too large. */
  failures = 0;
  /** Time from a ping to its pong. */
  readonly roundTripSeconds = new Histogram(ROUND_TRIP_BOUNDS);
}
