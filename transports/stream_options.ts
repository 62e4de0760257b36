/** Options of the stream transport, with their defaults and validation. */
import { type ErrorCode, KvError } from '../src/foundation/errors.ts';
import type { Ports } from '../src/foundation/ports.ts';
import type { NodeId } from '../src/raft/types.ts';
import { type PeerConnector, stripPlainScheme } from './connector.ts';
import type { OutgoingPeerSettings } from './outgoing_peer.ts';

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

export interface StreamSettings extends OutgoingPeerSettings {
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
    throw new KvError('CONFIG_INVALID', `${name} is ${value}, allowed: a whole number from 1`);
  return value;
}

function parseClusterId(given: bigint | string): bigint {
  const value = typeof given === 'bigint' ? given : /^\d{1,20}$/.test(given) ? BigInt(given) : -1n;
  if (value < 0n || value > MAX_U64) {
    throw new KvError('CONFIG_INVALID', `clusterId is ${given}, allowed: a decimal number of 64 bits`);
  }
  return value;
}

const schemeOf = (endpoint: string): string => /^(\w+):\/\//.exec(stripPlainScheme(endpoint))?.[1] ?? 'tcp';

const findConnector = (endpoint: string, connectors: readonly PeerConnector[]): PeerConnector | undefined =>
  connectors.find(({ scheme }) => scheme === schemeOf(endpoint));

/** @throws KvError UNAVAILABLE if this node has no connector for the endpoint's scheme. */
function connectorFor(endpoint: string, connectors: readonly PeerConnector[]): PeerConnector {
  const connector = findConnector(endpoint, connectors);
  if (connector !== undefined) return connector;
  const scheme = schemeOf(endpoint);
  throw new KvError(
    'UNAVAILABLE',
    `${endpoint} is reached over ${scheme}, which this node is not set up for`,
  );
}
