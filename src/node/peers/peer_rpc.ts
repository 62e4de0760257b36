/**
 * RPC between nodes over the transport: one request frame and one response frame, matched by id.
 *
 * Nodes use it for everything but Raft messages, such as forwarded writes and status queries. For example,
 * `rpc.call(leader, PEER_WRITE, command, timeoutMs)` resolves with the body that the leader's handler
 * returns, or rejects with the handler's error.
 *
 * After a restart, a node can still receive a response to a request that it sent before the restart. It
 * therefore starts its request ids at a random number each time, so that such a response matches no request.
 *
 * Invariants:
 * - Every request settles exactly once: on its response, at its deadline, or when the connection to the peer
 *   is lost, since no response could arrive then.
 * - Frames may be lost, so an unanswered request that may write fails with `maybeApplied`.
 */
import * as z from 'zod';
import type { Transport } from '../../../transports/transport.ts';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { PendingMap } from '../../foundation/maps/pending_map.ts';
import type { Random } from '../../foundation/ports.ts';
import type { NodeId } from '../../raft/types.ts';
import { SessionOrder, type TicketSource, type WriteTicket } from '../../service/session_order.ts';
import { asKvError } from '../../wire/error_codec.ts';
import {
  decodeJson,
  decodeRequest,
  decodeResponse,
  encodeRequest,
  encodeResponse,
  PEER_HASH,
  PEER_LEASE_RENEW,
  PEER_MEMBERS,
  PEER_SNAPSHOT,
  PEER_SNAPSHOT_READ,
  PEER_STATUS,
  type PeerOperation,
} from '../../wire/peer_codec.ts';

/** The maximum number of incoming requests in progress, across all peers. Further requests are rejected. */
const MAX_INCOMING = 65_536;
/** For so many idle sessions of each peer, a node remembers the last forwarded write. */
const MAX_IDLE_SESSIONS = 4_096;
/**
 * The number of random bytes in the first request id. It is small enough that the ids remain safe integers as
 * they count up.
 */
const ID_BYTES = 6;
/**
 * Release 0.9.0 has no field for the `distance` of a forwarded write. It carries one more than the distance
 * in the id, in multiples of this unit. No counter gets that far. A mark cut to its maximum costs one retry.
 */
const MARK_UNIT = 2 ** 49;
const MAX_MARK = 15;

const STATUS_TIMEOUT_MS = 1_000;
const EMPTY_BODY = new Uint8Array(0);
const tracesSchema = lazy(() => z.object({ traces: z.literal(true) }));

/** Operations that are safe to repeat, so their failures never carry `maybeApplied`. */
const IDEMPOTENT_OPERATIONS: ReadonlySet<PeerOperation> = new Set([
  PEER_STATUS,
  PEER_MEMBERS,
  PEER_SNAPSHOT,
  PEER_SNAPSHOT_READ,
  PEER_HASH,
  PEER_LEASE_RENEW,
]);

interface PendingCall {
  readonly peer: NodeId;
  readonly operation: PeerOperation;
  readonly deadlineMs: number;
  readonly resolve: (body: Uint8Array) => void;
  readonly reject: (error: KvError) => void;
}

type PeerRequestHandler = (
  operation: PeerOperation,
  body: Uint8Array,
  timeoutMs: number,
  order: TicketSource | undefined,
) => Promise<Uint8Array>;

export class PeerRpc {
  /** Whether the peer is known to read a request's `distance`. Any other gets a mark, which all read. */
  readsDistance: (peer: NodeId) => boolean = () => false;
  readonly #transport: Transport;
  readonly #nowMs: () => number;
  readonly #handle: PeerRequestHandler;
  readonly #breaker: CircuitBreaker;
  readonly #pending = new PendingMap<number, PendingCall>();
  /** The order of the writes that each peer forwards. */
  readonly #orders = new Map<NodeId, SessionOrder>();
  readonly #tracingPeers = new Set<NodeId>();
  /**
   * For each connected peer, the value of `#lastId` when that peer's latest response arrived. If a request
   * has a higher id, the peer has answered nothing at all since it was sent. Only the timeouts of such
   * requests count towards the circuit breaker.
   */
  readonly #lastIdAtResponse = new Map<NodeId, number>();
  #lastId: number;
  #incoming = 0;
  #closed = false;

  constructor(transport: Transport, nowMs: () => number, random: Random, handle: PeerRequestHandler) {
    this.#lastId = random.bytes(ID_BYTES).reduce((number, byte) => number * 256 + byte, 0);
    this.#breaker = new CircuitBreaker(nowMs);
    this.#transport = transport;
    this.#nowMs = nowMs;
    this.#handle = handle;
  }

  /**
   * @throws KvError UNAVAILABLE if the peer is unreachable, TIMEOUT if it does not respond, or the peer's own
   * error
   * @param ticket Of a write that is forwarded. It learns when the transport has taken the write.
   */
  call(
    peer: NodeId,
    operation: PeerOperation,
    body: Uint8Array,
    timeoutMs: number,
    ticket?: WriteTicket,
  ): Promise<Uint8Array> {
    if (!this.#breaker.allowsCall(peer))
      return Promise.reject(new KvError('UNAVAILABLE', `node ${peer} is not responding; try again later`));
    const id = ++this.#lastId;
    const distance = ticket?.distance;
    const request = { id, operation, distance, timeoutMs: Math.ceil(timeoutMs), body };
    if (distance !== undefined && !this.readsDistance(peer)) {
      request.id += MARK_UNIT * Math.min(distance + 1, MAX_MARK);
      request.distance = undefined;
    }
    const sent = this.#transport.send(peer, encodeRequest(request));
    if (!sent)
      return Promise.reject(new KvError('UNAVAILABLE', `node ${peer} is unreachable from this node`));
    ticket?.sent();
    return new Promise((resolve, reject) => {
      this.#pending.set(id, { peer, operation, deadlineMs: this.#nowMs() + timeoutMs, resolve, reject });
    });
  }

  onRequest(from: NodeId, payload: Uint8Array): void {
    const request = decodeRequest(payload);
    const answer = (parts: Uint8Array[]): void => {
      this.#incoming--;
      if (!this.#closed) this.#transport.send(from, parts);
    };
    this.#incoming++;
    if (this.#incoming > MAX_INCOMING) {
      const error = new KvError('OVERLOADED', 'too many requests from other nodes');
      return answer(encodeResponse({ id: request.id, ok: false, error }));
    }
    const mark = Math.floor(request.id / MARK_UNIT);
    const tickets = this.#ticketsOf(from, mark === 0 ? request.distance : mark - 1);
    this.#handle(request.operation, request.body, request.timeoutMs, tickets).then(
      (body) => answer(encodeResponse({ id: request.id, ok: true, body })),
      (error) => answer(encodeResponse({ id: request.id, ok: false, error: asKvError(error) })),
    );
  }

  #ticketsOf(peer: NodeId, distance: number | undefined): TicketSource | undefined {
    if (distance === undefined) return undefined;
    const order = this.#orders.get(peer) ?? new SessionOrder(MAX_IDLE_SESSIONS);
    this.#orders.set(peer, order);
    return { begin: (id) => order.begin(id, undefined, distance) };
  }

  onResponse(from: NodeId, payload: Uint8Array): void {
    const answer = decodeResponse(payload);
    // Even a response to a timed-out call shows that the peer is responsive.
    this.#breaker.reset(from);
    this.#lastIdAtResponse.set(from, this.#lastId);
    const id = answer.id % MARK_UNIT;
    const pending = this.#pending.get(id);
    if (pending === undefined || pending.peer !== from) return;
    this.#pending.delete(id);
    if (answer.ok) pending.resolve(answer.body);
    else pending.reject(answer.error);
  }

  /**
   * Asks a newly connected peer whether it has tracing enabled. Only such peers may be sent
   * PEER_TRACED_WRITE.
   */
  probeTracing(peer: NodeId): void {
    this.call(peer, PEER_STATUS, EMPTY_BODY, STATUS_TIMEOUT_MS)
      .then((body) => {
        if (tracesSchema().safeParse(decodeJson(body)).success) this.#tracingPeers.add(peer);
      })
      // On failure, writes are forwarded to this peer without trace context.
      .catch(() => undefined);
  }

  isTracing(peer: NodeId): boolean {
    return this.#tracingPeers.has(peer);
  }

  onDisconnect(peer: NodeId): void {
    // Forget that the peer supports tracing, because it may reconnect without a tracer.
    this.#tracingPeers.delete(peer);
    this.#breaker.reset(peer);
    this.#lastIdAtResponse.delete(peer);
    for (const [id, pending] of this.#pending) {
      if (pending.peer === peer)
        this.#fail(id, pending, 'UNAVAILABLE', `the connection to node ${peer} was lost`);
    }
  }

  sweep(): void {
    const nowMs = this.#nowMs();
    for (const [id, pending] of this.#pending) {
      if (pending.deadlineMs > nowMs) continue;
      // Count the timeout towards the circuit breaker only if the peer has answered nothing since this
      // request was sent. Otherwise the peer is merely busy, and can still serve calls with longer timeouts.
      if (id > (this.#lastIdAtResponse.get(pending.peer) ?? 0)) this.#breaker.recordTimeout(pending.peer);
      this.#fail(id, pending, 'TIMEOUT', `the request to node ${pending.peer} timed out`);
    }
  }

  close(): void {
    this.#closed = true;
    for (const [id, pending] of this.#pending) this.#fail(id, pending, 'UNAVAILABLE', 'the node is stopping');
  }

  #fail(id: number, pending: PendingCall, code: 'UNAVAILABLE' | 'TIMEOUT', message: string): void {
    this.#pending.delete(id);
    const isIdempotent = IDEMPOTENT_OPERATIONS.has(pending.operation);
    pending.reject(new KvError(code, message, { maybeApplied: !isIdempotent }));
  }
}

const MAX_CONSECUTIVE_TIMEOUTS = 5;
const OPEN_MS = 1_000;

interface Circuit {
  timeouts: number;
  /**
   * While the circuit is open, all calls to the peer are rejected until this time. After it, one call is let
   * through to probe the peer, and this time moves on by `OPEN_MS`.
   */
  openUntilMs: number;
}

/**
 * Fails calls fast when a peer is connected but unresponsive. After `MAX_CONSECUTIVE_TIMEOUTS` timeouts the
 * circuit opens and allows one probe call per second until the peer responds.
 *
 * A disconnected peer needs no breaker, because the transport fails the send immediately
 * (docs/internals/decisions/0018_a_circuit_breaker_of_our_own.md).
 *
 * Invariants:
 * - Any response, even an error or a late one, closes the circuit immediately. So does a disconnect.
 * - A rejected call is never sent.
 * - There is at most one circuit per peer.
 */
export class CircuitBreaker {
  readonly #nowMs: () => number;
  /**
   * The circuit of each peer that has had a call time out since its last response. Other peers have no entry.
   */
  readonly #circuits = new Map<NodeId, Circuit>();

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Whether a call to the peer may be sent now. */
  allowsCall(peer: NodeId): boolean {
    const circuit = this.#circuits.get(peer);
    if (circuit === undefined || circuit.timeouts < MAX_CONSECUTIVE_TIMEOUTS) return true;
    const nowMs = this.#nowMs();
    if (nowMs < circuit.openUntilMs) return false;
    // Let this call through to probe whether the peer responds again. The call's own timeout may be long, so
    // do not wait for it: allow the next probe after `OPEN_MS`.
    circuit.openUntilMs = nowMs + OPEN_MS;
    return true;
  }

  /** Records that a call to the peer timed out. */
  recordTimeout(peer: NodeId): void {
    const circuit = this.#circuits.get(peer) ?? { timeouts: 0, openUntilMs: 0 };
    circuit.timeouts++;
    // Open the circuit only at the timeout that reaches the limit. Calls that were sent earlier keep timing
    // out afterwards, and must not postpone the next call that probes the peer.
    if (circuit.timeouts === MAX_CONSECUTIVE_TIMEOUTS) circuit.openUntilMs = this.#nowMs() + OPEN_MS;
    this.#circuits.set(peer, circuit);
  }

  /**
   * Closes the circuit. Called on any response, however late. Also called on a disconnect, after which the
   * transport fails calls immediately without the breaker.
   */
  reset(peer: NodeId): void {
    if (this.#circuits.size > 0) this.#circuits.delete(peer);
  }
}

/** @throws KvError PROTOCOL */
export function parsePeerJson<T>(schema: z.ZodType<T>, body: Uint8Array): T {
  const result = schema.safeParse(decodeJson(body));
  if (result.success) return result.data;
  throw new KvError('PROTOCOL', `a node sent an unexpected message: ${z.prettifyError(result.error)}`);
}
