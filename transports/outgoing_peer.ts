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
 * - No attempt starts after `close`.
 */

import { KvError } from '../src/errors.ts';
import { peerPlaces } from '../src/foundation/address.ts';
import type { TimerHandle } from '../src/ports.ts';
import type { NodeId } from '../src/raft/types.ts';
import { Backoff } from './backoff.ts';
import {
  CLOSED_BY_PEER,
  NOT_RENEWED,
  PeerConnection,
  type PeerConnectionSettings,
} from './peer_connection.ts';
import { decodeWelcome, encodeHello, encodeRefusal } from './peer_handshake.ts';
import { PeerTraffic } from './peer_traffic.ts';
import { type PeerSocket, type PeerVoucher, recordedPlace } from './way.ts';

export interface OutgoingPeerSettings extends PeerConnectionSettings {
  readonly id: NodeId;
  readonly clusterId: bigint;
  readonly reconnectMinMs: number;
  readonly reconnectMaxMs: number;
  readonly refusedRetryMs: number;
  readonly betterWayMs: number;
  /** Fallback peer addresses, tried after the registered address until the peer has been reached. */
  readonly listed: ReadonlyMap<NodeId, string>;
  /**
   * Connects to an endpoint and calls `ready` once the socket is writable.
   * @throws KvError if the attempt cannot be started.
   */
  readonly dial: (place: string, ready: () => void) => PeerSocket;
  /** Returns the connector's evidence of the remote peer's identity, if any. */
  readonly vouchesFor: (place: string, socket: PeerSocket) => PeerVoucher | undefined;
  /** Returns the plaintext fallback for an endpoint, or undefined if none is allowed. */
  readonly plainAlternativeTo: (place: string) => string | undefined;
}

export interface OutgoingPeerEvents {
  connected(place: string): void;
  /** An established connection was lost. */
  disconnected(reason: string): void;
  /** None of the peer's endpoints responded. */
  unreachable(): void;
  /** A connection attempt failed. The next one starts after `retryMs`. */
  failed(error: KvError, retryMs: number, place: string): void;
  /** A connection was created. Its `gone` promise resolves when the socket closes. */
  opened(connection: PeerConnection): void;
}

/** Maximum delay before probing a peer's new address. */
const MOVED_MS = 500;
/** Maximum time that frames are held while a connection is replaced. Below the election timeout. */
const HAND_OVER_MS = 300;
const RENEWAL_ATTEMPTS = 3;
const HUNG_UP = 'it hung up on the TLS handshake, as a node does whose peerTls.mode is off';

interface Attempt {
  readonly connection: PeerConnection;
  readonly place: string;
  /** True if this node rejected the peer's certificate. */
  isDistrusted: boolean;
}

interface RenewalFailure {
  readonly error: KvError;
  readonly isRefusal: boolean;
  readonly isDistrusted: boolean;
}

interface Outcome {
  established(attempt: Attempt): void;
  /** `refusal` is set if either side rejected the handshake. */
  closed(attempt: Attempt, reason: string, refusal: KvError | undefined): void;
}

export class OutgoingPeer {
  readonly id: NodeId;
  readonly traffic = new PeerTraffic();
  /** The peer's registered endpoints, most preferred first. */
  #places: readonly string[];
  /** Fallback endpoints from the configuration. */
  readonly #listed: readonly string[];
  /** Index into `#candidates` of the next endpoint to dial. */
  #turn = 0;
  /** The last endpoint that worked. Kept because a new address may be wrong or not yet live. */
  #answeredAt: string | undefined;
  readonly #settings: OutgoingPeerSettings;
  readonly #events: OutgoingPeerEvents;
  readonly #backoff: Backoff;
  /** The active connection, or the attempt to establish one. */
  #current: Attempt | undefined;
  #retry: TimerHandle | undefined;
  /** A pending replacement for the active connection: a better endpoint or a TLS renewal. */
  #better: Attempt | undefined;
  #betterTimer: TimerHandle | undefined;
  #renewal: Promise<boolean> | undefined;
  #establishedMs = 0;
  #closed = false;

  constructor(id: NodeId, address: string, settings: OutgoingPeerSettings, events: OutgoingPeerEvents) {
    this.id = id;
    this.#places = peerPlaces(address);
    this.#listed = peerPlaces(settings.listed.get(id) ?? address);
    this.#settings = settings;
    this.#events = events;
    this.#backoff = new Backoff(settings.reconnectMinMs, settings.reconnectMaxMs, settings.ports.random);
  }

  get connected(): boolean {
    return this.#current?.connection.established === true;
  }

  get queuedBytes(): number {
    return this.#current?.connection.queuedBytes ?? 0;
  }

  /** Returns whether the endpoint is registered for this peer. */
  isAt(place: string): boolean {
    return this.#places.includes(place);
  }

  /** The peer's endpoints from the membership record and from the initial member list. */
  get knownPlaces(): readonly string[] {
    return [...this.#places, ...this.#listed];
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
    const place = this.#candidates[this.#turn] ?? this.#places[0]!;
    try {
      this.#current = this.#open(place, {
        established: (attempt) => this.#use(attempt),
        closed: (attempt, reason, refusal) => this.#lost(attempt, reason, refusal),
      });
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      this.#retryLater(error, place);
    }
  }

  /**
   * Updates the peer's address. An established connection stays until it breaks or the new address responds.
   * The peer may move only when it restarts, and until then it needs this node's responses, for example to
   * commit as leader.
   */
  moveTo(address: string): void {
    const places = peerPlaces(address);
    if (places.join() === this.#places.join()) return;
    this.#places = places;
    if (this.connected) {
      this.#lookForBetter(MOVED_MS);
      return;
    }
    this.#backoff.reset();
    // Aborting a pending attempt increments the index, so -1 selects the first new endpoint.
    this.#turn = this.#current === undefined ? 0 : -1;
    if (this.#current !== undefined) this.#current.connection.destroy('the address changed');
    else this.hurry();
  }

  /** Skips the remaining backoff delay, if any. */
  hurry(): void {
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
    this.#betterTimer?.cancel();
    this.#better?.connection.destroy(reason);
    this.#current?.connection.destroy(reason);
  }

  async #renew(): Promise<boolean> {
    for (let attempt = 1; ; attempt++) {
      const before = this.#current;
      if (this.#closed || before?.connection.encrypted !== true || !before.connection.established)
        return true;
      const failure = await this.#openBeside(before.place);
      if (failure === undefined || this.#closed) return true;
      const { error, isRefusal, isDistrusted } = failure;
      if (!this.connected) this.#retryLater(error, before.place);
      else if (isRefusal && !isDistrusted)
        this.#events.failed(error, this.#settings.betterWayMs, before.place);
      else if (isDistrusted || attempt === RENEWAL_ATTEMPTS) this.#current?.connection.close(error.message);
      // Retry: the peer may have reloaded its certificates during the handshake.
      else continue;
      return !isDistrusted;
    }
  }

  /** Opens a second connection to the endpoint and switches to it. Resolves to the failure, if any. */
  #openBeside(place: string): Promise<RenewalFailure | undefined> {
    const other = this.#better;
    this.#better = undefined;
    other?.connection.destroy('the connection in use is renewed');
    return new Promise((resolve) => {
      this.#better = this.#open(place, {
        established: (attempt) => {
          this.#switchTo(attempt);
          resolve(undefined);
        },
        closed: (attempt, reason, refusal) => {
          if (this.#better !== attempt) {
            this.#lost(attempt, reason, refusal);
            return;
          }
          this.#better = undefined;
          const error = refusal ?? new KvError('UNAVAILABLE', `${place}: ${reason}`);
          resolve({ error, isRefusal: refusal !== undefined, isDistrusted: attempt.isDistrusted });
        },
      });
    });
  }

  get #candidates(): readonly string[] {
    const known = this.#answeredAt;
    const others = known === undefined ? this.#listed : this.isAt(known) ? [] : [known, ...this.#listed];
    return [...new Set([...this.#places, ...others])].flatMap((place) => {
      const plain = this.#settings.plainAlternativeTo(place);
      return plain === undefined ? [place] : [place, plain];
    });
  }

  #open(place: string, outcome: Outcome): Attempt {
    const settings = this.#settings;
    let refusal: KvError | undefined;
    let isReady = false;
    const socket = settings.dial(place, () => {
      isReady = true;
      const claim = { id: this.id, places: [recordedPlace(place)] };
      const objection = settings.vouchesFor(place, socket)?.objectionTo?.(claim);
      if (objection === undefined) {
        connection.sendHandshake(encodeHello(settings.clusterId, settings.id, this.id));
        return;
      }
      const { code, message } = objection;
      refusal = new KvError(code, `refused ${place}: ${message}`);
      attempt.isDistrusted = true;
      connection.refuse(encodeRefusal(code, message), 'refused');
    });
    const connection = new PeerConnection(socket, settings, {
      handshake: (payload) => {
        refusal = this.#refusalIn(payload, place);
        if (refusal !== undefined) {
          connection.close('refused');
          return;
        }
        connection.establish();
        outcome.established(attempt);
      },
      data: () => {
        throw new KvError('PROTOCOL', 'data from the accepting end');
      },
      renew: () => void this.renew(),
      answered: (roundTripMs) => this.traffic.roundTripSeconds.observe(roundTripMs / 1_000),
      closed: (reason) => {
        const hungUp = connection.encrypted && !isReady && reason === CLOSED_BY_PEER;
        outcome.closed(attempt, hungUp ? HUNG_UP : reason, refusal);
      },
    });
    const attempt: Attempt = { connection, place, isDistrusted: false };
    this.#events.opened(connection);
    return attempt;
  }

  #refusalIn(payload: Uint8Array, place: string): KvError | undefined {
    const answer = decodeWelcome(payload);
    if ('code' in answer) return new KvError(answer.code, `refused by ${place}: ${answer.message}`);
    const { clusterId, id } = answer;
    if (clusterId === this.#settings.clusterId && id === this.id) return undefined;
    return new KvError('CLUSTER_MISMATCH', `${place} is node ${id} of cluster ${clusterId}`);
  }

  #use(attempt: Attempt): void {
    this.#current = attempt;
    this.#establishedMs = this.#settings.ports.clock.monotonicMs();
    this.#answeredAt = recordedPlace(attempt.place);
    this.#turn = 0;
    this.#events.connected(attempt.place);
    this.#lookForBetter();
  }

  #lost({ connection, place }: Attempt, reason: string, refusal: KvError | undefined): void {
    // This connection has already been replaced.
    if (this.#current !== undefined && this.#current.connection !== connection) {
      if (reason === NOT_RENEWED) this.#events.disconnected(reason);
      return;
    }
    this.#current = undefined;
    if (connection.established) {
      const livedMs = this.#settings.ports.clock.monotonicMs() - this.#establishedMs;
      // Reset the backoff only after a stable connection, so that a flapping one is not redialed at full
      // speed.
      if (livedMs >= this.#settings.reconnectMaxMs) this.#backoff.reset();
      this.#events.disconnected(reason);
    } else if (refusal === undefined && !this.#closed && this.#isLastOfRound) this.#events.unreachable();
    // Do not redial yet: the peer closes the old connection when it accepts the replacement.
    if (this.#better !== undefined) return;
    const error = refusal ?? new KvError('UNAVAILABLE', `${place}: ${reason}`);
    this.#retryLater(error, place, connection.established);
  }

  get #isLastOfRound(): boolean {
    return this.#turn + 1 >= this.#candidates.length;
  }

  #retryLater(error: KvError, place: string, wasEstablished = false): void {
    if (this.#closed) return;
    const { refusedRetryMs, ports } = this.#settings;
    let retryMs = 0;
    if (wasEstablished || this.#isLastOfRound) {
      this.#turn = 0;
      retryMs = this.#backoff.nextMs();
      if (error.code !== 'UNAVAILABLE') retryMs = Math.max(retryMs, refusedRetryMs);
    } else this.#turn++;
    this.#retry = ports.timers.after(retryMs, () => this.connect());
    this.#events.failed(error, retryMs, place);
  }

  /** Probes better endpoints periodically, until the preferred one is in use. */
  #lookForBetter(firstMs = Number.POSITIVE_INFINITY): void {
    this.#betterTimer?.cancel();
    const { betterWayMs, ports } = this.#settings;
    if (this.#closed || this.#current?.place === this.#places[0]) return;
    const waitMs = Math.min(firstMs, betterWayMs) * (0.5 + ports.random.next() / 2);
    this.#betterTimer = ports.timers.after(waitMs, () => this.#tryBetter(0));
  }

  #tryBetter(at: number): void {
    const place = this.#places[at];
    const isBetter = place !== undefined && place !== this.#current?.place;
    if (!this.connected || this.#better !== undefined || !isBetter) {
      this.#lookForBetter();
      return;
    }
    try {
      this.#better = this.#open(place, {
        established: (attempt) => this.#switchTo(attempt),
        closed: (attempt, reason, refusal) => {
          if (this.#better === attempt)
            this.#notBetter(at, refusal ?? new KvError('UNAVAILABLE', `${place}: ${reason}`));
          else this.#lost(attempt, reason, refusal);
        },
      });
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      this.#tryBetter(at + 1);
    }
  }

  #notBetter(at: number, error: KvError): void {
    this.#better = undefined;
    if (this.#closed) return;
    if (this.connected) this.#tryBetter(at + 1);
    else this.#retryLater(error, this.#places[at] ?? '');
  }

  #switchTo(attempt: Attempt): void {
    const before = this.#current?.connection;
    this.#better = undefined;
    this.#current = attempt;
    const isSamePlace = recordedPlace(this.#answeredAt ?? '') === recordedPlace(attempt.place);
    if (before?.established === true && isSamePlace && attempt.connection.encrypted) {
      // Preserve frame order: hold new frames until the peer has drained and closed the old connection.
      attempt.connection.holdUntil(before.gone);
      before.renew(HAND_OVER_MS);
    } else if (before !== undefined) {
      // Report a disconnect, because frames in flight on the old connection may be lost.
      if (before.established) this.#events.disconnected(`it is reached at ${attempt.place} now`);
      before.close('a better way was found');
    }
    this.#use(attempt);
  }
}
