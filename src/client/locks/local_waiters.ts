/**
 * Orders the takers of one store that ask for the same lock with the same lease. They would share one queue
 * entry, so the lock's queue cannot tell them apart.
 *
 * Invariants:
 * - One taker at a time may use an entry's key, in the order of the calls.
 * - Once the holder's keeper is closed, the first taker with an open keeper gets the permit, and adopts the
 *   entry. While both are open, they may belong to two tasks that must exclude each other.
 * - A taker learns of an entry that an earlier holder may have left, so that it does not adopt it.
 * - A deadline ends a wait only while the lock is known to be held.
 */

import { ChurnMap } from '../../foundation/maps/churn_map.ts';
import { LinkedMap } from '../../foundation/maps/linked_map.ts';
import type { TimerHandle, Timers } from '../../foundation/ports.ts';
import { Warnings } from '../../foundation/process/warnings.ts';
import { checkSignal, type QueueEntry } from '../recipes/lock_queue.ts';
import { onAbort } from '../requests/call_options.ts';
import type { KeptLease } from '../types/lease_types.ts';
import { LeaseKeeper } from './lease_keeper.ts';

/** Most leftovers end with their lease, and no taker ever asks for them. The oldest are forgotten. */
const MAX_LEFTOVERS = 4_096;
/** A taker that waits this long for one holder may be that holder. */
const WARN_AFTER_MS = 1_000;
const warnings = new Warnings('KVORUM_LOCK_WAIT');

/** The right to use an entry's key. Its methods have no effect after `end`. */
export interface Permit {
  readonly hasWaited: boolean;
  /** An earlier holder's entry, which may still exist. */
  readonly leftover: QueueEntry | undefined;
  /** Reports whether the lock is known to be held, by this taker or by another client. */
  setHeld(isHeld: boolean): void;
  /** Reports that this taker has the lock, until `setHeld(false)`. */
  hold(): void;
  /** Returns whether a new keeper has taken the permit, so that the entry is no longer this taker's. */
  isAdopted(): boolean;
  end(leftover?: QueueEntry): void;
}

/** Aborts when the keeper is closed. Undefined for a lease that the application has implemented. */
type Stopped = AbortSignal | undefined;

interface Holder {
  readonly stopped: Stopped;
  /** Ends the permit, and leaves the entry in place. */
  handOver(): void;
}

interface Waiter {
  readonly stopped: Stopped;
  start(): void;
  giveUp(): void;
}

interface Line {
  readonly name: string;
  isHeld: boolean;
  holder?: Holder | undefined;
  warning?: TimerHandle | undefined;
  readonly waiters: LinkedMap<Waiter, true>;
  /** The waiters whose deadline has passed. */
  readonly overdue: Set<Waiter>;
}

export class LocalWaiters {
  readonly #lines = new ChurnMap<string, Line>();
  readonly #leftovers = new LinkedMap<string, QueueEntry>(MAX_LEFTOVERS);
  readonly #timers: Timers;

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  /** @throws KvError only if it has to wait: the reason of `signal` or `deadline`, or CANCELLED */
  async take(key: Uint8Array, lease: KeptLease, signal: AbortSignal, deadline: AbortSignal): Promise<Permit> {
    const name = Buffer.from(key).toString('latin1');
    const stopped = lease instanceof LeaseKeeper ? lease.stopped : undefined;
    const line = this.#lines.get(name);
    if (line === undefined)
      return this.#start(
        { name, isHeld: false, waiters: new LinkedMap(), overdue: new Set() },
        stopped,
        false,
      );
    checkSignal(signal);
    const permit = await new Promise<Permit | undefined>((resolve) => {
      const leave = (result: Permit | undefined): void => {
        line.waiters.delete(waiter);
        line.overdue.delete(waiter);
        ignoreSignal();
        ignoreDeadline();
        this.#review(line);
        resolve(result);
      };
      const waiter = {
        stopped,
        start: () => leave(this.#start(line, stopped, true)),
        giveUp: () => leave(undefined),
      };
      const onDeadline = (): void => {
        if (line.isHeld) waiter.giveUp();
        else line.overdue.add(waiter);
      };
      const ignoreSignal = onAbort(signal, waiter.giveUp);
      const ignoreDeadline = onAbort(deadline, onDeadline);
      line.waiters.set(waiter, true);
      this.#review(line);
      if (deadline.aborted) onDeadline();
    });
    if (permit !== undefined) return permit;
    checkSignal(signal);
    throw deadline.reason;
  }

  /** Lets a new keeper adopt the lock, or times the wait for its holder. Call it after each change. */
  #review(line: Line): void {
    const { holder, waiters } = line;
    if (!holder || waiters.size === 0) {
      line.warning?.cancel();
      line.warning = undefined;
      return;
    }
    line.warning ??= this.#timers.after(WARN_AFTER_MS, () => warnOfWait(line.name));
    const heir = holder.stopped?.aborted && waiters.keys().find((one) => one.stopped?.aborted === false);
    if (!heir) return;
    holder.handOver();
    heir.start();
  }

  #start(line: Line, stopped: Stopped, hasWaited: boolean): Permit {
    const { name } = line;
    this.#lines.set(name, line);
    let hasEnded = false;
    let hasHandedOver = false;
    let ignoreKeeper: (() => void) | undefined;
    const setHeld = (isHeld: boolean): void => {
      if (hasEnded) return;
      line.isHeld = isHeld;
      if (isHeld) for (const waiter of line.overdue) waiter.giveUp();
      else {
        ignoreKeeper?.();
        line.holder = undefined;
        this.#review(line);
      }
    };
    return {
      hasWaited,
      leftover: this.#leftovers.get(name),
      setHeld,
      hold: () => {
        line.holder = {
          stopped,
          handOver() {
            setHeld(false);
            hasEnded = hasHandedOver = true;
          },
        };
        // A keeper also stops when it loses the lease, or just before a release. Those come first.
        ignoreKeeper = stopped && onAbort(stopped, () => this.#timers.afterIo(() => this.#review(line)));
        this.#review(line);
        setHeld(true);
      },
      isAdopted: () => hasHandedOver && this.#lines.has(name),
      end: (leftover) => {
        if (hasEnded) return;
        setHeld(false);
        hasEnded = true;
        if (leftover === undefined) this.#leftovers.delete(name);
        else this.#leftovers.setNewest(name, leftover);
        const next = line.waiters.oldest?.key;
        if (next === undefined) this.#lines.delete(name);
        else next.start();
      },
    };
  }
}

/** @param entryName The entry's stored key: a key space, the lock's name, a slash and the lease. */
function warnOfWait(entryName: string): void {
  const name = JSON.stringify(
    Buffer.from(entryName.slice(1, entryName.lastIndexOf('/')), 'latin1').toString(),
  );
  warnings.warnOnce(
    name,
    `waiting for ${name}, held by this store with the same lease: release it, proclaim, or close the old keeper`,
  );
}
