/**
 * Keeps the writes of a session in order on their way through a node, so that a client can pipeline them.
 *
 * For example, a client sends writes 1, 2 and 3 without waiting, and the leader refuses write 1 because it is
 * handing over. If it forwarded write 2 a moment later, the client's retry of write 1 would come after it. So
 * the node refuses 2 and 3 too, and the client sends all three again.
 *
 * Each connection has its own order, and so has each peer that forwards writes. The writes of one session
 * with rising sequence numbers form a _pipeline_ there. A write takes a ticket when it arrives, and awaits
 * its `turn` before the node proposes or forwards it.
 *
 * Invariants:
 * - A write is sent on only after the earlier writes of its pipeline were sent on, or have failed for good.
 * - The writes in flight of a pipeline go to one leader, in the name of one login.
 * - No write is refused twice for the same earlier write. Its retry begins a new pipeline, and so does a
 *   write whose client no longer awaits the refused ones. A client holds new writes back while a retry waits.
 */
import { KvError } from '../foundation/errors.ts';
import type { MaybePromise } from '../foundation/record.ts';
import type { WriteId } from '../kv/model/command.ts';
import type { SessionTable } from '../kv/sessions.ts';
import { type Caller, NATS_CALLER } from './caller.ts';
import { isRetried } from './retried_errors.ts';

/** A client has one session at a time. The limit bounds what a connection with many can make a node keep. */
const SESSIONS_OF_A_CLIENT = 4;
const LOST = 'it was lost on its way to the leader';

type Sessions = Pick<SessionTable, 'has' | 'answers'>;

interface Pipeline {
  readonly session: number;
  lastSequence: number;
  /** The last ticket, and how many have not ended. */
  last: WriteTicket | undefined;
  pending: number;
  /** The number of writes that were sent on and await their result, with their term and login. */
  inFlight: number;
  lastSent: number;
  term: number;
  generation: number | undefined;
  /** The first write that has failed with an error that clients retry. */
  refused: { readonly sequence: number; readonly error: KvError } | undefined;
}

const orders = new WeakMap<Caller, SessionOrder>();

/** Returns the order of a client's connection. Plain NATS requests have no connection, and no order. */
export function orderOf(caller: Caller | undefined): SessionOrder | undefined {
  if (caller === undefined || caller === NATS_CALLER) return undefined;
  let order = orders.get(caller);
  if (order === undefined) {
    order = new SessionOrder(SESSIONS_OF_A_CLIENT);
    orders.set(caller, order);
  }
  return order;
}

export class SessionOrder {
  readonly #active = new Map<number, Pipeline>();
  /** The pipelines without a pending write, oldest first. */
  readonly #idle = new Map<number, Pipeline>();
  readonly #maxIdle: number;

  constructor(maxIdle: number) {
    this.#maxIdle = maxIdle;
  }

  /**
   * Returns a ticket, which the caller must `end`. A write has none without a session, or with a fingerprint:
   * the clients of an Idempotency-Key use many connections, and expect no order.
   * @param distance Of a forwarded write, as its ticket on the peer has it. A link between nodes may lose any
   * frame, and a write must not overtake a lost one.
   */
  begin(id: WriteId | undefined, sessions?: Sessions, distance?: number): WriteTicket | undefined {
    if (id === undefined || id.session === 0 || id.fingerprint !== undefined) return undefined;
    const { session, sequence } = id;
    let pipeline = this.#active.get(session) ?? this.#idle.get(session);
    if (pipeline?.pending === 0) this.#idle.delete(session);
    if (pipeline === undefined || !this.#continues(pipeline, id, sessions, distance)) {
      pipeline = newPipeline(session);
      if (distance) pipeline.refused = { sequence: sequence - 1, error: new KvError('UNAVAILABLE', LOST) };
    }
    if (pipeline.pending++ === 0) this.#active.set(session, pipeline);
    pipeline.lastSequence = sequence;
    pipeline.last = new WriteTicket(this, pipeline, sequence);
    return pipeline.last;
  }

  #continues(
    { lastSequence, refused }: Pipeline,
    id: WriteId,
    sessions: Sessions | undefined,
    distance: number | undefined,
  ): boolean {
    if (distance !== undefined) return distance > 0 && id.sequence - distance === lastSequence;
    if (id.sequence <= lastSequence || id.acknowledgedBelow > lastSequence) return false;
    if (refused === undefined) return true;
    // The client may have sent all refused writes again through another node.
    return !(sessions?.has(id.session) && sessions.answers({ ...id, sequence: lastSequence }));
  }

  /** Records the failure of a write that has not reached the node's service. */
  refuse(id: WriteId | undefined, error: unknown): void {
    this.begin(id)?.end(error);
  }

  /** Called when the last pending write of a pipeline has ended. */
  onIdle(pipeline: Pipeline): void {
    const { session } = pipeline;
    if (this.#active.get(session) !== pipeline) return;
    this.#active.delete(session);
    this.#idle.set(session, pipeline);
    if (this.#idle.size > this.#maxIdle) this.#idle.delete(this.#idle.keys().next().value!);
  }
}

/** Gives a write its ticket. */
export type TicketSource = Pick<SessionOrder, 'begin'>;

const newPipeline = (session: number): Pipeline => ({
  session,
  lastSequence: 0,
  last: undefined,
  pending: 0,
  inFlight: 0,
  lastSent: 0,
  term: 0,
  generation: undefined,
  refused: undefined,
});

export class WriteTicket {
  /** The generation of the user in whose name the write is logged. Undefined without authentication. */
  generation: number | undefined;
  readonly #order: SessionOrder;
  readonly #pipeline: Pipeline;
  readonly #sequence: number;
  #state: 'waiting' | 'sent' | 'ended' = 'waiting';
  #previous: WriteTicket | undefined;
  #wakeNext: (() => void) | undefined;

  constructor(order: SessionOrder, pipeline: Pipeline, sequence: number) {
    this.#order = order;
    this.#pipeline = pipeline;
    this.#sequence = sequence;
    this.#previous = pipeline.last;
    this.#skipDecided();
  }

  /** The error that this write must fail with, if the client is going to retry an earlier one. */
  get refusal(): KvError | undefined {
    const { refused } = this.#pipeline;
    if (refused === undefined || refused.sequence >= this.#sequence) return undefined;
    const { code, message, details } = refused.error;
    const why = `an earlier write of the session has failed, and must be retried first: ${message}`;
    return new KvError(code === 'TIMEOUT' ? 'UNAVAILABLE' : code, why, { details });
  }

  /** This write's sequence number minus that of the last write sent on, or 0 if none is in flight. */
  get distance(): number {
    return this.#pipeline.inFlight === 0 ? 0 : this.#sequence - this.#pipeline.lastSent;
  }

  /** @throws KvError the `refusal` */
  check(): void {
    const { refusal } = this;
    if (refusal !== undefined) throw refusal;
  }

  /**
   * Returns undefined if the write may be sent on now, and otherwise a promise, after which to ask again.
   * @throws KvError if the write could overtake an earlier one
   */
  turn({ term, leader }: { readonly term: number; readonly leader: number }): Promise<void> | undefined {
    this.check();
    const previous = this.#skipDecided();
    if (previous !== undefined)
      return new Promise((resolve) => {
        previous.#wakeNext = resolve;
      });
    const pipeline = this.#pipeline;
    // The writes in flight may yet be lost with their leader, or be refused when they are applied.
    if (pipeline.inFlight > 0 && pipeline.term !== term)
      throw new KvError('NO_LEADER', 'the leader has changed before earlier writes were committed', {
        details: leader === 0 ? {} : { leader },
      });
    if (pipeline.inFlight > 0 && pipeline.generation !== this.generation)
      throw new KvError('AUTH_STALE', 'the login has changed before earlier writes were committed');
    pipeline.term = term;
    pipeline.generation = this.generation;
    return undefined;
  }

  /** Call it once the write is on its way to the log, where no later one can pass it. Then `end` it. */
  sent(): void {
    this.#state = 'sent';
    this.#pipeline.inFlight++;
    this.#pipeline.lastSent = this.#sequence;
    this.#wakeNext?.();
  }

  /** Ends the ticket when the write settles, unless the one who has sent it on will. That saves a promise. */
  endWith(result: MaybePromise<unknown>): void {
    if (this.#state !== 'waiting') return;
    if (result instanceof Promise) result.then(this.end.bind(this), this.end.bind(this));
    else this.end();
  }

  /**
   * Takes the write's error, if any. Call it at once where a later write could go on before the promise of
   * this one rejects. A second call does nothing.
   */
  end(error?: unknown): void {
    if (this.#state === 'ended') return;
    const { refused } = this.#pipeline;
    if (isRetried(error) && (refused === undefined || refused.sequence > this.#sequence))
      this.#pipeline.refused = { sequence: this.#sequence, error };
    if (this.#state === 'sent') this.#pipeline.inFlight--;
    this.#state = 'ended';
    this.#wakeNext?.();
    if (--this.#pipeline.pending === 0) this.#order.onIdle(this.#pipeline);
  }

  /** Returns the nearest earlier write that still waits. */
  #skipDecided(): WriteTicket | undefined {
    while (this.#previous !== undefined && this.#previous.#state !== 'waiting')
      this.#previous = this.#previous.#previous;
    return this.#previous;
  }
}
