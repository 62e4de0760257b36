/**
 * A ticket is a call's place in the order of one store's writes (write_order.ts). The tickets form a graph of
 * which call waits for which.
 *
 * For `update('a', f); put('a', 1); put('b', 2)`, the first put waits for the update because they share a
 * key, and the second put waits for the first because both are plain writes. Calls that `f` makes have the
 * update as their `enclosing` ticket.
 *
 * The fields from `hasFunction` on serve function_waits.ts and attempts.ts, which keep a slow function such
 * as `f` from blocking other calls for long.
 */
import type { KvError } from '../../foundation/errors.ts';
import type { Scope } from './write_scope.ts';

export class Ticket {
  readonly scope: Scope;
  /** Grows with the order of the calls. */
  readonly sequence: number;
  /** The ticket of the call whose function has made this call, as when an update's function calls `put`. */
  enclosing: Ticket | undefined;
  hasStarted = false;
  /**
   * Later calls no longer wait for this ticket. Its call may still be running, if it has let them go first.
   */
  hasEnded = false;
  /** The call is a plain write that waits or may be retried, so all later calls wait for it, on any key. */
  isHeld = false;
  /** The call has not finished, so the store's `close` waits for it. */
  isPending = false;
  /**
   * The tickets that this one directly waits for. Each stays until it and all tickets before it have ended.
   */
  earlier: Set<Ticket> | undefined;
  /** The direct successors: the tickets that have this one in `earlier`. */
  later: Ticket[] | undefined;
  /** How many tickets in `earlier` still block this one. The call starts when this reaches 0. */
  blockers = 0;
  /** Starts the call. Set only while the call waits for earlier tickets. */
  wake: (() => void) | undefined;
  /** The error with which this call, or a direct predecessor, has found the store unreachable. */
  outage: KvError | undefined;

  /** The call runs a function of the application, so a retry may be slow. */
  hasFunction = false;
  /** The newest plain write made by this call's function that had to wait or may be retried (`isHeld`). */
  lastHeld: Ticket | undefined;
  /** How many runs of this call's function are in progress. */
  runs = 0;
  /** How long this call has waited for the functions of other calls, in total. */
  waitedMs = 0;
  /** This call, or one queued behind it, has waited too long, so this call may ignore ordinary key locks. */
  isHurried = false;
  /** A call queued behind this one has waited too long, and goes first if this call's function is slow. */
  isUrged = false;
  /** A call queued behind this one has spent half of its `timeoutMs` waiting. */
  isDue = false;
  /**
   * Set while the call waits for key locks (key_locks.ts). Calling it ends that wait, provided that the call
   * has become entitled to skip the locks (`FunctionWaits.awaitLocks`).
   */
  passLocks: (() => void) | undefined;
  /** Releases the call's key locks. Set only while it holds one. */
  releaseLock: (() => void) | undefined;
  /**
   * If set, collects the keys that transactions nested in this call's function have committed. attempts.ts
   * uses them to detect a transaction that conflicts with its own function.
   */
  nestedWrites: Uint8Array[] | undefined;

  constructor(scope: Scope, sequence: number, enclosing: Ticket | undefined) {
    this.scope = scope;
    this.sequence = sequence;
    this.enclosing = enclosing;
  }

  /**
   * Whether the given later ticket must still wait for this one. If both have the same `group`, as two plain
   * writes do, it waits only until this one has started.
   */
  blocks({ scope: { group } }: Ticket): boolean {
    return !this.hasStarted || group === undefined || group !== this.scope.group;
  }

  /** Returns the chain of `enclosing` tickets whose functions are still running, the innermost first. */
  ancestors(): Ticket[] {
    const found: Ticket[] = [];
    for (let one = this.enclosing; one !== undefined && one.runs > 0; one = one.enclosing) found.push(one);
    return found;
  }
}
