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
 * How long the store's `close` waits for a collection's asynchronous schema to validate a record. Without a
 * limit, a schema that itself awaits `close` would deadlock. That is far less likely in a schema than in an
 * update's function, so this limit is longer than the one for those (`PATIENCE_MS`).
 */
export const SCHEMA_CLOSE_MS = 5_000;
/**
 * The interval of the timer that measures how long calls wait for an application's functions. Each tick adds
 * this much to the measured wait, so a blocked event loop counts as one tick however long it lasts.
 *
 * A tick counts only if a function is running at that moment. The interval is prime, so that the ticks cannot
 * keep falling into the gaps between functions that each sleep for a round time, such as 10 ms.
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
   * Holds the ticket of the call whose application function is executing, so that store calls made by that
   * function can be traced to it. It is enabled only while such a function runs, because on Node.js 20 it
   * slows every promise of the process.
   */
  #context: AsyncLocalStorage<Ticket | undefined> | undefined;
  #running = 0;
  /**
   * The calls that are awaiting a function of the application. The value is how many more milliseconds the
   * store's `close` would wait for that function.
   */
  readonly #inFunction = new Map<Ticket, number>();
  /** The calls that are waiting for key locks (key_locks.ts) that other transactions hold. */
  readonly #atLocks = new Set<Ticket>();
  /**
   * The calls that may be blocking later writes for too long, or in a deadlock. For each, the next `#review`
   * decides whether to let those writes go first.
   */
  readonly #suspects = new Set<Ticket>();
  #waits = 0;
  #sampler: TimerHandle | undefined;
  #isClosing = false;

  constructor(timers: Timers, owner: TicketOwner) {
    this.#timers = timers;
    this.#owner = owner;
  }

  /**
   * If the current code runs within an application's function, such as an update's, the ticket of the call
   * that runs the function. This also holds after an `await` in the function. Otherwise undefined.
   */
  get enclosing(): Ticket | undefined {
    const ticket = this.#running === 0 ? undefined : this.#context?.getStore();
    return ticket?.runs ? ticket : undefined;
  }

  /**
   * Starts background work, such as an index build, so that its store calls are not attributed to the
   * application's function that is executing. That function does not await the work, so the deadlock
   * detection must not assume that it does.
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
   * Runs the application's function for an update. If the function is asynchronous, it may be slow, or may
   * await a write that is queued behind this same update. In both cases, the queued writes are allowed to go
   * first.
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
   * @param mayPass If true, the call stops waiting and ignores the locks once it, or a call queued behind it,
   *   has waited too long. If false, the outcome depends on the call:
   * - A call that runs an application's function keeps waiting, and lets the calls behind it go first
   *   instead.
   * - Any other call must stay ahead of the calls behind it. So it ignores the locks once one of those calls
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
   * Registers that a call starts to wait for other calls, and returns the function to call when the wait
   * ends. To avoid a deadlock, the call releases its key locks. If it was made from the function of another
   * call, such as an update, that outer call releases its locks too, and is checked for a cycle of waits.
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
   * Registers that the store's `close` waits for the pending calls, and returns the function to call when
   * that wait ends. From here on, `close` waits only a limited time for each function of the application,
   * because such a function may itself be awaiting `close`.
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
   * Speeds up a call that has waited too long, and every call ahead of it that it waits for, directly or not.
   * All of them become `isHurried`, which lets them ignore key locks. The calls ahead also become `isUrged`:
   * if one is held up by an application's function, it must let the calls behind it go first.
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
   * Schedules a check of whether this call must let the calls queued behind it go first. The check runs only
   * after the event loop's pending I/O. By then, an application's function has returned unless it awaits I/O,
   * a timer or a queued write. So a call with a quick function keeps its place.
   */
  #suspect(ticket: Ticket): void {
    if (this.#suspects.size === 0) this.#timers.afterIo(this.#review);
    this.#suspects.add(ticket);
  }

  readonly #review = (): void => {
    for (const ticket of this.#suspects) {
      this.#suspects.delete(ticket);
      // A call may let later writes go first while it awaits an application's function. While it waits for a
      // key lock, it may do so only if it has such a function, as an update has, because the function then
      // works from the newer value. A call without a function must keep its place, or it would overwrite the
      // later writes with its older value.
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
