/**
 * Makes one store's writes to a key take effect in the order of their calls (decision 36).
 *
 * A call that reads before it writes, or may retry, takes a turn on its keys. It starts when the earlier
 * turns on those keys have ended. Keys are named by `nameOf`.
 *
 * Invariants:
 * - A turn takes all its keys within its call, and waits only for earlier turns, so turns form no cycle.
 * - The application's code can close a cycle, so a turn that awaits it holds up others for a limited time.
 * - Turns decide only when a call runs. Its comparisons decide whether it commits.
 * - Nothing refers to a turn once it and those before it have ended.
 */
import { ChurnMap } from '../../foundation/churn_map.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { propertyOf } from '../../foundation/is_object.ts';
import type { Ports, TimerHandle, Timers } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { Warnings } from '../../foundation/warnings.ts';
import { cancelled, onAbort } from '../requests/call_options.ts';
import type { CallOptions } from '../types/store_types.ts';
import { NestedWrites } from './nested_writes.ts';
import { contains, covers, type NameRange, overlap, type Scope } from './write_scope.ts';

/** For how long an update's function may hold up other calls. */
const FUNCTION_HOLD_MS = 1_000;
/** A schema hardly ever waits for a write of its own record, so it gets longer. */
export const SCHEMA_HOLD_MS = 5_000;
/** A hold is counted in steps, so that a blocked event loop uses up only one. */
const HOLD_STEP_MS = 250;
/** Following functions across awaits slows the process, so it lasts this long after a turn has given way. */
const FOLLOW_MS = 60_000;
const NONE: readonly never[] = [];
const warnings = new Warnings('KVORUM_WRITE_ORDER');

export class Turn {
  readonly scope: Scope;
  readonly sequence: number;
  hasStarted = false;
  hasEnded = false;
  /** The turns directly before it, which stay listed until they and all before them have ended. */
  earlier: Set<Turn> | undefined;
  later: Turn[] | undefined;
  /** How many of the earlier turns keep it from starting. */
  blockers = 0;
  /** Set while it waits. */
  wake: (() => void) | undefined;
  /** Set if it, or a turn directly before it, has found the store unreachable. */
  outage: KvError | undefined;
  /** The pending calls of its function, as far as they are known. */
  nested: Set<Turn> | undefined;
  enclosing: Turn | undefined;
  holdTimer: TimerHandle | undefined;

  constructor(scope: Scope, sequence: number) {
    this.scope = scope;
    this.sequence = sequence;
  }

  blocks({ scope: { group } }: Turn): boolean {
    return !this.hasStarted || group === undefined || group !== this.scope.group;
  }
}

/** Gets the call's options, with the time that the wait has left. */
export type TurnWork<O, T> = (options: O, turn: Turn) => MaybePromise<T>;

export class WriteOrder {
  /** Counts the turns that were taken. */
  sequence = 0;
  /** No turn is pending, and the store is not closing. A field, because every plain write reads it. */
  isIdle = true;
  /** As the options of a plain write, says that its caller has the turn. */
  readonly inTurn: CallOptions = {};
  /** A plain write takes no turn unless it has to wait, because the channel keeps such writes in order. */
  lastPlainWrite: Promise<unknown> | undefined;
  readonly #ports: Ports;
  readonly #defaultTimeoutMs: number;
  readonly #holdTimers: Pick<Timers, 'after'>;
  readonly #lastOfKey = new ChurnMap<string, Turn>();
  readonly #lastOfRange = new Map<NameRange, Turn>();
  /** The turns that await the application, and for how long each may hold up others. */
  readonly #awaiting = new Map<Turn, number>();
  /** By key, the turns whose functions have made calls. */
  readonly #enclosingOfKey = new ChurnMap<string, Turn>();
  #pending = 0;
  /** The only turn. Its keys enter the maps when another call looks there, so a lone caller hashes none. */
  #unlisted: Turn | undefined;
  /** The turn whose function is on the stack. */
  #calling: Turn | undefined;
  #followed: NestedWrites<Turn> | undefined;
  #followsUntilMs = 0;
  #onDrained: (() => void) | undefined;

  constructor(ports: Ports, defaultTimeoutMs: number) {
    this.#ports = ports;
    this.#defaultTimeoutMs = defaultTimeoutMs;
    // These end a deadlock between calls, so they must run under fake timers too.
    const { afterRealTime } = ports.timers;
    this.#holdTimers = afterRealTime === undefined ? ports.timers : { after: afterRealTime };
  }

  /** The number of entries that it keeps. */
  get size(): number {
    return this.#lastOfKey.size + this.#lastOfRange.size + this.#awaiting.size + this.#enclosingOfKey.size;
  }

  /** @throws KvError CLOSED */
  checkOpen(): void {
    if (this.#onDrained !== undefined) throw new KvError('CLOSED', 'the store was closed');
  }

  /** Whether a plain write can be sent at once. */
  isFree(scope: Scope): boolean {
    return this.#onDrained === undefined && this.#lastOf(scope) === undefined;
  }

  /**
   * Runs `work` in its turn: within this call, if no earlier turn has one of its keys.
   * @throws KvError CLOSED, CANCELLED, TIMEOUT, or what `work` throws
   */
  run<O extends CallOptions, T>(scope: Scope, options: O, work: TurnWork<O, T>): Promise<T> {
    if (this.isIdle) {
      this.#count(1);
      this.#unlisted = new Turn(scope, ++this.sequence);
      return this.#start(this.#unlisted, options, work);
    }
    const turn = this.#newTurn(scope, this.#lastOf(scope));
    this.#list(turn);
    return turn.blockers === 0 ? this.#start(turn, options, work) : this.#wait(turn, options, work);
  }

  #list(turn: Turn): void {
    const { scope } = turn;
    for (const range of scope.ranges ?? NONE) {
      // Later calls wait for these through the new turn.
      for (const key of keysIn(this.#lastOfKey, range)) this.#lastOfKey.delete(key);
      for (const other of this.#lastOfRange.keys()) if (covers(range, other)) this.#lastOfRange.delete(other);
      this.#lastOfRange.set(range, turn);
    }
    for (const key of scope.keys ?? NONE) this.#lastOfKey.set(key, turn);
  }

  /** Waits for the turns up to `sequence`, and holds up no later call. Returns the remaining options. */
  after<O extends CallOptions>(scope: Scope, options: O, sequence = this.sequence): MaybePromise<O> {
    const found = this.#lastOf(scope) ?? new Set();
    for (const turn of found)
      if (turn.sequence > sequence) for (const one of turn.earlier ?? NONE) found.add(one);
    const earlier = new Set([...found].filter((turn) => turn.sequence <= sequence));
    return earlier.size === 0 ? options : this.#wait(this.#newTurn(scope, earlier), options, (left) => left);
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

  /** Calls a function of the application, which may make calls that wait for this turn. */
  callOut<T>(turn: Turn, call: () => MaybePromise<T>): MaybePromise<T> {
    const outer = this.#calling;
    this.#calling = turn;
    try {
      const follows = this.#followed !== undefined && this.#ports.clock.monotonicMs() < this.#followsUntilMs;
      const result = follows ? this.#followed!.follow(turn, call) : call();
      return typeof propertyOf(result, 'then') === 'function'
        ? this.holdFor(turn, Promise.resolve(result), FUNCTION_HOLD_MS)
        : result;
    } finally {
      this.#calling = outer;
    }
  }

  /** Awaits the application. The turn ends early once that has held up another call for `limitMs`. */
  async holdFor<T>(turn: Turn, result: Promise<T>, limitMs: number): Promise<T> {
    if (!turn.hasEnded) this.#awaiting.set(turn, limitMs);
    if (turn.later !== undefined || this.#onDrained !== undefined) this.#limitHold(turn);
    try {
      return await result;
    } finally {
      this.#stopAwaiting(turn);
    }
  }

  /** Refuses new turns, and resolves when the others have ended. REQUIRES: it is not idle. */
  drain(): Promise<void> {
    for (const turn of this.#awaiting.keys()) this.#limitHold(turn);
    return new Promise((resolve) => {
      this.#onDrained = resolve;
    });
  }

  #lastOf({ keys = NONE, ranges = NONE, ignoresRanges }: Scope): Set<Turn> | undefined {
    if (this.#unlisted !== undefined) this.#list(this.#unlisted);
    this.#unlisted = undefined;
    let found: Set<Turn> | undefined;
    for (const key of keys) {
      const turn = this.#lastOfKey.get(key);
      if (turn !== undefined) found = (found ?? new Set()).add(turn);
    }
    for (const range of ranges)
      for (const key of keysIn(this.#lastOfKey, range))
        found = (found ?? new Set()).add(this.#lastOfKey.get(key)!);
    if (this.#lastOfRange.size === 0 || ignoresRanges) return found;
    for (const [range, turn] of this.#lastOfRange)
      if (keys.some((key) => contains(range, key)) || ranges.some((own) => overlap(own, range)))
        found = (found ?? new Set()).add(turn);
    return found;
  }

  #newTurn(scope: Scope, earlier: Set<Turn> | undefined): Turn {
    this.checkOpen();
    const turn = new Turn(scope, ++this.sequence);
    this.#count(1);
    turn.earlier = earlier;
    for (const one of earlier ?? NONE) {
      one.later ??= [];
      one.later.push(turn);
      if (one.blocks(turn)) turn.blockers++;
      this.#limitHold(one);
    }
    const enclosing = this.#calling ?? this.#followed?.enclosing;
    if (enclosing === undefined || enclosing.hasEnded) return turn;
    turn.enclosing = enclosing;
    enclosing.nested = (enclosing.nested ?? new Set()).add(turn);
    for (const key of enclosing.scope.keys ?? NONE) this.#enclosingOfKey.set(key, enclosing);
    return turn;
  }

  async #start<O extends CallOptions, T>(turn: Turn, options: O, work: TurnWork<O, T>): Promise<T> {
    turn.hasStarted = true;
    turn.outage = undefined;
    for (const one of turn.later ?? NONE) if (!turn.blocks(one)) unblock(one);
    try {
      return await work(options, turn);
    } catch (error) {
      if (options.timeoutMs === undefined && hasCode(error, 'TIMEOUT', 'UNAVAILABLE', 'NO_LEADER'))
        turn.outage = error;
      throw error;
    } finally {
      this.#end(turn);
    }
  }

  async #wait<O extends CallOptions, T>(turn: Turn, given: O, work: TurnWork<O, T>): Promise<T> {
    const { clock, timers } = this.#ports;
    const options = { ...given };
    const { signal, timeoutMs } = options;
    const startMs = clock.monotonicMs();
    let timer: TimerHandle | undefined;
    let ignoreSignal: (() => void) | undefined;
    try {
      await new Promise<void>((resolve, reject) => {
        if (signal?.aborted) throw cancelled(false);
        turn.wake = resolve;
        ignoreSignal = signal && onAbort(signal, () => reject(cancelled(false)));
        if (timeoutMs !== undefined) timer = timers.after(timeoutMs, () => reject(timedOut(timeoutMs)));
        if (turn.enclosing !== undefined && this.#waitsFor(turn, turn.enclosing))
          this.#giveWay(turn.enclosing);
      });
      const waitedMs = clock.monotonicMs() - startMs;
      if (timeoutMs !== undefined) {
        if (waitedMs >= timeoutMs) throw timedOut(timeoutMs);
        Object.assign(options, { timeoutMs: Math.ceil(timeoutMs - waitedMs) });
      } else if (turn.outage !== undefined && waitedMs >= this.#defaultTimeoutMs) {
        // Otherwise each call in the line would add a whole timeout to the wait of the next.
        const { outage: cause } = turn;
        throw new KvError(cause.code, `an earlier write of the same key failed: ${cause.message}`, { cause });
      }
    } catch (error) {
      this.#end(turn);
      throw error;
    } finally {
      turn.wake = undefined;
      timer?.cancel();
      ignoreSignal?.();
    }
    return await this.#start(turn, options, work);
  }

  /** Follows the calls of functions to the functions that hold their keys. The time limit finds the rest. */
  #waitsFor(waiter: Turn, holder: Turn): boolean {
    const reached = new Set([waiter]);
    for (const { hasStarted, nested, scope } of reached) {
      for (const one of nested ?? NONE) reached.add(one);
      if (hasStarted) continue;
      for (const key of scope.keys ?? NONE) reached.add(this.#enclosingOfKey.get(key) ?? waiter);
      for (const range of scope.ranges ?? NONE)
        for (const key of keysIn(this.#enclosingOfKey, range)) reached.add(this.#enclosingOfKey.get(key)!);
    }
    return reached.has(holder);
  }

  #limitHold(turn: Turn, heldMs = HOLD_STEP_MS): void {
    const limitMs = this.#awaiting.get(turn);
    if (limitMs === undefined) return;
    turn.holdTimer ??= this.#holdTimers.after(HOLD_STEP_MS, () => {
      turn.holdTimer = undefined;
      if (heldMs < limitMs) return this.#limitHold(turn, heldMs + HOLD_STEP_MS);
      if (turn.later !== undefined)
        warnings.warnOnce(
          'hold',
          `an update's function or a schema has held up a later write of the same key for ${limitMs} ms, ` +
            'so that write goes first: do slow work and other writes outside the function',
        );
      this.#followed ??= new NestedWrites();
      this.#giveWay(turn);
    });
  }

  /** The call goes on without its turn, and runs again if another write changes what it has read. */
  #giveWay(turn: Turn): void {
    this.#followsUntilMs = this.#ports.clock.monotonicMs() + FOLLOW_MS;
    this.#end(turn);
  }

  #stopAwaiting(turn: Turn): void {
    this.#awaiting.delete(turn);
    turn.holdTimer?.cancel();
    turn.holdTimer = undefined;
  }

  #end(ended: Turn): void {
    if (ended.hasEnded) return;
    ended.hasEnded = true;
    if (this.#awaiting.size > 0) this.#stopAwaiting(ended);
    if (ended === this.#unlisted) {
      this.#unlisted = undefined;
      this.#count(-1);
      return;
    }
    ended.enclosing?.nested?.delete(ended);
    ended.enclosing = undefined;
    // A call that gives up its wait must not let the next one pass those before it.
    if (ended.earlier?.size) return;
    const removable = [ended];
    for (const turn of removable) {
      for (const key of turn.scope.keys ?? NONE) {
        if (this.#lastOfKey.get(key) === turn) this.#lastOfKey.delete(key);
        if (turn.nested !== undefined) this.#enclosingOfKey.delete(key);
      }
      for (const range of turn.scope.ranges ?? NONE)
        if (this.#lastOfRange.get(range) === turn) this.#lastOfRange.delete(range);
      for (const one of turn.later ?? NONE) {
        one.earlier!.delete(turn);
        if (!one.hasStarted) one.outage ??= turn.outage;
        if (turn.blocks(one)) unblock(one);
        if (one.hasEnded && one.earlier!.size === 0) removable.push(one);
      }
      turn.later = undefined;
    }
    this.#count(-removable.length);
  }

  #count(turns: number): void {
    this.#pending += turns;
    this.isIdle = this.#pending === 0 && this.#onDrained === undefined;
    if (this.#pending === 0) this.#onDrained?.();
  }
}

function unblock(turn: Turn): void {
  if (--turn.blockers === 0) turn.wake?.();
}

const timedOut = (timeoutMs: number): KvError =>
  new KvError('TIMEOUT', `timed out after ${timeoutMs} ms waiting for an earlier write of the same key`);

function keysIn(turns: ChurnMap<string, Turn>, range: NameRange): string[] {
  const keys: string[] = [];
  turns.forEach((_, key) => {
    if (contains(range, key)) keys.push(key);
  });
  return keys;
}
