/**
 * Deletes expired keys and leases. Only the leader looks for them, and it deletes them through the log, so
 * that every node does so at the same index.
 *
 * Each key with a TTL has a row in the expiry index, which is sorted by expiry time (kv/expiry.ts). In each
 * round, `KeyExpiry` scans the rows up to the current store time and proposes `expire` commands for their
 * keys. `LeaseExpiry` does the same for the lease table, with `leaseExpire` commands.
 */
import { isCorruptionError } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import {
  compareKeys,
  type KeyRange,
  type MaybePromise,
  type ScanPage,
  type StoredRecord,
} from '../../foundation/record.ts';
import { dueKeysRange, parseExpiryRow } from '../../kv/expiry.ts';
import type { Lease } from '../../kv/lease_table.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import type { StoreClock } from '../replication/store_clock.ts';

const MAX_EXPIRED_PER_COMMAND = 1_000;
const SCAN_BYTES = 1024 * 1024;
/**
 * Before a scan, `hasDue` examines at most this many expired but undeleted keys to see whether one lies in
 * the scan's range. If there are more, it assumes that one does.
 */
const MAX_EXAMINED_ROWS = 64;
/**
 * `hasDue` searches the index of expiry times only this far into the future. That bounds the tombstones that
 * it must skip there, which deleted or rewritten keys have left.
 */
const LOOKAHEAD_MS = 100;
const ALL_KEYS: KeyRange = { start: new Uint8Array(0), end: undefined };

export interface KeyExpiryOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly storeClock: StoreClock;
  /**
   * Whether this is a single node. Such a node must not log the expiry of a corrupt key: it could not apply
   * that entry, and has no peer to repair from.
   */
  readonly isSingleNode: () => boolean;
  readonly propose: (command: Uint8Array) => Promise<CommandResult>;
  readonly warn: (message: string, error: unknown) => void;
}

/** The keys that expired while an embedded store was closed or a sole voter slept, and that still exist. */
export interface ExpiryBacklog {
  /** Resolves when the node has deleted those keys, or stops. Undefined if none is left. */
  readonly backlog: Promise<void> | undefined;
  /** Deletes those of `keys` that have expired, without waiting for `backlog`. Never rejects. */
  expireIfDue(keys: readonly Uint8Array[]): Promise<void>;
}

/**
 * Proposes the deletion of expired keys while this node is leader.
 *
 * Invariants:
 * - Only one round runs at a time.
 * - Keys that apply skips, because they were rewritten or the clock went backwards, are rechecked in the next
 *   round.
 */
export class KeyExpiry implements ExpiryBacklog {
  backlog: Promise<void> | undefined;
  readonly #options: KeyExpiryOptions;
  #onFullBatch: (() => void) | undefined;
  #round: Promise<void> | undefined;
  /**
   * Keys that expired before this time are processed. Scans of the index of expiry times start here, to skip
   * the tombstones of those keys' rows.
   */
  #expiredBeforeMs = 0;

  constructor(options: KeyExpiryOptions) {
    this.#options = options;
  }

  /**
   * Starts a round of deleting expired keys, or joins the running one. Resolves when it ends, even if some
   * keys were not deleted.
   */
  run(): Promise<void> {
    this.#round ??= this.#expire()
      .catch(this.#warn)
      .finally(() => {
        this.#round = undefined;
      });
    return this.#round;
  }

  /** Like `run`, but covers every key that has expired by the time of this call. */
  async expireAllDue(): Promise<void> {
    // A running round may have started before some of those keys expired.
    await this.#round;
    await this.run();
  }

  /** Whether `range` may hold a key that expires by `nowMs` and is not yet deleted. Errs towards true. */
  hasDue(nowMs: number, range: KeyRange = ALL_KEYS): MaybePromise<boolean> {
    return nowMs >= this.#options.stateMachine.writer.nextExpiryMs && this.#findDue(nowMs, range);
  }

  #findDue(nowMs: number, { start, end }: KeyRange): MaybePromise<boolean> {
    const isInRange = ({ key }: StoredRecord): boolean => {
      const due = parseExpiryRow(key)?.key;
      return due !== undefined && compareKeys(due, start) >= 0 && (!end || compareKeys(due, end) < 0);
    };
    const examine = (nextMs: number): MaybePromise<boolean> =>
      nextMs <= nowMs &&
      this.#readRows(nowMs, MAX_EXAMINED_ROWS, ({ records, more }) => more || records.some(isInRange), true);
    const nextMs = this.nextDueMs(nowMs + LOOKAHEAD_MS);
    return nextMs instanceof Promise ? nextMs.then(examine) : examine(nextMs);
  }

  /**
   * Returns the time at which the next key expires, or `latestMs` if none expires before that. Caches the
   * time in `writer.nextExpiryMs`, so that `hasDue` needs no lookup until then. Never rejects.
   */
  nextDueMs(latestMs: number): MaybePromise<number> {
    const { writer, revision } = this.#options.stateMachine;
    const note = ({ records: [first] }: ScanPage): number => {
      const nextMs = first === undefined ? latestMs : (parseExpiryRow(first.key)?.expiresAtMs ?? 0);
      if (writer.revision === revision) writer.nextExpiryMs = nextMs;
      return nextMs;
    };
    return this.#readRows(latestMs, 1, note, 0);
  }

  /**
   * Passes the expiry index's rows up to `untilMs` to `read`. Returns `ifUnreadable` on an error, because a
   * corrupt index must not fail the scans of intact keys. The next round of expiry reports the error.
   */
  #readRows<T>(
    untilMs: number,
    limit: number,
    read: (page: ScanPage) => T,
    ifUnreadable: T,
  ): MaybePromise<T> {
    try {
      const page = this.#dueRows(untilMs, limit);
      return page instanceof Promise ? page.then(read, () => ifUnreadable) : read(page);
    } catch {
      return ifUnreadable;
    }
  }

  /**
   * Starts deleting all expired keys, but resolves after the first batch. `backlog` resolves after the rest.
   */
  expireFirstBatch(): Promise<void> {
    return new Promise((resolve) => {
      this.#onFullBatch = resolve;
      this.backlog = this.expireAllDue().then(() => {
        this.backlog = undefined;
        resolve();
      });
    });
  }

  expireIfDue(keys: readonly Uint8Array[]): Promise<void> {
    return this.#expireKeys(keys).catch(this.#warn);
  }

  readonly #warn = (error: unknown): void =>
    this.#options.warn('failed to delete expired keys; retrying', error);

  async #expireKeys(keys: readonly Uint8Array[]): Promise<void> {
    const { engine, stateMachine, storeClock, propose } = this.#options;
    const due: Uint8Array[] = [];
    for (const key of keys) {
      const { expiresAtMs = 0 } = (await engine.getHeader(key, stateMachine.revision)) ?? {};
      if (expiresAtMs !== 0 && expiresAtMs <= storeClock.nowMs()) due.push(key);
    }
    for (let at = 0; at < due.length; at += MAX_EXPIRED_PER_COMMAND)
      await propose(encodeCommand({ type: 'expire', keys: due.slice(at, at + MAX_EXPIRED_PER_COMMAND) }));
  }

  async #expire(): Promise<void> {
    // The CORRUPT alarm would reject every expire command.
    if (this.#options.stateMachine.alarms.has('corrupt')) return;
    const nowMs = this.#options.storeClock.nowMs();
    while (await this.#expireBatch(nowMs)) this.#onFullBatch?.();
  }

  /** Returns the readable keys. Corrupt keys stay in the store and may be retried after a restart. */
  async #readableKeys(keys: readonly Uint8Array[]): Promise<Uint8Array[]> {
    const { engine, warn } = this.#options;
    const readable: Uint8Array[] = [];
    for (const key of keys) {
      try {
        const reading = engine.checkReadable({ keys: [], headers: [key], ranges: [] });
        if (reading !== undefined) await reading;
        readable.push(key);
      } catch (error) {
        if (!isCorruptionError(error)) throw error;
        warn('cannot delete an expired key: its record is corrupt', error);
      }
    }
    return readable;
  }

  #dueRows(nowMs: number, limit: number): MaybePromise<ScanPage> {
    const { engine, stateMachine } = this.#options;
    return engine.scan({
      start: dueKeysRange(this.#expiredBeforeMs).end ?? dueKeysRange(0).start,
      end: dueKeysRange(nowMs).end,
      revision: stateMachine.revision,
      reverse: false,
      limit,
      maxBytes: SCAN_BYTES,
      keysOnly: true,
    });
  }

  /** Deletes one batch of keys that have expired by `nowMs`. Returns true if there may be more. */
  async #expireBatch(nowMs: number): Promise<boolean> {
    const { stateMachine, propose, isSingleNode } = this.#options;
    // Later scans for expired keys may start at this time: any future write expires after the applied store
    // time.
    const watermarkMs = Math.min(nowMs, stateMachine.timeMs);
    const page = await this.#dueRows(nowMs, MAX_EXPIRED_PER_COMMAND);
    const due = page.records.flatMap((record) => parseExpiryRow(record.key)?.key ?? []);
    const keys = isSingleNode() ? await this.#readableKeys(due) : due;
    if (keys.length > 0) {
      const { type } = await propose(encodeCommand({ type: 'expire', keys }));
      // An alarm raised meanwhile has rejected the command. Its keys are retried once the alarm is cleared.
      if (type === 'failed') return false;
    }
    if (page.more) return keys.length > 0 && stateMachine.timeMs >= nowMs;
    this.#expiredBeforeMs = Math.max(this.#expiredBeforeMs, watermarkMs);
    return false;
  }
}

const MAX_LEASES_PER_ROUND = 1_000;
/** Soft limit on the keys that one batch of expired leases deletes. Its last lease may exceed the limit. */
const MAX_KEYS_PER_ROUND = 10_000;

export interface LeaseExpiryOptions extends KeyExpiryOptions {
  readonly clock: Clock;
  /**
   * How long a new leader delays lease expiry, so that clients can reconnect and renew. An embedded store has
   * no remote clients to wait for.
   */
  readonly graceMs: number;
}

/**
 * Proposes the removal of expired leases while this node is leader.
 *
 * Apply rechecks expiry against the entry's timestamp, so a renewed lease never ends early. A new leader
 * waits one election timeout first, so that clients can send renewals that failed without a leader. A lease
 * therefore outlives its TTL by at most the leaderless period, one election timeout and one check interval.
 *
 * Invariants:
 * - Only one round of proposals is in flight.
 * - Each lease's keys are deleted at a separate revision, unless they were attached during the proposal.
 */
export class LeaseExpiry {
  readonly #options: LeaseExpiryOptions;
  #round: Promise<void> | undefined;
  #term = 0;
  #leaderSinceMs = 0;
  /** Leases that are skipped because they have unreadable keys. */
  readonly #damaged = new Set<bigint>();

  constructor(options: LeaseExpiryOptions) {
    this.#options = options;
  }

  /** Called several times a second on the leader. Resolves when each expired lease is removed or skipped. */
  run(term: number): Promise<void> {
    const { clock, graceMs, warn } = this.#options;
    const nowMs = clock.monotonicMs();
    if (term !== this.#term) {
      this.#term = term;
      this.#leaderSinceMs = nowMs;
    }
    if (this.#round === undefined && nowMs - this.#leaderSinceMs < graceMs) return Promise.resolve();
    this.#round ??= this.#expire()
      .catch((error: unknown) => warn('failed to revoke expired leases; retrying', error))
      .finally(() => {
        this.#round = undefined;
      });
    return this.#round;
  }

  /** Like `run`, but covers every lease that has expired by the time of this call. */
  async expireAllDue(term: number): Promise<void> {
    await this.#round;
    await this.run(term);
  }

  async #expire(): Promise<void> {
    const { stateMachine, storeClock, propose } = this.#options;
    if (stateMachine.imports.running !== undefined) return;
    const nowMs = storeClock.nowMs();
    for (;;) {
      const due = stateMachine.leases.due(nowMs, MAX_LEASES_PER_ROUND + this.#damaged.size);
      const batch = await this.#selectBatch(due);
      if (batch.length === 0) return;
      await Promise.all(
        commandsOf(batch).map((leases) => propose(encodeCommand({ type: 'leaseExpire', leases }))),
      );
      // A lease that still exists unchanged was skipped when its command was applied. Leave it to the next
      // `run`, or this loop would propose it again at once.
      if (batch.some(({ id, expiresAtMs }) => stateMachine.leases.get(id)?.expiresAtMs === expiresAtMs))
        return;
    }
  }

  async #selectBatch(due: readonly Lease[]): Promise<Lease[]> {
    const batch: Lease[] = [];
    let keys = 0;
    for (const lease of due) {
      if (keys >= MAX_KEYS_PER_ROUND) break;
      if (!(await this.#readable(lease))) continue;
      batch.push(lease);
      keys += lease.keys;
    }
    return batch;
  }

  /** Whether a lease's keys are readable. A corrupt lease is not rechecked until the next restart. */
  async #readable(lease: Lease): Promise<boolean> {
    const { engine, stateMachine, isSingleNode, warn } = this.#options;
    if (lease.keys === 0 || !isSingleNode()) return true;
    if (this.#damaged.has(lease.id)) return false;
    try {
      const request = stateMachine.reads({ type: 'leaseExpire', leases: [lease.id] });
      await engine.checkReadable(request);
      return true;
    } catch (error) {
      if (!isCorruptionError(error)) throw error;
      this.#damaged.add(lease.id);
      warn('cannot revoke an expired lease: one of its keys is corrupt', error);
      return false;
    }
  }
}

/** Groups lease IDs into commands: one per lease with keys, and one for all leases without keys. */
function commandsOf(batch: readonly Lease[]): bigint[][] {
  const commands: bigint[][] = [];
  const keyless: bigint[] = [];
  for (const { id, keys } of batch) {
    if (keys === 0) keyless.push(id);
    else commands.push([id]);
  }
  if (keyless.length > 0) commands.push(keyless);
  return commands;
}
