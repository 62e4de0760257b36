/**
 * A line holds the calls that later calls wait for, but may pass after a while: the updates of one key, or
 * the plain writes that are queued (write_order.ts).
 *
 * The edges between tickets cannot express that. In `update('a', f); put('a', 1); delete('a')`, the delete
 * would have an edge only to the put, and so would pass the update whenever the put does. In a line, each
 * call waits for all earlier places, and passes them only for a reason of its own.
 *
 * Invariants:
 * - The places are in the order of their tickets, and a call waits only for places up to its own sequence
 *   number. So lines form no cycle.
 * - A call waits at the newest of those places, and moves to the previous one when that is released. Places
 *   are normally released oldest first, so a wait costs the same however long the line is.
 */
import type { KvError } from '../../foundation/errors.ts';

/** What a line needs of a ticket. ticket.ts describes the fields. */
interface Member<T extends Member<T>> {
  readonly sequence: number;
  places: Place<T>[] | undefined;
  waitsAt: Map<Line<T>, Place<T>> | undefined;
  isAwaited: boolean;
  blockers: number;
  outage: KvError | undefined;
  unblock(): void;
}

export interface Place<T extends Member<T>> {
  readonly line: Line<T>;
  readonly ticket: T;
  /** The calls that wait for this place and all places before it. */
  readonly waiters: Set<T>;
  previous: Place<T> | undefined;
  next: Place<T> | undefined;
  /** This call and all before it in the line have started, and are of one `Scope.group`. */
  isOpen: boolean;
}

/** Whether the waiter may pass this place and all places before it. */
export type PassRule<T extends Member<T>> = (waiter: T, place: Place<T>) => boolean;

export class Line<T extends Member<T>> {
  /**
   * - `plain`: the plain writes that are queued or may be retried.
   * - `key`: the calls on one key that may await code of the application.
   * - `passers`: those updates in the line of a key that have passed others because of their `timeoutMs`.
   */
  readonly kind: 'plain' | 'key' | 'passers';
  first: Place<T> | undefined;
  passers: Line<T> | undefined;
  /** The sequence number of the newest call that has left the line of a key because of its `timeoutMs`. */
  passedUpTo = 0;
  #last: Place<T> | undefined;
  readonly #mayPass: PassRule<T>;
  readonly #onEmpty: (() => void) | undefined;

  constructor(kind: Line<T>['kind'], mayPass: PassRule<T>, onEmpty?: () => void) {
    this.kind = kind;
    this.#mayPass = mayPass;
    this.#onEmpty = onEmpty;
  }

  /** Makes the call wait for the places of earlier calls. */
  wait(ticket: T): void {
    if (ticket.waitsAt?.has(this)) return;
    ticket.blockers++;
    this.#move(ticket, this.#placeBefore(ticket));
  }

  /** Gives the call a place, for which later calls wait until it is released. */
  hold(ticket: T): void {
    const previous = this.#placeBefore(ticket);
    const next = previous === undefined ? this.first : previous.next;
    const place: Place<T> = { line: this, ticket, waiters: new Set(), previous, next, isOpen: false };
    this.#join(previous, place);
    this.#join(place, next);
    ticket.places ??= [];
    ticket.places.push(place);
  }

  release({ ticket, waiters, previous, next }: Place<T>): void {
    this.#join(previous, next);
    for (const waiter of waiters) {
      waiter.outage ??= ticket.outage;
      this.#move(waiter, previous);
    }
    if (this.first === undefined) this.#onEmpty?.();
  }

  /** Ends the call's wait in this line, if it may pass now. */
  recheck(waiter: T): void {
    const place = waiter.waitsAt?.get(this);
    if (place !== undefined && this.#mayPass(waiter, place)) this.leave(waiter);
  }

  /** Ends the call's wait in this line. REQUIRES: it waits here. */
  leave(waiter: T): void {
    this.#move(waiter, undefined);
  }

  #move(waiter: T, place: Place<T> | undefined): void {
    waiter.waitsAt?.get(this)?.waiters.delete(waiter);
    if (place === undefined || this.#mayPass(waiter, place)) {
      waiter.waitsAt?.delete(this);
      waiter.unblock();
      return;
    }
    place.waiters.add(waiter);
    place.ticket.isAwaited = true;
    waiter.waitsAt ??= new Map();
    waiter.waitsAt.set(this, place);
  }

  #placeBefore({ sequence }: T): Place<T> | undefined {
    let place = this.#last;
    while (place !== undefined && place.ticket.sequence > sequence) place = place.previous;
    return place;
  }

  #join(previous: Place<T> | undefined, next: Place<T> | undefined): void {
    if (previous === undefined) this.first = next;
    else previous.next = next;
    if (next === undefined) this.#last = previous;
    else next.previous = previous;
  }
}
