/**
 * Makes one store's writes take effect in the order of their calls (decision 36).
 *
 * The channel keeps commands in order, which is enough for a plain write such as `put`. A call that reads
 * before it writes sends its command late, so it takes a ticket on its keys, and later calls for those keys
 * wait for that ticket. A plain write that has to wait holds up all later calls, whatever their keys.
 * function_waits.ts limits the waits for the application's functions, and clearing.ts those for a clear.
 *
 * Invariants:
 * - A ticket takes all its keys within its call, and waits only for earlier ones, so none form a cycle.
 * - Tickets decide only when a call runs. Its comparisons decide whether it commits.
 * - Nothing refers to a ticket once it and those before it have ended.
 */
import { ChurnMap } from '../../foundation/churn_map.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { cancelled, onAbort } from '../requests/call_options.ts';
import type { CallOptions } from '../types/store_types.ts';
import type { Clearing } from './clearing.ts';
import { FunctionWaits } from './function_waits.ts';
import { Ticket } from './ticket.ts';
import { contains, covers, type NameRange, overlap, PLAIN, type Scope } from './write_scope.ts';

/** A call waits for the end of further clears, or a burst of clears and puts would cost their product. */
const MAX_SWEEPS = 4;
const NONE: readonly never[] = [];

/** Gets the call's options, with the time that the wait has left. */
export type TicketWork<O, T> = (options: O, ticket: Ticket) => MaybePromise<T>;

export class WriteOrder {
  /** Counts the tickets that were taken. */
  sequence = 0;
  /** No call is pending, and the store is not closing. A field, because every plain write reads it. */
  isIdle = true;
  /** As the options of a plain write, says that its caller has the ticket. */
  readonly hasTicket: CallOptions = {};
  /** A plain write takes no ticket unless it has to wait: the channel keeps such writes in order. */
  lastPlainWrite: Promise<unknown> | undefined;
  readonly functions: FunctionWaits;
  readonly #ports: Ports;
  readonly #defaultTimeoutMs: number;
  readonly #lastOfKey = new ChurnMap<string, Ticket>();
  readonly #lastOfRange = new Map<NameRange, Ticket>();
  /** The plain writes that have not sent their commands, except those that another of them waits for. */
  readonly #held = new Set<Ticket>();
  /** The clears that have not ended, in the order of their calls. */
  readonly #clears = new Map<Ticket, Clearing>();
  #pending = 0;
  /** The only ticket. Its keys enter the maps when another call looks, so a lone caller hashes none. */
  #unlisted: Ticket | undefined;
  #onDrained: (() => void) | undefined;

  constructor(ports: Ports, defaultTimeoutMs: number) {
    this.#ports = ports;
    this.#defaultTimeoutMs = defaultTimeoutMs;
    this.functions = new FunctionWaits(ports.timers, {
      endTicket: (ticket) => this.#endTicket(ticket),
      endCall: (ticket) => this.#endCall(ticket),
    });
  }

  /** The number of entries that it keeps. */
  get size(): number {
    return this.#lastOfKey.size + this.#lastOfRange.size + this.#clears.size + this.#held.size;
  }

  /** The number of calls and sweeps that have not ended. */
  get pending(): number {
    return this.#pending;
  }

  /** @throws KvError CLOSED */
  checkOpen(): void {
    if (this.#onDrained !== undefined) throw new KvError('CLOSED', 'the store was closed');
  }

  /** Whether a plain write can be sent at once. */
  isFree(scope: Scope): boolean {
    for (const clearing of this.#clears.values()) if (clearing.keysAtRisk(scope).length > 0) return false;
    return this.#onDrained === undefined && this.#lastOf(scope).size === 0;
  }

  /**
   * Runs `work` in its ticket: within this call, if it has no earlier ticket to wait for.
   * @throws KvError CLOSED, CANCELLED, TIMEOUT, or what `work` throws
   */
  run<O extends CallOptions, T>(scope: Scope, options: O, work: TicketWork<O, T>): Promise<T> {
    if (this.isIdle) {
      this.#unlisted = this.#newTicket(scope, undefined);
      return this.#start(this.#unlisted, options, work);
    }
    const ticket = this.#newTicket(scope, this.#earlierThan(scope));
    this.#list(ticket);
    return this.#startOrWait(ticket, options, work);
  }

  /** Runs a clear after the earlier calls in its ranges. Only later calls with a range wait for its end. */
  clear(clearing: Clearing, options: CallOptions): Promise<void> {
    const scope = { ranges: clearing.ranges };
    const ticket = this.#newTicket(scope, this.#earlierThan(scope));
    this.#clears.set(ticket, clearing);
    return clearing.run(this.afterPlainWrites(), options.signal, (work) =>
      this.#startOrWait(ticket, options, work),
    );
  }

  /** Resolves when the clears in the range that precede the ticket have ended. Undefined without any. */
  clearsBefore(ticket: Ticket, range: NameRange): Promise<unknown> | undefined {
    if (this.#clears.size === 0) return undefined;
    const ends = [...this.#clears].flatMap(([{ sequence }, { ranges, ended }]) =>
      sequence < ticket.sequence && ranges.some((own) => overlap(own, range)) ? [ended] : [],
    );
    // Their callers get their errors.
    return ends.length === 0 ? undefined : Promise.allSettled(ends);
  }

  /** Returns the place of a call whose keys are not known yet. No other call waits for it. */
  placeOfCall(): Ticket {
    const place = new Ticket({}, this.sequence, this.functions.enclosing);
    if (!this.isIdle) place.earlier = this.#lastOf({});
    return place;
  }

  /** Waits for the tickets that precede `place`, holding up no later call. Returns the remaining options. */
  after<O extends CallOptions>(scope: Scope, options: O, place = this.placeOfCall()): MaybePromise<O> {
    const { sequence } = place;
    const found = this.#earlierThan({ ...scope, kind: 'inner' }, sequence);
    for (const ticket of found)
      if (ticket.sequence > sequence) for (const one of ticket.earlier ?? NONE) found.add(one);
    for (const held of place.earlier ?? NONE) if (!held.hasEnded || held.earlier?.size) found.add(held);
    const earlier = new Set([...found].filter((ticket) => ticket.sequence <= sequence));
    if (earlier.size === 0) return options;
    const { enclosing, releaseLock, waitedMs, isHurried } = place;
    const ticket = Object.assign(this.#newTicket(scope, earlier), {
      enclosing,
      releaseLock,
      waitedMs,
      isHurried,
    });
    return this.#wait(ticket, options, (left) => {
      Object.assign(place, { waitedMs: ticket.waitedMs, isHurried: ticket.isHurried });
      return left;
    });
  }

  /** Resolves when reads see the plain writes up to this one. Their callers get their errors. */
  async afterPlainWrites(last = this.lastPlainWrite): Promise<void> {
    await Promise.allSettled([last]);
    if (this.lastPlainWrite === last) this.lastPlainWrite = undefined;
  }

  /** Resolves to whether the plain write had already ended at this call. */
  async hasEnded(write: Promise<unknown>): Promise<boolean> {
    // The write's caller gets its error.
    const hasEnded = (await Promise.race([write, NONE]).catch(() => undefined)) !== NONE;
    if (hasEnded && this.lastPlainWrite === write) this.lastPlainWrite = undefined;
    return hasEnded;
  }

  /** Refuses new calls, and resolves when the others have ended. REQUIRES: it is not idle. */
  drain(): Promise<void> {
    const endWait = this.functions.beginClose(this.placeOfCall());
    return new Promise<void>((resolve) => (this.#onDrained = resolve)).then(endWait);
  }

  /**
   * Like `#lastOf`, but first gives the clears up to `sequence` a ticket to sweep the scope's keys.
   * @throws KvError CLOSED
   */
  #earlierThan(scope: Scope, sequence = this.sequence): Set<Ticket> {
    this.checkOpen();
    const awaited: Ticket[] = [];
    let sweeps = 0;
    for (const [clear, clearing] of this.#clears) {
      if (clear.sequence > sequence || clear.hasEnded) continue;
      // A call that waits for a later call with a range thereby waits for the whole clear.
      const behind = [...this.#lastOfRange].filter(([, ticket]) => ticket.sequence > clear.sequence);
      const keys = clearing
        .keysAtRisk(scope)
        .filter((key) => !behind.some(([range]) => contains(range, key)));
      if (keys.length === 0) continue;
      if (clearing.isFull || ++sweeps > MAX_SWEEPS) {
        awaited.push(clear);
        continue;
      }
      clearing.spare(keys);
      if (scope.kind === 'new') continue;
      const own: Scope = { keys, kind: 'inner' };
      const sweep = this.#newTicket(own, addAll(this.#lastOf(own), awaited), clear.sequence);
      this.#list(sweep);
      clearing.sweep(keys, (work) => this.#startOrWait(sweep, {}, () => work(sweep)));
    }
    return addAll(this.#lastOf(scope), awaited);
  }

  /** Returns the tickets directly before a new one. */
  #lastOf({ keys = NONE, ranges = NONE, kind }: Scope): Set<Ticket> {
    if (this.#unlisted !== undefined) this.#list(this.#unlisted);
    this.#unlisted = undefined;
    const found = new Set<Ticket>();
    if (this.#held.size > 0 && kind !== 'inner') addAll(found, this.#heldBefore());
    for (const key of keys) {
      const ticket = this.#lastOfKey.get(key);
      if (ticket !== undefined) found.add(ticket);
    }
    for (const [range, ticket] of this.#lastOfRange)
      if (keys.some((key) => contains(range, key)) || ranges.some((own) => overlap(own, range)))
        found.add(ticket);
    for (const range of ranges) {
      for (const key of keysIn(this.#lastOfKey, range)) found.add(this.#lastOfKey.get(key)!);
      for (const [clear, clearing] of this.#clears)
        if (clearing.ranges.some((other) => overlap(range, other))) found.add(clear);
    }
    return found;
  }

  #list(ticket: Ticket): void {
    const { keys = NONE, ranges = NONE, group, kind } = ticket.scope;
    for (const range of ranges) {
      // Later calls wait for these through the new ticket.
      for (const key of keysIn(this.#lastOfKey, range)) this.#lastOfKey.delete(key);
      for (const other of this.#lastOfRange.keys()) if (covers(range, other)) this.#lastOfRange.delete(other);
      this.#lastOfRange.set(range, ticket);
    }
    for (const key of keys) this.#lastOfKey.set(key, ticket);
    if (kind !== 'retried' && (group !== PLAIN || ticket.hasStarted)) return;
    for (const one of ticket.earlier ?? NONE) this.#held.delete(one);
    this.#held.add(ticket);
    ticket.isHeld = true;
    for (const ancestor of ticket.ancestors()) ancestor.lastHeld = ticket;
  }

  /**
   * Returns the waiting plain writes that a new call follows. While others wait for an update, the writes of
   * its function count as made at its call. They would otherwise wait for a put that waits for the function.
   */
  #heldBefore(): Ticket[] {
    const { enclosing } = this.functions;
    const outermost = enclosing && [enclosing, ...enclosing.ancestors()].findLast(({ later }) => later);
    if (outermost === undefined) return [...this.#held];
    return outermost.lastHeld?.isHeld ? [outermost.lastHeld] : [];
  }

  #release(ticket: Ticket): void {
    if (ticket.isHeld) this.#held.delete(ticket);
    ticket.isHeld = false;
  }

  #newTicket(scope: Scope, earlier: Set<Ticket> | undefined, sequence = ++this.sequence): Ticket {
    const ticket = new Ticket(scope, sequence, this.functions.enclosing);
    ticket.isPending = true;
    this.#count(1);
    ticket.earlier = earlier;
    for (const one of earlier ?? NONE) {
      one.later ??= [];
      one.later.push(ticket);
      if (one.blocks(ticket)) ticket.blockers++;
    }
    return ticket;
  }

  #startOrWait<O extends CallOptions, T>(ticket: Ticket, options: O, work: TicketWork<O, T>): Promise<T> {
    return ticket.blockers === 0 ? this.#start(ticket, options, work) : this.#wait(ticket, options, work);
  }

  async #start<O extends CallOptions, T>(ticket: Ticket, options: O, work: TicketWork<O, T>): Promise<T> {
    ticket.hasStarted = true;
    ticket.outage = undefined;
    if (ticket.scope.group === PLAIN) this.#release(ticket);
    for (const one of ticket.later ?? NONE) if (!ticket.blocks(one)) unblock(one);
    try {
      const result = work(options, ticket);
      return result instanceof Promise ? await result : result;
    } catch (error) {
      if (options.timeoutMs === undefined && hasCode(error, 'TIMEOUT', 'UNAVAILABLE', 'NO_LEADER'))
        ticket.outage = error;
      throw error;
    } finally {
      this.#endCall(ticket);
    }
  }

  async #wait<O extends CallOptions, T>(ticket: Ticket, given: O, work: TicketWork<O, T>): Promise<T> {
    const { clock, timers } = this.#ports;
    const options = { ...given };
    const { signal, timeoutMs } = options;
    const startMs = clock.monotonicMs();
    const endWait = this.functions.beginWait(ticket, timeoutMs);
    let timer: TimerHandle | undefined;
    let ignoreSignal: (() => void) | undefined;
    try {
      await new Promise<void>((resolve, reject) => {
        if (signal?.aborted) throw cancelled(false);
        ticket.wake = resolve;
        ignoreSignal = signal && onAbort(signal, () => reject(cancelled(false)));
        if (timeoutMs !== undefined) timer = timers.after(timeoutMs, () => reject(timedOut(timeoutMs)));
      });
      const waitedMs = clock.monotonicMs() - startMs;
      if (timeoutMs !== undefined) {
        if (waitedMs >= timeoutMs) throw timedOut(timeoutMs);
        Object.assign(options, { timeoutMs: Math.ceil(timeoutMs - waitedMs) });
      } else if (ticket.outage !== undefined && waitedMs >= this.#defaultTimeoutMs) {
        // Otherwise each call in the line would add a whole timeout to the wait of the next.
        const { outage: cause } = ticket;
        throw new KvError(cause.code, `an earlier write of this store failed: ${cause.message}`, { cause });
      }
    } catch (error) {
      this.#endCall(ticket);
      throw error;
    } finally {
      ticket.wake = undefined;
      endWait();
      timer?.cancel();
      ignoreSignal?.();
    }
    return await this.#start(ticket, options, work);
  }

  #endCall(ticket: Ticket): void {
    if (!ticket.isPending) return;
    ticket.isPending = false;
    ticket.enclosing = ticket.lastHeld = undefined;
    if (ticket === this.#unlisted) this.#unlisted = undefined;
    else this.#endTicket(ticket);
    this.#count(-1);
  }

  #endTicket(ended: Ticket): void {
    if (ended.hasEnded) return;
    ended.hasEnded = true;
    // A call that gives up its wait must not let the next one pass those before it.
    if (ended.earlier?.size) return;
    const removable = [ended];
    for (const ticket of removable) {
      for (const key of ticket.scope.keys ?? NONE)
        if (this.#lastOfKey.get(key) === ticket) this.#lastOfKey.delete(key);
      for (const range of ticket.scope.ranges ?? NONE)
        if (this.#lastOfRange.get(range) === ticket) this.#lastOfRange.delete(range);
      this.#release(ticket);
      this.#clears.delete(ticket);
      for (const one of ticket.later ?? NONE) {
        one.earlier!.delete(ticket);
        if (!one.hasStarted) one.outage ??= ticket.outage;
        if (ticket.blocks(one)) unblock(one);
        if (one.hasEnded && one.earlier!.size === 0) removable.push(one);
      }
      ticket.later = undefined;
    }
  }

  #count(calls: number): void {
    this.#pending += calls;
    this.isIdle = this.#pending === 0 && this.#onDrained === undefined;
    if (this.#pending === 0) this.#onDrained?.();
  }
}

function unblock(ticket: Ticket): void {
  if (--ticket.blockers === 0) ticket.wake?.();
}

function addAll(set: Set<Ticket>, tickets: readonly Ticket[]): Set<Ticket> {
  for (const ticket of tickets) set.add(ticket);
  return set;
}

const timedOut = (timeoutMs: number): KvError =>
  new KvError('TIMEOUT', `timed out after ${timeoutMs} ms waiting for an earlier write of this store`);

function keysIn(tickets: ChurnMap<string, Ticket>, range: NameRange): string[] {
  const keys: string[] = [];
  tickets.forEach((_, key) => {
    if (contains(range, key)) keys.push(key);
  });
  return keys;
}
