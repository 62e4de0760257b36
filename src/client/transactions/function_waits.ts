/**
 * Limits how long calls wait for the application's functions, such as that of an `update` (decision 36).
 *
 * Such a function may be slow, or may await a later write of the same store, which waits for that function.
 * There is one remedy for both: the function's call gives way. Its ticket ends, and if another write then
 * changes what it has read, its function runs again.
 *
 * Invariants:
 * - A call that has waited for functions for `PATIENCE_MS`, or for half of its timeout, is hurried. Every
 *   call that it waits for is then hurried too, and urged.
 * - A call gives way if it is urged or part of a cycle, and its function outlasts an event loop iteration.
 * - A call releases its key lock when it, or a call of its function, waits. So locks are part of no cycle.
 */
import type { AsyncLocalStorage } from 'node:async_hooks';
import { propertyOf } from '../../foundation/is_object.ts';
import type { TimerHandle, Timers } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { Warnings } from '../../foundation/warnings.ts';
import type { Ticket } from './ticket.ts';

const PATIENCE_MS = 1_000;
/** A schema hardly ever waits for `close`, so `close` waits longer for it than for other functions. */
export const SCHEMA_CLOSE_MS = 5_000;
/**
 * Waits are sampled, so that a blocked event loop counts as one step. A prime keeps the samples from always
 * falling between two functions that sleep for a round time.
 */
const STEP_MS = 23;
const NONE: readonly never[] = [];
const warnings = new Warnings('KVORUM_WRITE_ORDER');

export interface TicketOwner {
  /** Lets the later calls start. */
  endTicket(ticket: Ticket): void;
  /** Also lets `close` go on without the call. */
  endCall(ticket: Ticket): void;
}

export class FunctionWaits {
  readonly #owner: TicketOwner;
  readonly #timers: Timers;
  /** Enabled only while a function runs, because it slows every promise of the process on Node.js 20. */
  #context: AsyncLocalStorage<Ticket | undefined> | undefined;
  #running = 0;
  /** The calls that await their function, and for how much longer `close` waits for each. */
  readonly #inFunction = new Map<Ticket, number>();
  /** The calls that wait for key locks, and thus for the functions of other calls. */
  readonly #atLocks = new Set<Ticket>();
  /** The calls that may have to give way. */
  readonly #suspects = new Set<Ticket>();
  #waits = 0;
  #sampler: TimerHandle | undefined;
  #isClosing = false;

  constructor(timers: Timers, owner: TicketOwner) {
    this.#timers = timers;
    this.#owner = owner;
  }

  /** The call whose function is the caller, also after an `await`. */
  get enclosing(): Ticket | undefined {
    const ticket = this.#running === 0 ? undefined : this.#context?.getStore();
    return ticket?.runs ? ticket : undefined;
  }

  /** Starts background work, whose calls are not those of the function that has caused it. */
  outside(start: () => void): void {
    if (this.enclosing === undefined) start();
    else this.#context!.run(undefined, start);
  }

  /** Runs code of the application, whose calls then have `ticket` as their enclosing one. */
  follow<T>(ticket: Ticket, run: () => MaybePromise<T>): MaybePromise<T> {
    this.#context ??= new (process.getBuiltinModule('node:async_hooks').AsyncLocalStorage)();
    const leave = (): void => {
      ticket.runs--;
      if (--this.#running === 0) this.#context!.disable();
    };
    ticket.runs++;
    this.#running++;
    let isPending = false;
    try {
      const result = this.#context.run(ticket, run);
      isPending = typeof propertyOf(result, 'then') === 'function';
      return isPending ? Promise.resolve(result).finally(leave) : result;
    } finally {
      if (!isPending) leave();
    }
  }

  /** Runs the function of an update. */
  callOut<T>(ticket: Ticket, run: () => MaybePromise<T>): MaybePromise<T> {
    ticket.hasFunction = true;
    const result = this.follow(ticket, run);
    return result instanceof Promise ? this.awaitFunction(ticket, result, PATIENCE_MS) : result;
  }

  /** @param closeMs For how long `close` waits for the function. */
  async awaitFunction<T>(ticket: Ticket, result: Promise<T>, closeMs: number): Promise<T> {
    this.#inFunction.set(ticket, closeMs);
    if (ticket.isUrged) this.#suspect(ticket);
    try {
      return await result;
    } finally {
      this.#inFunction.delete(ticket);
    }
  }

  /**
   * Waits for the key locks of other transactions.
   * @param mayPass The wait ends when the call is hurried. Otherwise an urged update gives way, and a call
   *   without a function passes only for a deadline behind it.
   */
  async awaitLocks(ticket: Ticket, locks: Promise<unknown>, mayPass: boolean): Promise<void> {
    const passes = (): boolean => (mayPass ? ticket.isHurried : ticket.isDue && !ticket.hasFunction);
    if (passes()) return;
    const endWait = this.beginWait(ticket);
    const passed = new Promise<void>((resolve) => (ticket.passLocks = () => passes() && resolve()));
    this.#atLocks.add(ticket);
    if (ticket.isUrged) this.#suspect(ticket);
    await Promise.race([locks, passed]);
    this.#atLocks.delete(ticket);
    ticket.passLocks = undefined;
    endWait();
  }

  /** Notes that a call waits for others, until the returned function is called. */
  beginWait(ticket: Ticket, timeoutMs?: number): () => void {
    ticket.releaseLock?.();
    for (const ancestor of ticket.ancestors()) {
      ancestor.releaseLock?.();
      this.#suspect(ancestor);
    }
    // The other half is for the call's own work.
    const timer =
      timeoutMs === undefined
        ? undefined
        : this.#timers.after(timeoutMs / 2, () => this.#hurry(ticket, true));
    if (ticket.isHurried) this.#hurry(ticket);
    this.#waits++;
    this.#sampler ??= this.#nextSample();
    return () => {
      timer?.cancel();
      if (--this.#waits > 0) return;
      this.#sampler?.cancel();
      this.#sampler = undefined;
    };
  }

  /** Like `beginWait`, for `close`. A function may be waiting for that, too. */
  beginClose(closing: Ticket): () => void {
    this.#isClosing = true;
    return this.beginWait(closing);
  }

  #nextSample(): TimerHandle {
    // This ends a deadlock between calls, so it must run under fake timers too.
    const { afterRealTime } = this.#timers;
    return afterRealTime?.(STEP_MS, this.#sample) ?? this.#timers.after(STEP_MS, this.#sample);
  }

  readonly #sample = (): void => {
    this.#sampler = this.#nextSample();
    const waiting = new Set(this.#atLocks);
    for (const [ticket, closeMs] of this.#inFunction) {
      for (const one of ticket.later ?? NONE) waiting.add(one);
      if (!this.#isClosing) continue;
      this.#inFunction.set(ticket, closeMs - STEP_MS);
      if (closeMs <= STEP_MS) this.#owner.endCall(ticket);
    }
    for (const ticket of waiting) {
      for (const one of ticket.later ?? NONE) waiting.add(one);
      ticket.waitedMs += STEP_MS;
      if (!ticket.hasEnded && ticket.waitedMs + STEP_MS > PATIENCE_MS) this.#hurry(ticket);
    }
    this.#review();
  };

  #hurry(first: Ticket, isDue = false): void {
    const tickets = [first];
    for (const ticket of tickets) {
      ticket.isHurried = true;
      ticket.passLocks?.();
      for (const one of ticket.earlier ?? NONE) {
        if (one.isUrged && (one.isDue || !isDue)) continue;
        one.isUrged = true;
        one.isDue ||= isDue;
        this.#suspect(one);
        tickets.push(one);
      }
    }
  }

  /** The delay spares a function that does not wait for I/O, or does not await the call that it has made. */
  #suspect(ticket: Ticket): void {
    if (this.#suspects.size === 0) this.#timers.afterIo(this.#review);
    this.#suspects.add(ticket);
  }

  readonly #review = (): void => {
    for (const ticket of this.#suspects) {
      this.#suspects.delete(ticket);
      // A call without a function keeps its ticket, because it might overwrite a later write otherwise.
      const isSlow = this.#inFunction.has(ticket) || (ticket.hasFunction && this.#atLocks.has(ticket));
      if (ticket.later === undefined || !isSlow) continue;
      if (ticket.isUrged)
        warnings.warnOnce(
          'hold',
          "an update's function or a schema has held up a later write of the same key for too long, " +
            'so that write goes first: do slow work and other writes outside the function',
        );
      if (ticket.isUrged || waitsForItself(ticket)) this.#owner.endTicket(ticket);
    }
  };
}

/** Assumes that a running function awaits the calls that it has made. */
function waitsForItself(ticket: Ticket): boolean {
  const waiters = new Set(ticket.later);
  for (const { later, enclosing } of waiters) {
    for (const one of later ?? NONE) waiters.add(one);
    if (enclosing?.runs) waiters.add(enclosing);
    if (waiters.has(ticket)) return true;
  }
  return false;
}
