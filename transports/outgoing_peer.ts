/**
 * Maintains this node's outgoing connection to one peer, and reconnects when it is lost.
 *
 * A peer may have several endpoints, in order of preference. The first that responds is used, and better ones
 * are probed periodically. If the connector allows plaintext, it is tried after TLS on the same endpoint.
 *
 * Invariants:
 * - At most one connection is active. Without one, frames are rejected, not queued: Raft retransmits, and
 *   stale frames are useless.
 * - Once all endpoints have failed, retries use jittered exponential backoff. A rejection causes a long
 *   delay.
 * - With `vacantRetryMs`, no delay is longer while the peer is missing from its address.
 * - No attempt starts after `close`.
 */

import { KvError } from '../src/foundation/errors.ts';
import { backoffMs, withJitter } from '../src/foundation/pacing/backoff.ts';
import type { TimerHandle } from '../src/foundation/ports.ts';
import { splitPeerAddress } from '../src/foundation/streams/address.ts';
import type { NodeId } from '../src/raft/types.ts';
import { type PeerIdentity, type PeerSocket, stripPlainScheme } from './connector.ts';
import {
  CLOSED_BY_PEER,
  PeerConnection,
  type PeerConnectionSettings,
  RENEWAL_TIMED_OUT,
} from './peer_connection.ts';
import { decodeWelcome, encodeHello, encodeRefusal } from './peer_handshake.ts';
import { PeerTraffic } from './transport.ts';

export interface OutgoingPeerSettings extends PeerConnectionSettings {
  readonly id: NodeId;
  readonly clusterId: bigint;
  readonly reconnectMinMs: number;
  readonly reconnectMaxMs: number;
  readonly refusedRetryMs: number;
  readonly vacantRetryMs: number | undefined;
  readonly preferredEndpointRetryMs: number;
  /** Fallback peer addresses, tried after the registered address until the peer has been reached. */
  readonly listed: ReadonlyMap<NodeId, string>;
  /**
   * Connects to an endpoint and calls `ready` once the socket is writable.
   * @throws KvError if the attempt cannot be started.
   */
  readonly dial: (endpoint: string, ready: () => void) => PeerSocket;
  /** Returns the connector's evidence of the remote peer's identity, if any. */
  readonly verifierFor: (endpoint: string, socket: PeerSocket) => PeerIdentity | undefined;
  /** Returns the plaintext fallback for an endpoint, or undefined if none is allowed. */
  readonly plainAlternativeTo: (endpoint: string) => string | undefined;
}

interface OutgoingPeerEvents {
  connected(endpoint: string): void;
  /** An established connection was lost. */
  disconnected(reason: string): void;
  /** None of the peer's endpoints responded. */
  unreachable(): void;
  /** A connection attempt failed. The next one starts after `retryMs`. */
  failed(error: KvError, retryMs: number, endpoint: string): void;
  /** A connection was created. Its `socketClosed` promise resolves when the socket closes. */
  opened(connection: PeerConnection): void;
}

/** Maximum delay before probing a peer's new address. */
const NEW_ADDRESS_PROBE_MS = 500;
/** Maximum time that frames are held while a connection is replaced. Below the election timeout. */
const HANDOVER_TIMEOUT_MS = 300;
const RENEWAL_ATTEMPTS = 3;
/** A node that lost its directory stops at such a dial. One that rejects more in a row is there to stay. */
const QUICK_MISMATCHES = 3;
const HANDSHAKE_CLOSED_REASON =
  'the peer closed the connection during the TLS handshake; its peerTls.mode may be off';

interface Attempt {
  readonly connection: PeerConnection;
  readonly endpoint: string;
  /** True if this node rejected the peer's certificate. */
  isDistrusted: boolean;
}

interface RenewalFailure {
  readonly error: KvError;
  readonly isRefusal: boolean;
  readonly isDistrusted: boolean;
}

interface AttemptCallbacks {
  established(attempt: Attempt): void;
  /** `refusal` is set if either side rejected the handshake. */
  closed(attempt: Attempt, reason: string, refusal: KvError | undefined): void;
}

export class OutgoingPeer {
  readonly id: NodeId;
  readonly traffic = new PeerTraffic();
  /** The peer's registered endpoints, most preferred first. */
  #endpoints: readonly string[];
  /** Fallback endpoints from the configuration. */
  readonly #fallbackEndpoints: readonly string[];
  /** Index into `#candidates` of the next endpoint to dial. */
  #candidateIndex = 0;
  /** The last endpoint that worked. Kept because a new address may be wrong or not yet live. */
  #lastGoodEndpoint: string | undefined;
  readonly #settings: OutgoingPeerSettings;
  readonly #events: OutgoingPeerEvents;
  /** The number of failed connection attempts since the last stable connection. */
  #failures = 0;
  /** The last rejection by another node at the peer's address. It names that node's cluster or id. */
  #mismatch = { message: '', rounds: 0, isOfThisRound: false };
  /** The active connection, or the attempt to establish one. */
  #current: Attempt | undefined;
  #retry: TimerHandle | undefined;
  /** A pending replacement for the active connection: a better endpoint or a TLS renewal. */
  #replacement: Attempt | undefined;
  #probeTimer: TimerHandle | undefined;
  #renewal: Promise<boolean> | undefined;
  #establishedMs = 0;
  #closed = false;

  constructor(id: NodeId, address: string, settings: OutgoingPeerSettings, events: OutgoingPeerEvents) {
    this.id = id;
    this.#endpoints = splitPeerAddress(address);
    this.#fallbackEndpoints = splitPeerAddress(settings.listed.get(id) ?? address);
    this.#settings = settings;
    this.#events = events;
  }

  get connected(): boolean {
    return this.#current?.connection.established === true;
  }

  get queuedBytes(): number {
    return this.#current?.connection.queuedBytes ?? 0;
  }

  /** Returns whether the endpoint is registered for this peer. */
  hasEndpoint(endpoint: string): boolean {
    return this.#endpoints.includes(endpoint);
  }

  /** The peer's endpoints from the membership record and from the initial member list. */
  get knownEndpoints(): readonly string[] {
    return [...this.#endpoints, ...this.#fallbackEndpoints];
  }

  /** False when there is no connection or its queue is full. */
  send(parts: readonly Uint8Array[]): boolean {
    const connection = this.#current?.connection;
    return connection?.established === true && connection.send(parts);
  }

  flush(): void {
    this.#current?.connection.flush();
  }

  /** Starts a connection attempt. */
  connect(): void {
    this.#retry = undefined;
    if (this.#closed) return;
    const endpoint = this.#candidates[this.#candidateIndex] ?? this.#endpoints[0]!;
    try {
      this.#current = this.#open(endpoint, {
        established: (attempt) => this.#activate(attempt),
        closed: (attempt, reason, refusal) => this.#onClosed(attempt, reason, refusal),
      });
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      this.#retryLater(error, endpoint);
    }
  }

  /**
   * Updates the peer's address. An established connection stays until it breaks or the new address responds.
   * The peer may move only when it restarts, and until then it needs this node's responses, for example to
   * commit as leader.
   */
  updateAddress(address: string): void {
    const endpoints = splitPeerAddress(address);
    if (endpoints.join() === this.#endpoints.join()) return;
    this.#endpoints = endpoints;
    if (this.connected) {
      this.#scheduleProbe(NEW_ADDRESS_PROBE_MS);
      return;
    }
    this.#failures = 0;
    // Aborting a pending attempt increments the index, so -1 selects the first new endpoint.
    this.#candidateIndex = this.#current === undefined ? 0 : -1;
    if (this.#current !== undefined) this.#current.connection.destroy("the peer's address changed");
    else this.retryNow();
  }

  /** Skips the remaining backoff delay, if any. */
  retryNow(): void {
    if (this.#retry === undefined) return;
    this.#retry.cancel();
    this.connect();
  }

  /**
   * Replaces a TLS connection without losing frames, so that both sides validate certificates again.
   *
   * Resolves to false if this node rejected the peer's certificate, which also closes the old connection. If
   * the peer rejects this node, the old connection stays open.
   */
  renew(): Promise<boolean> {
    this.#renewal ??= this.#renew().finally(() => {
      this.#renewal = undefined;
    });
    return this.#renewal;
  }

  close(reason: string): void {
    this.#closed = true;
    this.#retry?.cancel();
    this.#probeTimer?.cancel();
    this.#replacement?.connection.destroy(reason);
    this.#current?.connection.destroy(reason);
  }

  async #renew(): Promise<boolean> {
    for (let attempt = 1; ; attempt++) {
      const previous = this.#current;
      if (this.#closed || previous?.connection.encrypted !== true || !previous.connection.established)
        return true;
      const failure = await this.#openReplacement(previous.endpoint);
      if (failure === undefined || this.#closed) return true;
      const { error, isRefusal, isDistrusted } = failure;
      if (!this.connected) this.#retryLater(error, previous.endpoint);
      else if (isRefusal && !isDistrusted)
        this.#events.failed(error, this.#settings.preferredEndpointRetryMs, previous.endpoint);
      else if (isDistrusted || attempt === RENEWAL_ATTEMPTS) this.#current?.connection.close(error.message);
      // Retry: the peer may have reloaded its certificates during the handshake.
      else continue;
      return !isDistrusted;
    }
  }

  /** Opens a second connection to the endpoint and switches to it. Resolves to the failure, if any. */
  #openReplacement(endpoint: string): Promise<RenewalFailure | undefined> {
    const other = this.#replacement;
    this.#replacement = undefined;
    other?.connection.destroy('the active connection is being renewed');
    return new Promise((resolve) => {
      this.#replacement = this.#open(endpoint, {
        established: (attempt) => {
          this.#switchTo(attempt);
          resolve(undefined);
        },
        closed: (attempt, reason, refusal) => {
          if (this.#replacement !== attempt) {
            this.#onClosed(attempt, reason, refusal);
            return;
          }
          this.#replacement = undefined;
          const error = refusal ?? new KvError('UNAVAILABLE', `${endpoint}: ${reason}`);
          resolve({ error, isRefusal: refusal !== undefined, isDistrusted: attempt.isDistrusted });
        },
      });
    });
  }

  get #candidates(): readonly string[] {
    const lastGood = this.#lastGoodEndpoint;
    const others =
      lastGood === undefined
        ? this.#fallbackEndpoints
        : this.hasEndpoint(lastGood)
          ? []
          : [lastGood, ...this.#fallbackEndpoints];
    return [...new Set([...this.#endpoints, ...others])].flatMap((endpoint) => {
      const plain = this.#settings.plainAlternativeTo(endpoint);
      return plain === undefined ? [endpoint] : [endpoint, plain];
    });
  }

  #open(endpoint: string, callbacks: AttemptCallbacks): Attempt {
    const settings = this.#settings;
    let refusal: KvError | undefined;
    let isReady = false;
    const socket = settings.dial(endpoint, () => {
      isReady = true;
      const claim = { id: this.id, places: [stripPlainScheme(endpoint)] };
      const rejection = settings.verifierFor(endpoint, socket)?.verifyClaim?.(claim);
      if (rejection === undefined) {
        connection.sendHandshake(encodeHello(settings.clusterId, settings.id, this.id));
        return;
      }
      const { code, message } = rejection;
      refusal = new KvError(code, `rejected ${endpoint}: ${message}`);
      attempt.isDistrusted = true;
      connection.refuse(encodeRefusal(code, message), 'refused');
    });
    const connection = new PeerConnection(socket, settings, {
      handshake: (payload) => {
        refusal = this.#checkWelcome(payload, endpoint);
        if (refusal !== undefined) {
          connection.close('refused');
          return;
        }
        connection.establish();
        callbacks.established(attempt);
      },
      data: () => {
        throw new KvError('PROTOCOL', 'unexpected data frame on an outgoing peer connection');
      },
      renew: () => void this.renew(),
      answered: (roundTripMs) => this.traffic.roundTripSeconds.observe(roundTripMs / 1_000),
      closed: (reason) => {
        const hungUp = connection.encrypted && !isReady && reason === CLOSED_BY_PEER;
        callbacks.closed(attempt, hungUp ? HANDSHAKE_CLOSED_REASON : reason, refusal);
      },
    });
    const attempt: Attempt = { connection, endpoint, isDistrusted: false };
    this.#events.opened(connection);
    return attempt;
  }

  #checkWelcome(payload: Uint8Array, endpoint: string): KvError | undefined {
    const response = decodeWelcome(payload);
    if ('code' in response) return new KvError(response.code, `rejected by ${endpoint}: ${response.message}`);
    const { clusterId, id } = response;
    if (clusterId === this.#settings.clusterId && id === this.id) return undefined;
    return new KvError('CLUSTER_MISMATCH', `wrong peer: ${endpoint} is node ${id} of cluster ${clusterId}`);
  }

  #activate(attempt: Attempt): void {
    this.#current = attempt;
    this.#establishedMs = this.#settings.ports.clock.monotonicMs();
    this.#lastGoodEndpoint = stripPlainScheme(attempt.endpoint);
    this.#candidateIndex = 0;
    this.#events.connected(attempt.endpoint);
    this.#scheduleProbe();
  }

  #onClosed({ connection, endpoint }: Attempt, reason: string, refusal: KvError | undefined): void {
    // This connection has already been replaced.
    if (this.#current !== undefined && this.#current.connection !== connection) {
      if (reason === RENEWAL_TIMED_OUT) this.#events.disconnected(reason);
      return;
    }
    this.#current = undefined;
    if (connection.established) {
      const uptimeMs = this.#settings.ports.clock.monotonicMs() - this.#establishedMs;
      // Reset the backoff only after a stable connection, so that a flapping one is not redialed at full
      // speed.
      if (uptimeMs >= this.#settings.reconnectMaxMs) this.#failures = 0;
      this.#events.disconnected(reason);
    } else if (refusal === undefined && !this.#closed && this.#isLastCandidate) this.#events.unreachable();
    // Do not redial yet: the peer closes the old connection when it accepts the replacement.
    if (this.#replacement !== undefined) return;
    const error = refusal ?? new KvError('UNAVAILABLE', `${endpoint}: ${reason}`);
    this.#retryLater(error, endpoint, connection.established);
  }

  get #isLastCandidate(): boolean {
    return this.#candidateIndex + 1 >= this.#candidates.length;
  }

  #retryLater(error: KvError, endpoint: string, wasEstablished = false): void {
    if (this.#closed) return;
    const { refusedRetryMs, vacantRetryMs, ports } = this.#settings;
    const isMismatch = error.code === 'CLUSTER_MISMATCH' || error.code === 'MEMBER_NOT_FOUND';
    if (isMismatch) {
      const rounds = this.#mismatch.message === error.message ? this.#mismatch.rounds : 0;
      this.#mismatch = { message: error.message, rounds, isOfThisRound: true };
    }
    let retryMs = 0;
    if (wasEstablished || this.#isLastCandidate) {
      this.#candidateIndex = 0;
      const { reconnectMinMs, reconnectMaxMs, ports } = this.#settings;
      retryMs = withJitter(backoffMs(reconnectMinMs, reconnectMaxMs, this.#failures++), ports.random);
      if (error.code !== 'UNAVAILABLE') retryMs = Math.max(retryMs, refusedRetryMs);
      const mismatch = this.#mismatch;
      mismatch.rounds = mismatch.isOfThisRound ? mismatch.rounds + 1 : 0;
      mismatch.isOfThisRound = false;
      const isVacant = (error.code === 'UNAVAILABLE' || isMismatch) && mismatch.rounds <= QUICK_MISMATCHES;
      if (isVacant && vacantRetryMs !== undefined)
        retryMs = Math.min(retryMs, withJitter(vacantRetryMs, ports.random));
    } else this.#candidateIndex++;
    this.#retry = ports.timers.after(retryMs, () => this.connect());
    this.#events.failed(error, retryMs, endpoint);
  }

  /** Probes better endpoints periodically, until the preferred one is in use. */
  #scheduleProbe(firstMs = Number.POSITIVE_INFINITY): void {
    this.#probeTimer?.cancel();
    const { preferredEndpointRetryMs, ports } = this.#settings;
    if (this.#closed || this.#current?.endpoint === this.#endpoints[0]) return;
    const waitMs = withJitter(Math.min(firstMs, preferredEndpointRetryMs), ports.random);
    this.#probeTimer = ports.timers.after(waitMs, () => this.#probeEndpoint(0));
  }

  #probeEndpoint(at: number): void {
    const endpoint = this.#endpoints[at];
    const isBetter = endpoint !== undefined && endpoint !== this.#current?.endpoint;
    if (!this.connected || this.#replacement !== undefined || !isBetter) {
      this.#scheduleProbe();
      return;
    }
    try {
      this.#replacement = this.#open(endpoint, {
        established: (attempt) => this.#switchTo(attempt),
        closed: (attempt, reason, refusal) => {
          if (this.#replacement === attempt)
            this.#onProbeFailed(at, refusal ?? new KvError('UNAVAILABLE', `${endpoint}: ${reason}`));
          else this.#onClosed(attempt, reason, refusal);
        },
      });
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      this.#probeEndpoint(at + 1);
    }
  }

  #onProbeFailed(at: number, error: KvError): void {
    this.#replacement = undefined;
    if (this.#closed) return;
    if (this.connected) this.#probeEndpoint(at + 1);
    else this.#retryLater(error, this.#endpoints[at] ?? '');
  }

  #switchTo(attempt: Attempt): void {
    const previous = this.#current?.connection;
    this.#replacement = undefined;
    this.#current = attempt;
    const isSameEndpoint =
      stripPlainScheme(this.#lastGoodEndpoint ?? '') === stripPlainScheme(attempt.endpoint);
    if (previous?.established === true && isSameEndpoint && attempt.connection.encrypted) {
      // Preserve frame order: hold new frames until the peer has drained and closed the old connection.
      attempt.connection.corkUntil(previous.socketClosed);
      previous.renew(HANDOVER_TIMEOUT_MS);
    } else if (previous !== undefined) {
      // Report a disconnect, because frames in flight on the old connection may be lost.
      if (previous.established) this.#events.disconnected(`switched to endpoint ${attempt.endpoint}`);
      previous.close('switched to a preferred endpoint');
    }
    this.#activate(attempt);
  }
}
