/**
 * The way to one peer: at most one connection that is used, dialed by this node, dialed again when it is lost.
 *
 * A peer may have several places, best first. They are tried in turn, and the first that answers is used; while it is not the best one, the better ones are tried now and then beside it.
 * The same place without TLS counts as a worse one, and is tried only where the way allows it.
 *
 * Invariants: while there is no established connection frames are refused, never queued (Raft sends them again, and stale ones help nobody); after all places have failed comes a growing,
 * jittered pause, after a refusal a long one; after `close` nothing happens.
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
  /** Where peers may be if they are not at their address on record: tried in turn with it until a peer has been reached. */
  readonly listed: ReadonlyMap<NodeId, string>;
  /** Opens a connection to a place and calls `ready` when bytes can be sent on it. @throws KvError when that can't even be tried */
  readonly dial: (place: string, ready: () => void) => PeerSocket;
  /** What the way to a place knows of who is there. */
  readonly vouchesFor: (place: string, socket: PeerSocket) => PeerVoucher | undefined;
  /** Where a peer without TLS is dialed; undefined: it has TLS, or must have it. */
  readonly plainAlternativeTo: (place: string) => string | undefined;
}

export interface OutgoingPeerEvents {
  connected(place: string): void;
  /** An established connection was lost. */
  disconnected(reason: string): void;
  /** Nothing answered at the peer's places. */
  unreachable(): void;
  /** An attempt at `place` failed, and the next one comes after `retryMs`. */
  failed(error: KvError, retryMs: number, place: string): void;
  /** A connection exists from now on; `gone` resolves when its socket has closed. */
  opened(connection: PeerConnection): void;
}

/** After its address has changed a peer is soon looked for there. */
const MOVED_MS = 500;
/** Frames wait for so long, at most, while a newer connection takes the place of an older one: less than an election timeout. */
const HAND_OVER_MS = 300;
const RENEWAL_ATTEMPTS = 3;
const HUNG_UP = 'it hung up on the TLS handshake, as a node does whose peerTls.mode is off';

interface Attempt {
  readonly connection: PeerConnection;
  readonly place: string;
  /** This node has refused the peer's certificate. */
  isDistrusted: boolean;
}

interface RenewalFailure {
  readonly error: KvError;
  readonly isRefusal: boolean;
  readonly isDistrusted: boolean;
}

interface Outcome {
  established(attempt: Attempt): void;
  /** `refusal`: why the peer, or somebody else in its place, turned the attempt down. */
  closed(attempt: Attempt, reason: string, refusal: KvError | undefined): void;
}

export class OutgoingPeer {
  readonly id: NodeId;
  readonly traffic = new PeerTraffic();
  /** On record, best first. */
  #places: readonly string[];
  /** Others that are tried. */
  readonly #listed: readonly string[];
  /** Which place is tried next. */
  #turn = 0;
  /** Where the peer answered last: a change of its address may name a place where it is not, or not yet. */
  #answeredAt: string | undefined;
  readonly #settings: OutgoingPeerSettings;
  readonly #events: OutgoingPeerEvents;
  readonly #backoff: Backoff;
  /** In use, or being established. */
  #current: Attempt | undefined;
  #retry: TimerHandle | undefined;
  /** To a better place than that of the connection in use. */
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

  /** Whether the peer is on record at a place. */
  isAt(place: string): boolean {
    return this.#places.includes(place);
  }

  /** Where the record, or the list of founders, has the peer. */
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

  /** Begins an attempt. */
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
   * The peer is, or will be, at another address. A connection that stands goes on until it breaks or the new address answers: the peer may move only when it is started anew, and until then its
   * answers, and with them the votes for its commits if it leads, need this way.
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
    // Under way to the old address: its end leads to the first new one.
    this.#turn = this.#current === undefined ? 0 : -1;
    if (this.#current !== undefined) this.#current.connection.destroy('the address changed');
    else this.hurry();
  }

  /** Ends a pause between attempts. */
  hurry(): void {
    if (this.#retry === undefined) return;
    this.#retry.cancel();
    this.connect();
  }

  /**
   * Replaces an encrypted connection by a new one, on which both ends judge each other's certificates again. No frame is lost, and the peer stays connected.
   * Resolves when that is over: to false when this node refused the peer's certificate and has closed the earlier connection as well. Where the peer refuses this node, the earlier connection stays.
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
      // The peer may have changed its certificates in the middle of the handshake.
      else continue;
      return !isDistrusted;
    }
  }

  /** Opens another connection to the place in use, and uses it. Resolves to why that failed. */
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
    // Another one is in use already.
    if (this.#current !== undefined && this.#current.connection !== connection) {
      if (reason === NOT_RENEWED) this.#events.disconnected(reason);
      return;
    }
    this.#current = undefined;
    if (connection.established) {
      const livedMs = this.#settings.ports.clock.monotonicMs() - this.#establishedMs;
      // A connection that breaks again and again right after its handshake must not be dialed at full speed.
      if (livedMs >= this.#settings.reconnectMaxMs) this.#backoff.reset();
      this.#events.disconnected(reason);
    } else if (refusal === undefined && !this.#closed && this.#isLastOfRound) this.#events.unreachable();
    // The peer ends the old connection when the better one begins.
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

  /** From now on, now and then, until the connection in use is to the best place. */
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
      // What was sent there arrives before the peer lets go, and what is sent here after that.
      attempt.connection.holdUntil(before.gone);
      before.renew(HAND_OVER_MS);
    } else if (before !== undefined) {
      // What is on its way there may be lost.
      if (before.established) this.#events.disconnected(`it is reached at ${attempt.place} now`);
      before.close('a better way was found');
    }
    this.#use(attempt);
  }
}
