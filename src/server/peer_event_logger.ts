/**
 * Logs peer connection events without flooding the log.
 *
 * A peer that is down is redialled all the time. That produces one warning with the address after
 * `REPORT_AFTER_MS`, and one line on reconnect. A rejection is logged once, and again if its reason changes
 * or after an hour. Anyone who reaches the port can connect, so warnings about inbound connections are
 * rate-limited, separately for known peers and unknown hosts.
 */

import { isPlainEndpoint, stripPlainScheme } from '../../transports/connector.ts';
import { REPLACED } from '../../transports/peer_connection.ts';
import { FIRST_PROBE_ID } from '../../transports/peer_handshake.ts';
import type { PeerEvent } from '../../transports/stream_transport.ts';
import { ERROR_CODES } from '../foundation/errors.ts';
import { BoundedWarnings, type LogFields, type Logger, weighty } from '../foundation/observability/logger.ts';
import type { Clock } from '../foundation/ports.ts';
import type { NodeId } from '../raft/types.ts';

/** How long a peer must be unreachable before a warning. A normal restart takes less. */
const REPORT_AFTER_MS = 5_000;
const MAX_PEERS = 256;
const REPEAT_AFTER_MS = 3_600_000;

interface Outage {
  readonly peer: NodeId;
  readonly sinceMs: number;
  reported: boolean;
}

export class PeerEventLogger {
  readonly #logger: Logger;
  readonly #clock: Clock;
  readonly #unknownHostWarnings: BoundedWarnings;
  readonly #peerWarnings: BoundedWarnings;
  /** Keyed by peer and address, because a peer may be dialled at two addresses in turn. */
  readonly #outages = new Map<string, Outage>();
  /** The time at which each rejection was last logged, keyed by its source and reason. */
  readonly #loggedRejections = new Map<string, number>();
  readonly #plaintextPeers = new Set<NodeId>();

  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger;
    this.#clock = clock;
    this.#unknownHostWarnings = new BoundedWarnings(logger, clock);
    this.#peerWarnings = new BoundedWarnings(logger, clock);
  }

  readonly onEvent = (event: PeerEvent): void => {
    switch (event.type) {
      case 'connected':
        return this.#onConnected(event.peer, event.address);
      case 'connectFailed':
        if (event.error.retryable) return this.#onConnectFailed(event);
        return this.#logRejection(`${event.peer} ${event.error.message}`, event);
      case 'incomingRefused':
      case 'refusedByDialer':
        return this.#logRejection(`from ${hostOf(event.remote)} ${event.reason}`, event);
      case 'incomingClosed':
        if (event.peer >= FIRST_PROBE_ID)
          this.#logger.debug('a joining node probed this address', { ...event });
        // A rejection has already been logged through its own event.
        else if (event.reason === REPLACED || event.reason in ERROR_CODES)
          this.#logger.debug(event.type, { ...event });
        // Deduplicate, because an unknown host may reconnect indefinitely.
        else if (event.peer === 0) this.#logRejection(`from ${hostOf(event.remote)} ${event.reason}`, event);
        else this.#peerWarnings.warn(event.type, { ...event });
        return;
      default:
        this.#logger.warn(event.type, { ...event });
    }
  };

  #logRejection(dedupeKey: string, event: PeerEvent): void {
    const nowMs = this.#clock.monotonicMs();
    const loggedMs = this.#loggedRejections.get(dedupeKey) ?? Number.NEGATIVE_INFINITY;
    if (nowMs - loggedMs < REPEAT_AFTER_MS) {
      this.#logger.debug(event.type, { ...event });
      return;
    }
    this.#loggedRejections.delete(dedupeKey);
    this.#loggedRejections.set(dedupeKey, nowMs);
    const [oldest] = this.#loggedRejections.keys();
    if (this.#loggedRejections.size > MAX_PEERS && oldest !== undefined)
      this.#loggedRejections.delete(oldest);
    const warnings = isFromUnknownHost(event) ? this.#unknownHostWarnings : this.#peerWarnings;
    warnings.warn(event.type, rejectionFields(event));
  }

  #onConnected(peer: NodeId, dialedAddress: string): void {
    const address = stripPlainScheme(dialedAddress);
    if (isPlainEndpoint(dialedAddress) && !this.#plaintextPeers.has(peer)) {
      this.#plaintextPeers.add(peer);
      this.#logger.warn(`node ${peer} has no TLS yet: connecting in plaintext`, { peer, address });
    } else if (!isPlainEndpoint(dialedAddress) && this.#plaintextPeers.delete(peer))
      this.#logger.info(`connected to node ${peer} over TLS`, { peer, address });
    for (const dedupeKey of [...this.#loggedRejections.keys()])
      if (dedupeKey.startsWith(`${peer} `)) this.#loggedRejections.delete(dedupeKey);
    let reported = false;
    for (const [key, outage] of this.#outages) {
      if (outage.peer !== peer) continue;
      reported ||= outage.reported;
      this.#outages.delete(key);
    }
    if (reported) this.#logger.info(`connected to node ${peer} at ${address}`, { peer, address });
  }

  #onConnectFailed(event: PeerEvent & { readonly type: 'connectFailed' }): void {
    const { peer, address, error } = event;
    this.#logger.debug(event.type, { ...event });
    const nowMs = this.#clock.monotonicMs();
    const key = `${peer} ${address}`;
    let outage = this.#outages.get(key);
    if (outage === undefined) {
      outage = { peer, sinceMs: nowMs, reported: false };
      this.#outages.set(key, outage);
      const [oldest] = this.#outages.keys();
      if (this.#outages.size > MAX_PEERS && oldest !== undefined) this.#outages.delete(oldest);
    }
    if (outage.reported || nowMs - outage.sinceMs < REPORT_AFTER_MS) return;
    outage.reported = true;
    const message = `node ${peer} cannot be reached at ${address}; retrying`;
    this.#logger.warn(message, { peer, address, error });
  }
}

/** A member cannot replicate to an address that rejects it. Anyone can cause the other rejections. */
function rejectionFields(event: PeerEvent): LogFields {
  if (event.type !== 'connectFailed' || event.error.code === 'REMOVED') return { ...event };
  const isSplit = event.error.code === 'CLUSTER_MISMATCH';
  return weighty(isSplit ? 'KVORUM_SPLIT_CLUSTER' : 'KVORUM_MEMBER_CUT_OFF', { ...event });
}

/** Strips the port, which changes with every connection attempt. */
const hostOf = (remote: string): string => remote.replace(/:\d+$/, '');

/** Peer id 0 means that the connection never completed a handshake. */
const isFromUnknownHost = (event: PeerEvent): boolean =>
  event.type === 'incomingRefused' || (event.type === 'incomingClosed' && event.peer === 0);
