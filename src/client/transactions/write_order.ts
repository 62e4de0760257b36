/**
 * Makes one store's writes take effect in the order of their calls (decision 36).
 *
 * The channel keeps commands in order, which is enough for a plain write such as `put`. A call that reads
 * before it writes sends its command late, so it takes a turn on its keys, and later calls for those keys
 * wait for that turn. A plain write that has to wait holds up all later calls, whatever their keys.
 * function_waits.ts limits the waits for the application's functions, and clearing.ts those for a clear.
 *
 * Invariants:
 * - A turn takes all its keys within its call, and waits only for earlier turns, so turns form no cycle.
 * - Turns decide only when a call runs. Its comparisons decide whether it commits.
 * - Nothing refers to a turn once it and those before it have ended.
 */
import { ChurnMap } from '../../foundation/churn_map.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { cancelled, onAbort } from '../requests/call_options.ts';
import type { CallOptions } from '../types/store_types.ts';
import type { Clearing } from './clearing.ts';
import { FunctionWaits } from './function_waits.ts';
import { Turn } from './turn.ts';
import { contains, covers, type NameRange, overlap, PLAIN, type Scope } from './write_scope.ts';

/** A call waits for the end of further clears, or a burst of clears and puts would cost their product. */
const MAX_SWEEPS = 4;
const NONE: readonly never[] = [];

/** Gets the call's options, with the time that the wait has left. */
export type TurnWork<O, T> = (options: O, turn: Turn) => MaybePromise<T>;

export class WriteOrder {
  /** Counts the turns that were taken. */
  sequence = 0;
  /** No call is pending, and the store is not closing. A field, because every plain write reads it. */
  isIdle = true;
  /** As the options of a plain write, says that its caller has the turn. */
  readonly inTurn: CallOptions = {};
  /** A plain write takes no turn unless it has to wait, because the channel keeps such writes in order. */
  lastPlainWrite: Promise<unknown> | undefined;
  readonly functions: FunctionWaits;
  readonly #ports: Ports;
  readonly #defaultTimeoutMs: number;
  readonly #lastOfKey = new ChurnMap<string, Turn>();
  readonly #lastOfRange = new Map<NameRange, Turn>();
  /** The plain writes that have not sent their commands, except those that another of them waits for. */
  readonly #held = new Set<Turn>();
  /** The clears that have not ended, in the order of their calls. */
  readonly #clears = new Map<Turn, Clearing>();
  #pending = 0;
  /** The only turn. Its keys enter the maps when another call looks there, so a lone caller hashes none. */
  #unlisted: Turn | undefined;
  #onDrained: (() => void) | undefined;

  constructor(ports: Ports, defaultTimeoutMs: number) {
    this.#ports = ports;
    this.#defaultTimeoutMs = defaultTimeoutMs;
    this.functions = new FunctionWaits(ports.timers, {
      endTurn: (turn) => this.#endTurn(turn),
      endCall: (turn) => this.#endCall(turn),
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
   * Runs `work` in its turn: within this call, if it has no earlier turn to wait for.
   * @throws KvError CLOSED, CANCELLED, TIMEOUT, or what `work` throws
   */
  run<O extends CallOptions, T>(scope: Scope, options: O, work: TurnWork<O, T>): Promise<T> {
    if (this.isIdle) {
      this.#unlisted = this.#newTurn(scope, undefined);
      return this.#start(this.#unlisted, options, work);
    }
    const turn = this.#newTurn(scope, this.#earlierThan(scope));
    this.#list(turn);
    return this.#startOrWait(turn, options, work);
  }

  /** Runs a clear after the earlier calls in its ranges. Only later calls with a range wait for its end. */
  clear(clearing: Clearing, options: CallOptions): Promise<void> {
    const scope = { ranges: clearing.ranges };
    const turn = this.#newTurn(scope, this.#earlierThan(scope));
    this.#clears.set(turn, clearing);
    return clearing.run(this.afterPlainWrites(), options.signal, (work) =>
      this.#startOrWait(turn, options, work),
    );
  }

  /** Resolves when the clears in the range that precede the turn have ended. Undefined if there are none. */
  clearsBefore(turn: Turn, range: NameRange): Promise<unknown> | undefined {
    if (this.#clears.size === 0) return undefined;
    const ends = [...this.#clears].flatMap(([{ sequence }, { ranges, ended }]) =>
      sequence < turn.sequence && ranges.some((own) => overlap(own, range)) ? [ended] : [],
    );
    // Their callers get their errors.
    return ends.length === 0 ? undefined : Promise.allSettled(ends);
  }

  /** Returns the place of a call whose keys are not known yet. No other call waits for it. */
  placeOfCall(): Turn {
    const place = new Turn({}, this.sequence, this.functions.enclosing);
    if (!this.isIdle) place.earlier = this.#lastOf({});
    return place;
  }

  /** Waits for the turns that precede `place`, and holds up no later call. Returns the remaining options. */
  after<O extends CallOptions>(scope: Scope, options: O, place = this.placeOfCall()): MaybePromise<O> {
    const { sequence } = place;
    const found = this.#earlierThan({ ...scope, kind: 'inner' }, sequence);
    for (const turn of found)
      if (turn.sequence > sequence) for (const one of turn.earlier ?? NONE) found.add(one);
    for (const held of place.earlier ?? NONE) if (!held.hasEnded || held.earlier?.size) found.add(held);
    const earlier = new Set([...found].filter((turn) => turn.sequence <= sequence));
    if (earlier.size === 0) return options;
    const { enclosing, releaseLock, waitedMs, isHurried } = place;
    const turn = Object.assign(this.#newTurn(scope, earlier), {
      enclosing,
      releaseLock,
      waitedMs,
      isHurried,
    });
    return this.#wait(turn, options, (left) => {
      Object.assign(place, { waitedMs: turn.waitedMs, isHurried: turn.isHurried });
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
   * Like `#lastOf`, but first gives the clears up to `sequence` a turn to sweep the scope's keys.
   * @throws KvError CLOSED
   */
  #earlierThan(scope: Scope, sequence = this.sequence): Set<Turn> {
    this.checkOpen();
    const awaited: Turn[] = [];
    let sweeps = 0;
    for (const [clear, clearing] of this.#clears) {
      if (clear.sequence > sequence || clear.hasEnded) continue;
      // A call that waits for a later call with a range thereby waits for the whole clear.
      const behind = [...this.#lastOfRange].filter(([, turn]) => turn.sequence > clear.sequence);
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
      const sweep = this.#newTurn(own, addAll(this.#lastOf(own), awaited), clear.sequence);
      this.#list(sweep);
      clearing.sweep(keys, (work) => this.#startOrWait(sweep, {}, () => work(sweep)));
    }
    return addAll(this.#lastOf(scope), awaited);
  }

  /** Returns the turns directly before a new one. */
  #lastOf({ keys = NONE, ranges = NONE, kind }: Scope): Set<Turn> {
    if (this.#unlisted !== undefined) this.#list(this.#unlisted);
    this.#unlisted = undefined;
    const found = new Set<Turn>();
    if (this.#held.size > 0 && kind !== 'inner') addAll(found, this.#heldBefore());
    for (const key of keys) {
      const turn = this.#lastOfKey.get(key);
      if (turn !== undefined) found.add(turn);
    }
    for (const [range, turn] of this.#lastOfRange)
      if (keys.some((key) => contains(range, key)) || ranges.some((own) => overlap(own, range)))
        found.add(turn);
    for (const range of ranges) {
      for (const key of keysIn(this.#lastOfKey, range)) found.add(this.#lastOfKey.get(key)!);
      for (const [clear, clearing] of this.#clears)
        if (clearing.ranges.some((other) => overlap(range, other))) found.add(clear);
    }
    return found;
  }

  #list(turn: Turn): void {
    const { keys = NONE, ranges = NONE, group, kind } = turn.scope;
    for (const range of ranges) {
      // Later calls wait for these through the new turn.
      for (const key of keysIn(this.#lastOfKey, range)) this.#lastOfKey.delete(key);
      for (const other of this.#lastOfRange.keys()) if (covers(range, other)) this.#lastOfRange.delete(other);
      this.#lastOfRange.set(range, turn);
    }
    for (const key of keys) this.#lastOfKey.set(key, turn);
    if (kind !== 'retried' && (group !== PLAIN || turn.hasStarted)) return;
    for (const one of turn.earlier ?? NONE) this.#held.delete(one);
    this.#held.add(turn);
    turn.isHeld = true;
    for (const ancestor of turn.ancestors()) ancestor.lastHeld = turn;
  }

  /**
   * Returns the waiting plain writes that a new call follows. While others wait for an update, the writes of
   * its function count as made at its call. They would otherwise wait for a put that waits for the function.
   */
  #heldBefore(): Turn[] {
    const { enclosing } = this.functions;
    const outermost = enclosing && [enclosing, ...enclosing.ancestors()].findLast(({ later }) => later);
    if (outermost === undefined) return [...this.#held];
    return outermost.lastHeld?.isHeld ? [outermost.lastHeld] : [];
  }

  #release(turn: Turn): void {
    if (turn.isHeld) this.#held.delete(turn);
    turn.isHeld = false;
  }

  #newTurn(scope: Scope, earlier: Set<Turn> | undefined, sequence = ++this.sequence): Turn {
    const turn = new Turn(scope, sequence, this.functions.enclosing);
    turn.isPending = true;
    this.#count(1);
    turn.earlier = earlier;
    for (const one of earlier ?? NONE) {
      one.later ??= [];
      one.later.push(turn);
      if (one.blocks(turn)) turn.blockers++;
    }
    return turn;
  }

  #startOrWait<O extends CallOptions, T>(turn: Turn, options: O, work: TurnWork<O, T>): Promise<T> {
    return turn.blockers === 0 ? this.#start(turn, options, work) : this.#wait(turn, options, work);
  }

  async #start<O extends CallOptions, T>(turn: Turn, options: O, work: TurnWork<O, T>): Promise<T> {
    turn.hasStarted = true;
    turn.outage = undefined;
    if (turn.scope.group === PLAIN) this.#release(turn);
    for (const one of turn.later ?? NONE) if (!turn.blocks(one)) unblock(one);
    try {
      const result = work(options, turn);
      return result instanceof Promise ? await result : result;
    } catch (error) {
      if (options.timeoutMs === undefined && hasCode(error, 'TIMEOUT', 'UNAVAILABLE', 'NO_LEADER'))
        turn.outage = error;
      throw error;
    } finally {
      this.#endCall(turn);
    }
  }

  async #wait<O extends CallOptions, T>(turn: Turn, given: O, work: TurnWork<O, T>): Promise<T> {
    const { clock, timers } = this.#ports;
    const options = { ...given };
    const { signal, timeoutMs } = options;
    const startMs = clock.monotonicMs();
    const endWait = this.functions.beginWait(turn, timeoutMs);
    let timer: TimerHandle | undefined;
    let ignoreSignal: (() => void) | undefined;
    try {
      await new Promise<void>((resolve, reject) => {
        if (signal?.aborted) throw cancelled(false);
        turn.wake = resolve;
        ignoreSignal = signal && onAbort(signal, () => reject(cancelled(false)));
        if (timeoutMs !== undefined) timer = timers.after(timeoutMs, () => reject(timedOut(timeoutMs)));
      });
      const waitedMs = clock.monotonicMs() - startMs;
      if (timeoutMs !== undefined) {
        if (waitedMs >= timeoutMs) throw timedOut(timeoutMs);
        Object.assign(options, { timeoutMs: Math.ceil(timeoutMs - waitedMs) });
      } else if (turn.outage !== undefined && waitedMs >= this.#defaultTimeoutMs) {
        // Otherwise each call in the line would add a whole timeout to the wait of the next.
        const { outage: cause } = turn;
        throw new KvError(cause.code, `an earlier write of this store failed: ${cause.message}`, { cause });
      }
    } catch (error) {
      this.#endCall(turn);
      throw error;
    } finally {
      turn.wake = undefined;
      endWait();
      timer?.cancel();
      ignoreSignal?.();
    }
    return await this.#start(turn, options, work);
  }

  #endCall(turn: Turn): void {
    if (!turn.isPending) return;
    turn.isPending = false;
    turn.enclosing = turn.lastHeld = undefined;
    if (turn === this.#unlisted) this.#unlisted = undefined;
    else this.#endTurn(turn);
    this.#count(-1);
  }

  #endTurn(ended: Turn): void {
    if (ended.hasEnded) return;
    ended.hasEnded = true;
    // A call that gives up its wait must not let the next one pass those before it.
    if (ended.earlier?.size) return;
    const removable = [ended];
    for (const turn of removable) {
      for (const key of turn.scope.keys ?? NONE)
        if (this.#lastOfKey.get(key) === turn) this.#lastOfKey.delete(key);
      for (const range of turn.scope.ranges ?? NONE)
        if (this.#lastOfRange.get(range) === turn) this.#lastOfRange.delete(range);
      this.#release(turn);
      this.#clears.delete(turn);
      for (const one of turn.later ?? NONE) {
        one.earlier!.delete(turn);
        if (!one.hasStarted) one.outage ??= turn.outage;
        if (turn.blocks(one)) unblock(one);
        if (one.hasEnded && one.earlier!.size === 0) removable.push(one);
      }
      turn.later = undefined;
    }
  }

  #count(calls: number): void {
    this.#pending += calls;
    this.isIdle = this.#pending === 0 && this.#onDrained === undefined;
    if (this.#pending === 0) this.#onDrained?.();
  }
}

function unblock(turn: Turn): void {
  if (--turn.blockers === 0) turn.wake?.();
}

function addAll(set: Set<Turn>, turns: readonly Turn[]): Set<Turn> {
  for (const turn of turns) set.add(turn);
  return set;
}

const timedOut = (timeoutMs: number): KvError =>
  new KvError('TIMEOUT', `timed out after ${timeoutMs} ms waiting for an earlier write of this store`);

function keysIn(turns: ChurnMap<string, Turn>, range: NameRange): string[] {
  const keys: string[] = [];
  turns.forEach((_, key) => {
    if (contains(range, key)) keys.push(key);
  });
  return keys;
}
