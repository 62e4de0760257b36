/**
 * A call's place in the order of one store's writes (write_order.ts), and its edges in the graph of waits.
 *
 * For `update('a', f); put('a', 1); put('b', 2)`, the first put waits for the update because of their key,
 * and the second put for the first because both are plain writes. Calls that `f` makes have the update as
 * their `enclosing` ticket.
 */
import type { KvError } from '../../foundation/errors.ts';
import type { Scope } from './write_scope.ts';

export class Ticket {
  readonly scope: Scope;
  /** Grows with the order of the calls. */
  readonly sequence: number;
  /** The call whose function has made this call. */
  enclosing: Ticket | undefined;
  hasStarted = false;
  /** Later calls no longer wait for it. The call itself may still be running. */
  hasEnded = false;
  /** A plain write that later calls wait for, whatever their keys. */
  isHeld = false;
  /** `close` waits for the call. */
  isPending = false;
  /** The tickets directly before it, which stay listed until they and all before them have ended. */
  earlier: Set<Ticket> | undefined;
  later: Ticket[] | undefined;
  /** How many of the earlier tickets keep it from starting. */
  blockers = 0;
  /** Set while it waits for earlier tickets. */
  wake: (() => void) | undefined;
  /** Set if it, or a ticket directly before it, has found the store unreachable. */
  outage: KvError | undefined;

  /** The call runs a function of the application, so a retry may be slow. */
  hasFunction = false;
  /** The last plain write of its function that has had to wait. */
  lastHeld: Ticket | undefined;
  /** How many runs of its function have not finished. */
  runs = 0;
  /** For how long it has waited for the functions of other calls. */
  waitedMs = 0;
  /** It, or a call behind it, waits no longer for functions. */
  isHurried = false;
  /** A call behind it is hurried, so its own function must not hold that call up. */
  isUrged = false;
  /** A call behind it is about to time out. */
  isDue = false;
  /** Set while it waits for key locks. Ends that wait if it may end now. */
  passLocks: (() => void) | undefined;
  /** Set while it holds a key lock. */
  releaseLock: (() => void) | undefined;
  /** If set, collects the keys that the transactions of its function write. */
  nestedWrites: Uint8Array[] | undefined;

  constructor(scope: Scope, sequence: number, enclosing: Ticket | undefined) {
    this.scope = scope;
    this.sequence = sequence;
    this.enclosing = enclosing;
  }

  blocks({ scope: { group } }: Ticket): boolean {
    return !this.hasStarted || group === undefined || group !== this.scope.group;
  }

  /** Lists the calls from whose running functions this call stems, the innermost first. */
  ancestors(): Ticket[] {
    const found: Ticket[] = [];
    for (let one = this.enclosing; one !== undefined && one.runs > 0; one = one.enclosing) found.push(one);
    return found;
  }
}
