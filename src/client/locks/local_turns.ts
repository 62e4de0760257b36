/**
 * Orders the takers of one store that ask for the same lock with the same lease. They would share one queue
 * entry, so the lock's queue cannot tell them apart.
 *
 * Invariants:
 * - One taker at a time may use an entry's key, in the order of the calls.
 * - A taker learns of an entry that an earlier holder may have left, so that it does not adopt it.
 * - A deadline ends a wait only while the lock is known to be held.
 */

import { ChurnMap } from '../../foundation/churn_map.ts';
import { LinkedMap } from '../../foundation/linked_map.ts';
import { checkSignal, type QueueEntry } from '../recipes/lock_queue.ts';
import { onAbort } from '../requests/call_options.ts';

/** Most leftovers end with their lease, and no taker ever asks for them. The oldest are forgotten. */
const MAX_LEFTOVERS = 4_096;

/** The right to use an entry's key. Its methods have no effect after `end`. */
export interface Turn {
  readonly hasWaited: boolean;
  /** An earlier holder's entry, which may still exist. */
  readonly leftover: QueueEntry | undefined;
  /** Reports whether the lock is known to be held, by this taker or by another client. */
  setHeld(isHeld: boolean): void;
  end(leftover?: QueueEntry): void;
}

interface Waiter {
  start(): void;
  giveUp(): void;
}

interface Line {
  isHeld: boolean;
  readonly waiters: LinkedMap<Waiter, true>;
  /** The waiters whose deadline has passed. */
  readonly overdue: Set<Waiter>;
}

export class LocalTurns {
  readonly #lines = new ChurnMap<string, Line>();
  readonly #leftovers = new LinkedMap<string, QueueEntry>(MAX_LEFTOVERS);

  /** @throws KvError only if it has to wait: the reason of `signal` or `deadline`, or CANCELLED */
  async take(key: Uint8Array, signal: AbortSignal, deadline: AbortSignal): Promise<Turn> {
    const name = Buffer.from(key).toString('latin1');
    const line = this.#lines.get(name);
    if (line === undefined)
      return this.#start(name, { isHeld: false, waiters: new LinkedMap(), overdue: new Set() }, false);
    checkSignal(signal);
    const turn = await new Promise<Turn | undefined>((resolve) => {
      const leave = (result: Turn | undefined): void => {
        line.waiters.delete(waiter);
        line.overdue.delete(waiter);
        ignoreSignal();
        ignoreDeadline();
        resolve(result);
      };
      const waiter = { start: () => leave(this.#start(name, line, true)), giveUp: () => leave(undefined) };
      const onDeadline = (): void => {
        if (line.isHeld) waiter.giveUp();
        else line.overdue.add(waiter);
      };
      const ignoreSignal = onAbort(signal, waiter.giveUp);
      const ignoreDeadline = onAbort(deadline, onDeadline);
      line.waiters.set(waiter, true);
      if (deadline.aborted) onDeadline();
    });
    if (turn !== undefined) return turn;
    checkSignal(signal);
    throw deadline.reason;
  }

  #start(name: string, line: Line, hasWaited: boolean): Turn {
    this.#lines.set(name, line);
    let hasEnded = false;
    return {
      hasWaited,
      leftover: this.#leftovers.get(name),
      setHeld: (isHeld) => {
        if (hasEnded) return;
        line.isHeld = isHeld;
        if (isHeld) for (const waiter of line.overdue) waiter.giveUp();
      },
      end: (leftover) => {
        if (hasEnded) return;
        hasEnded = true;
        if (leftover === undefined) this.#leftovers.delete(name);
        else this.#leftovers.setNewest(name, leftover);
        line.isHeld = false;
        const next = line.waiters.oldest?.key;
        if (next === undefined) this.#lines.delete(name);
        else next.start();
      },
    };
  }
}
