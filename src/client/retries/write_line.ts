/**
 * Keeps a channel's writes in the order of their calls while some of them are retried. Every channel that
 * retries uses it: the cluster's client, and a member's own store.
 *
 * A node keeps the writes of one connection in their order (service/session_order.ts), so they need not wait
 * for each other's answers. A write overtakes another only through a second connection, or while that one
 * waits for its retry.
 *
 * Invariants:
 * - All writes in flight share one connection, and were sent in the order of their calls.
 * - No write is sent while an earlier one waits.
 * - After a failed attempt, one write at a time is sent until one settles, so a node that refuses writes
 *   does not get the whole line again.
 */

/** The writes on a former leader get this long to end, before they are sent to the new one. */
const HANDOVER_MS = 100;

export interface WriteConnection {
  readonly usable: boolean;
  /** Fails the attempts of all writes in flight, so that they can be sent again. */
  abandonWrites(reason: string): void;
}

/** A write's place in the line, from its call until it has settled. */
export interface LineTicket {
  previous: LineTicket | undefined;
  next: LineTicket | undefined;
  isInFlight: boolean;
  /** Called when the write may no longer be held. */
  wake: (() => void) | undefined;
}

/** Another attempt follows one that has `failed` or `timedOut`. */
export type AttemptOutcome = 'settled' | 'failed' | 'timedOut';

export class WriteLine<Connection extends WriteConnection> {
  /** True from a failed attempt until the last write in flight has settled. */
  isRecovering = false;
  #first: LineTicket | undefined;
  #last: LineTicket | undefined;
  #inFlight = 0;
  #connection: Connection | undefined;
  /** Since when a write has waited for the answers of a node that no longer leads. */
  #deposedAtMs: number | undefined;

  /** The connection that the next write has to take, if any. */
  get connection(): Connection | undefined {
    return this.#inFlight > 0 ? this.#connection : undefined;
  }

  enter(): LineTicket {
    const ticket = { previous: this.#last, next: undefined, isInFlight: false, wake: undefined };
    this.#link(this.#last, ticket);
    this.#last = ticket;
    return ticket;
  }

  /** Call it when the write has settled. REQUIRES: it is not in flight. */
  leave({ previous, next }: LineTicket): void {
    this.#link(previous, next);
    next?.wake?.();
  }

  /** Whether a write has to wait. The writes in flight end first if another node leads now. */
  isHeld({ previous }: LineTicket, leader?: Connection): boolean {
    if (previous?.isInFlight === false) return true;
    const { connection } = this;
    if (connection === undefined) return false;
    return this.isRecovering || !connection.usable || isDeposed(connection, leader);
  }

  sent(ticket: LineTicket, connection: Connection): void {
    this.#inFlight++;
    this.#connection = connection;
    ticket.isInFlight = true;
    ticket.next?.wake?.();
  }

  ended(ticket: LineTicket, outcome: AttemptOutcome): void {
    ticket.isInFlight = false;
    this.#inFlight--;
    if (outcome !== 'settled') this.isRecovering = true;
    else if (this.#inFlight === 0) this.isRecovering = false;
    // The retry waits for the later writes, which a node that hangs would hold for their whole timeout.
    if (outcome === 'timedOut') this.connection?.abandonWrites('has not answered an earlier write');
    if (this.#inFlight === 0) this.#first?.wake?.();
  }

  sweep(leader: Connection | undefined, nowMs: number): void {
    const { connection } = this;
    if (this.#last?.isInFlight !== false || connection === undefined || !isDeposed(connection, leader)) {
      this.#deposedAtMs = undefined;
      return;
    }
    this.#deposedAtMs ??= nowMs;
    if (nowMs - this.#deposedAtMs >= HANDOVER_MS) connection.abandonWrites('is not the leader');
  }

  #link(previous: LineTicket | undefined, next: LineTicket | undefined): void {
    if (previous === undefined) this.#first = next;
    else previous.next = next;
    if (next === undefined) this.#last = previous;
    else next.previous = previous;
  }
}

const isDeposed = (connection: WriteConnection, leader: WriteConnection | undefined): boolean =>
  leader !== undefined && leader !== connection;
