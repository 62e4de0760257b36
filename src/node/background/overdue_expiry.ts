/**
 * Keeps a sole voter's calls from seeing keys and leases that expired while its timers stood still: the
 * server was down, the machine slept, the process was paused, or the wall clock was set. A call may arrive
 * before any timer fires.
 *
 * For example, a key has a TTL of one minute, and the laptop sleeps for an hour. The first call afterwards
 * reads `backlog`, which notices that the wall clock has jumped and starts a round of expiry. The call can
 * then wait for the whole round, or have only its own keys deleted first (`expireIfDue`).
 *
 * Invariants:
 * - While the timers run, a check costs one reading of the wall clock.
 * - No call is delayed if nothing is known to be due.
 */
import type { KeyRange, MaybePromise } from '../../foundation/record.ts';
import type { SeenKeys } from '../../kv/seen_keys.ts';
import type { ExpiryBacklog, KeyExpiry, LeaseExpiry, LeaseExpiryOptions } from './expiry.ts';

/**
 * The leader reads the wall clock several times a second, in `check`. A longer gap than this between two
 * readings means that the process's timers stood still, as in a sleep of the machine, or that the clock was
 * set. Keys and leases may then have expired unnoticed.
 */
const OVERDUE_MS = 1_000;

export interface OverdueExpiryOptions extends LeaseExpiryOptions {
  /**
   * Returns the current Raft term if this node is the leader and the only voter, and has applied its log.
   * Returns undefined in every other case.
   */
  readonly soleVoterTerm: () => number | undefined;
  /** `open` begins the expiry of an embedded store itself. */
  readonly isEmbedded: boolean;
}

export class OverdueExpiry implements ExpiryBacklog {
  readonly #options: OverdueExpiryOptions;
  readonly #keys: KeyExpiry;
  readonly #leases: LeaseExpiry;
  #checkedWallMs: number;
  /** True until this node has first led alone. The time before that counts as a jump of the clock. */
  #isStarting: boolean;
  #round: { readonly leases: Promise<void>; readonly all: Promise<void> } | undefined;

  constructor(options: OverdueExpiryOptions, keys: KeyExpiry, leases: LeaseExpiry) {
    this.#options = options;
    this.#keys = keys;
    this.#leases = leases;
    this.#checkedWallMs = options.clock.wallMs();
    this.#isStarting = !options.isEmbedded;
  }

  /**
   * A promise for the deletion of overdue keys and leases: those that expired while the store was closed, or
   * while the process's timers stood still. Undefined if nothing is overdue.
   *
   * If the wall clock has jumped since the last `check`, this getter runs `check` itself. After a sleep of
   * the machine, a client's call may arrive before any timer fires.
   */
  get backlog(): Promise<void> | undefined {
    const { clock, soleVoterTerm } = this.#options;
    const hasJumped = Math.abs(clock.wallMs() - this.#checkedWallMs) > OVERDUE_MS;
    if (hasJumped || (this.#isStarting && soleVoterTerm() !== undefined)) this.check();
    return this.#round?.all ?? this.#keys.backlog;
  }

  /**
   * Deletes those of `keys` that have expired. First waits for the removal of expired leases, because any key
   * may belong to one.
   */
  async expireIfDue(keys: readonly Uint8Array[]): Promise<void> {
    const copies = keys.map((key) => new Uint8Array(key));
    await this.#round?.leases;
    await this.#keys.expireIfDue(copies);
    for (const key of copies) await this.#options.logs.trimAt(key);
  }

  expireSeen(seen: SeenKeys): Promise<void> | undefined {
    return this.#keys.expireSeen(seen);
  }

  /**
   * Whether `range` may hold an expired key that is not yet deleted. Always true while overdue keys and
   * leases are being deleted, because any key may belong to an expired lease.
   */
  hasDue(nowMs: number, range: KeyRange): MaybePromise<boolean> {
    if (this.backlog !== undefined && this.#round !== undefined) return true;
    return this.#options.logs.isBehindAt(range.start, nowMs) || this.#keys.hasDue(nowMs, range);
  }

  /** @param readKey Where the waiting read begins. Of the logs, only the one with this key is trimmed. */
  async expireAllDue(readKey: Uint8Array): Promise<void> {
    const key = new Uint8Array(readKey);
    await Promise.all([this.#round?.leases, this.#keys.expireAllDue()]);
    await this.#options.logs.trimAt(key);
  }

  /**
   * On a sole voter whose wall clock has jumped since the last call, as after a sleep of the machine, starts
   * deleting what has expired. Called several times a second on the leader.
   */
  check(): void {
    const { clock, storeClock, stateMachine, soleVoterTerm } = this.#options;
    const beforeMs = this.#checkedWallMs;
    this.#checkedWallMs = clock.wallMs();
    const term = soleVoterTerm();
    if (term === undefined) return;
    if (!this.#isStarting && Math.abs(this.#checkedWallMs - beforeMs) <= OVERDUE_MS) return;
    this.#isStarting = false;
    storeClock.adjust();
    // While the CORRUPT alarm is raised, the state machine rejects expiry commands, so propose none.
    if (stateMachine.alarms.has('corrupt')) return;
    const nowMs = storeClock.nowMs();
    if (stateMachine.leases.due(nowMs, 1).length === 0 && this.#keys.hasDue(nowMs) === false) return;
    const leases = this.#leases.expireAllDue(term);
    const all = Promise.all([leases, this.#keys.expireAllDue()]).then(() => {
      if (this.#round?.all === all) this.#round = undefined;
    });
    this.#round = { leases, all };
  }
}
