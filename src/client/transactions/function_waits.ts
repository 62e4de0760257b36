/**
 * Limits how long writes wait for an application's function, such as that of an `update` (decision 36).
 *
 * An update keeps its ticket (write_order.ts) while its function runs. So in `update('a', f); put('a', 1)`,
 * the put waits for `f`. That is a problem if `f` is slow, and a deadlock if `f` awaits that put.
 *
 * Both cases have one remedy: the update "gives way". Its ticket ends while its function still runs, and the
 * waiting writes start. If they change what the update has read, its commit conflicts and its function runs
 * again.
 *
 * A call is "hurried" once it has waited for functions for `PATIENCE_MS`, or has waited for half of its
 * timeout. Every call that it waits for, directly or not, is then hurried too, and also "urged": asked to
 * give way.
 *
 * Invariants:
 * - A call gives way if it is urged or part of a cycle of waits, and its function outlasts an event loop
 *   turn.
 * - A call releases its key lock (key_locks.ts) when it, or a call that its function has made, starts to
 *   wait. So locks are part of no cycle.
 */
import type { AsyncLocalStorage } from 'node:async_hooks';
import { propertyOf } from '../../foundation/is_object.ts';
import type { TimerHandle, Timers } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { Warnings } from '../../foundation/warnings.ts';
import type { Ticket } from './ticket.ts';

const PATIENCE_MS = 1_000;
/**
 * How long the store's `close` waits for a collection's asynchronous schema to validate a record. There is a
 * limit because the application's code may itself await `close`. A schema hardly ever does, so it gets longer
 * than an update's function (`PATIENCE_MS`).
 */
export const SCHEMA_CLOSE_MS = 5_000;
/**
 * The interval of the timer that measures how long calls wait for the application's functions. Each tick adds
 * this much to a wait, so a blocked event loop counts as one tick however long it lasts. The number is prime,
 * so that the ticks do not always fall between two functions that each sleep for a round time.
 */
const STEP_MS = 23;
const NONE: readonly never[] = [];
const warnings = new Warnings('KVORUM_WRITE_ORDER');

export interface TicketOwner {
  /** Lets the calls that are queued behind this ticket start, even if its own call still runs. */
  endTicket(ticket: Ticket): void;
  /** Ends the ticket, and also stops `close` from waiting for the call. */
  endCall(ticket: Ticket): void;
}

export class FunctionWaits {
  readonly #owner: TicketOwner;
  readonly #timers: Timers;
  /**
   * Tracks which call's function is executing. It is enabled only while a function runs, because it slows
   * every promise of the process on Node.js 20.
   */
  #context: AsyncLocalStorage<Ticket | undefined> | undefined;
  #running = 0;
  /** The calls that await a function of the application, each with the ms that `close` still waits for it. */
  readonly #inFunction = new Map<Ticket, number>();
  /** The calls that wait for keys that other transactions have locked while their functions run. */
  readonly #atLocks = new Set<Ticket>();
  /** The calls for which the next `#review` decides whether the writes queued behind them may go first. */
  readonly #suspects = new Set<Ticket>();
  #waits = 0;
  #sampler: TimerHandle | undefined;
  #isClosing = false;

  constructor(timers: Timers, owner: TicketOwner) {
    this.#timers = timers;
    this.#owner = owner;
  }

  /** The ticket of the call whose function is executing, even after an `await`. Undefined outside of one. */
  get enclosing(): Ticket | undefined {
    const ticket = this.#running === 0 ? undefined : this.#context?.getStore();
    return ticket?.runs ? ticket : undefined;
  }

  /**
   * Starts background work, such as an index build, outside the current function's context. The calls of that
   * work then do not count as calls that the function awaits.
   */
  outside(start: () => void): void {
    if (this.enclosing === undefined) start();
    else this.#context!.run(undefined, start);
  }

  /** Runs code of the application, and attributes the store calls that it makes to `ticket` (`enclosing`). */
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

  /**
   * Runs the function of an update. If it returns a promise, the writes queued behind the update may be
   * allowed to go first until that settles, in case the function is slow or awaits them.
   */
  callOut<T>(ticket: Ticket, run: () => MaybePromise<T>): MaybePromise<T> {
    ticket.hasFunction = true;
    const result = this.follow(ticket, run);
    return result instanceof Promise ? this.awaitFunction(ticket, result, PATIENCE_MS) : result;
  }

  /**
   * Awaits the result of an application's function or asynchronous schema. Meanwhile the writes queued behind
   * the call may go first, if they have waited too long or would deadlock.
   * @param closeMs How long the store's `close` waits for the result.
   */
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
   * @param mayPass If true, the call ignores the locks once it, or a call queued behind it, has waited too
   *   long. If false, a call that runs an application's function keeps waiting, but then lets the calls
   *   behind it go first. Any other call must stay ahead of those, so it ignores the locks once one of them
   *   has used up half of its timeout.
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

  /**
   * Registers that a call starts to wait, and returns the function that ends the wait. The call and its
   * enclosing calls release their key locks, and the enclosing calls are checked for a deadlock.
   */
  beginWait(ticket: Ticket, timeoutMs?: number): () => void {
    ticket.releaseLock?.();
    for (const ancestor of ticket.ancestors()) {
      ancestor.releaseLock?.();
      this.#suspect(ancestor);
    }
    // After half of the call's timeout, the slow calls ahead of it are asked to let it go first. That leaves
    // the other half for its own work.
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

  /**
   * Registers that the store's `close` waits for the pending calls, and returns the function that ends the
   * wait. An application's function may itself await `close`, so from now on each one has a time limit.
   */
  beginClose(closing: Ticket): () => void {
    this.#isClosing = true;
    return this.beginWait(closing);
  }

  #nextSample(): TimerHandle {
    // `#sample` breaks deadlocks between calls, so its timer must also fire when an application's test fakes
    // the timers.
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

  /**
   * Marks a call that has waited too long, and all calls that it waits for, directly or not, as `isHurried`:
   * they may ignore key locks. The latter also become `isUrged`: if their function is slow, they must let the
   * calls behind them go first.
   */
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

  /**
   * Schedules a check of whether the calls queued behind this one may go first. The check runs after pending
   * I/O. By then an application's function that awaits neither I/O nor a queued write has returned, so a
   * quick call keeps its place.
   */
  #suspect(ticket: Ticket): void {
    if (this.#suspects.size === 0) this.#timers.afterIo(this.#review);
    this.#suspects.add(ticket);
  }

  readonly #review = (): void => {
    for (const ticket of this.#suspects) {
      this.#suspects.delete(ticket);
      // A call that waits for a key lock lets later writes go first only if it runs an application's
      // function, which then builds on the newer value. Any other call keeps its place, or it might overwrite
      // them.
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

/**
 * Whether the ticket is part of a cycle of waits. Promises do not show who awaits them, so this assumes that
 * a running function awaits every call that it has made.
 */
function waitsForItself(ticket: Ticket): boolean {
  const waiters = new Set(ticket.later);
  for (const { later, enclosing } of waiters) {
    for (const one of later ?? NONE) waiters.add(one);
    if (enclosing?.runs) waiters.add(enclosing);
    if (waiters.has(ticket)) return true;
  }
  return false;
}
