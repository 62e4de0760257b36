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
  /**
   * If an application's function has made this call, the ticket of the call that runs the function. In
   * `update('a', () => store.put('b', 1))`, the put's `enclosing` is the update's ticket.
   */
  enclosing: Ticket | undefined;
  hasStarted = false;
  /**
   * True once later calls need not wait for this ticket's call. The call itself may still be running: an
   * update with a slow function ends its ticket early, so that the writes behind it can go first.
   */
  hasEnded = false;
  /** The call is a plain write that waits or may be retried, so all later calls wait for it, on any key. */
  isHeld = false;
  /** The call has not finished, so the store's `close` waits for it. */
  isPending = false;
  /**
   * The earlier tickets that this one directly waits for. A ticket leaves the set once it has ended and its
   * own `earlier` is empty.
   */
  earlier: Set<Ticket> | undefined;
  /** The direct successors: the tickets that have this one in `earlier`. */
  later: Ticket[] | undefined;
  /** How many tickets in `earlier` still block this one. The call starts when this reaches 0. */
  blockers = 0;
  /** Starts the call. Set only while the call waits for earlier tickets. */
  wake: (() => void) | undefined;
  /**
   * The error, such as `TIMEOUT` or `NO_LEADER`, with which this call or a call ahead of it has found the
   * store unreachable. A queued call that has already waited for long fails with it, instead of trying too.
   */
  outage: KvError | undefined;

  /**
   * True if the call runs a function of the application, as `update` and `transaction` do. A retry after a
   * conflict runs that function again, and so may be slow.
   */
  hasFunction = false;
  /**
   * Of the plain writes that this call's function has made, the newest that was queued or may be retried. The
   * function's next calls wait for that write, so that they keep their order.
   */
  lastHeld: Ticket | undefined;
  /** How many runs of the application's function, such as an update's, are in progress for this call. */
  runs = 0;
  /**
   * How long this call has waited, in total, for the application's functions in other calls, such as a slow
   * function of an earlier `update`.
   */
  waitedMs = 0;
  /**
   * True once this call, or a call queued behind it, has waited too long. This call may then commit without
   * waiting for the ordinary key locks of other transactions (key_locks.ts).
   */
  isHurried = false;
  /**
   * True once a call queued behind this one has waited too long. If this call is then still awaiting an
   * application's function, its ticket ends early, so that the waiting call can go first.
   */
  isUrged = false;
  /**
   * True once a call queued behind this one has spent half of its `timeoutMs` waiting. If this call runs no
   * function of the application, it then stops waiting for key locks, so that the other does not time out.
   */
  isDue = false;
  /**
   * Set while the call waits for the key locks of other transactions (key_locks.ts). Calling it rechecks
   * whether the call may ignore those locks, because it or a call behind it has waited too long. If so, the
   * wait ends (`FunctionWaits.awaitLocks`).
   */
  passLocks: (() => void) | undefined;
  /** Releases the call's key locks. Set only while it holds one. */
  releaseLock: (() => void) | undefined;
  /**
   * If set, collects the keys that this call's function has committed through separate transactions, instead
   * of through its own `tx`. If the function also reads such a key through `tx`, every attempt would
   * conflict, so attempts.ts fails the call early.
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
