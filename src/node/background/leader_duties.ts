/**
 * The leader's background tasks: key and lease expiry (expiry.ts), and history compaction.
 *
 * The leader calls `run` several times a second. If a key's TTL has passed, or the history exceeds its
 * limits, `run` proposes an `expire` or a `compact` command.
 *
 * All of these tasks go through the log, so every node acts at the same index. Apply rechecks expiry against
 * the entry's timestamp, so a key rewritten meanwhile survives.
 *
 * Invariants:
 * - At most one compact command is in flight.
 * - A revision pinned by a local scan or watch (pinned_revisions.ts) is not compacted, unless the disk has
 *   been full for `PIN_GRACE_MS`. Readers must not block recovery from a full disk.
 */

import {
  type CompactableStore,
  type CompactionRules,
  compactTarget,
  keepsAllHistory,
  recentRevision,
} from '../../kv/compaction.ts';
import { lacksSpace } from '../../service/condition.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import type { TreeStats } from '../../storage/tree.ts';
import { asCluster } from '../../wire/commands/as_user.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import type { SpaceAccount } from '../condition/assess.ts';
import type { Health } from '../replication/health.ts';
import { KeyExpiry, LeaseExpiry } from './expiry.ts';
import type { HistoryLimits } from './history_limits.ts';
import { OverdueExpiry, type OverdueExpiryOptions } from './overdue_expiry.ts';

const PIN_GRACE_MS = 5_000;
/**
 * The least time between two searches for keys with a TTL. The leader searches while the store clock lags
 * behind the wall clock. The store clock may jump forward only if no such key exists, because the jump would
 * expire the key early.
 */
const CATCH_UP_PAUSE_MS = 5_000;

interface LeaderDutiesOptions extends OverdueExpiryOptions {
  /** Returns the applied index if this node leads and has applied its whole log. */
  readonly settledIndex: () => number | undefined;
  readonly history: HistoryLimits;
  readonly health: Pick<Health, 'policy' | 'assessment' | 'facts'>;
  /**
   * Returns the oldest revision that a running scan or watch still needs, or Infinity if none needs one.
   * History compaction keeps that revision.
   */
  readonly lowestPin: () => number;
}

export class LeaderDuties {
  readonly #options: LeaderDutiesOptions;
  readonly keyExpiry: KeyExpiry;
  /** Lets client calls wait for the deletion of keys and leases whose expiry is overdue. */
  readonly expiry: OverdueExpiry;
  readonly #leases: LeaseExpiry;
  #catchUpAtMs = Number.NEGATIVE_INFINITY;
  #compacting: Promise<void> | undefined;
  #lowSpaceSinceMs: number | undefined;
  constructor(options: LeaderDutiesOptions) {
    this.#options = options;
    this.keyExpiry = new KeyExpiry(options);
    this.#leases = new LeaseExpiry(options);
    this.expiry = new OverdueExpiry(options, this.keyExpiry, this.#leases);
  }

  /**
   * Starts whatever is due: the expiry of leases and keys, a forward step of a lagging store clock, and
   * history compaction. Called several times a second on the leader.
   */
  run(term: number): void {
    this.expiry.check();
    // While the CORRUPT alarm is raised, the state machine rejects expiry and compact commands, so propose
    // none.
    if (this.#options.stateMachine.alarms.has('corrupt')) return;
    void this.#leases.run(term);
    void this.keyExpiry.run();
    void this.#options.logs.run();
    void this.#catchUpClock();
    void this.compactHistory();
  }

  /**
   * Proposes a `compact` command for the old revisions that exceed the limits on history. Never rejects.
   * REQUIRES: this node is the leader.
   */
  compactHistory(): Promise<void> | undefined {
    const { stateMachine, propose, warn } = this.#options;
    const revision = this.#compactTarget();
    if (revision === 0 || this.#compacting !== undefined) return this.#compacting;
    const compact = { type: 'compact', revision } as const;
    // With authentication on, the command must say who issued it. No user has sent this compaction, so give
    // it the cluster's own identity.
    this.#compacting = propose(encodeCommand(stateMachine.auth.enabled ? asCluster(compact) : compact))
      .catch((error: unknown) => warn('history compaction failed; retrying', error))
      .then(() => {
        this.#compacting = undefined;
      });
    return this.#compacting;
  }

  /**
   * Deletes the expired leases with their keys, and the first batch of expired keys.
   * REQUIRES: this node is leader in `term`.
   */
  async beginExpiry(term: number): Promise<void> {
    await Promise.all([this.keyExpiry.expireFirstBatch(), this.#leases.run(term)]);
    await this.#options.logs.afterCommand();
    await this.#catchUpClock();
  }

  /** REQUIRES: this node is leader in `term`. */
  async expireAllDue(term: number): Promise<void> {
    await Promise.all([this.#leases.expireAllDue(term), this.keyExpiry.expireAllDue()]);
    await this.#options.logs.run();
  }

  /**
   * Steps a lagging store clock forward to the wall clock, but only if the store has neither a lease nor a
   * key with a TTL. The step would make leases and TTLs expire early.
   */
  async #catchUpClock(): Promise<void> {
    const { clock, storeClock, stateMachine, settledIndex } = this.#options;
    if (!storeClock.canCatchUp || clock.monotonicMs() < this.#catchUpAtMs) return;
    const index = settledIndex();
    if (index === undefined || stateMachine.leases.size > 0 || this.#options.logs.hasWork) return;
    this.#catchUpAtMs = clock.monotonicMs() + CATCH_UP_PAUSE_MS;
    const hasTtl = await this.keyExpiry.hasDue(Number.MAX_SAFE_INTEGER);
    if (!hasTtl && settledIndex() === index && storeClock.canCatchUp) storeClock.catchUp();
  }

  #compactTarget(): number {
    const targets = this.#options.history.inForce.map((rules) => this.#compactTargetUnder(rules));
    return targets.length === 0 ? 0 : Math.min(...targets);
  }

  #compactTargetUnder(history: CompactionRules): number {
    const { engine, stateMachine, clock, storeClock, health, lowestPin } = this.#options;
    if (keepsAllHistory(history)) return 0;
    const lowOnSpace = health.policy.dropsHistory;
    this.#lowSpaceSinceMs = lowOnSpace ? (this.#lowSpaceSinceMs ?? clock.monotonicMs()) : undefined;
    const honorsPins =
      clock.monotonicMs() - (this.#lowSpaceSinceMs ?? Number.POSITIVE_INFINITY) < PIN_GRACE_MS;
    const nowMs = storeClock.nowMs();
    return compactTarget(
      stateMachine,
      history,
      nowMs,
      lowOnSpace,
      honorsPins ? lowestPin() : Number.POSITIVE_INFINITY,
      oldestRevisionWithinLimit(engine, stateMachine, history, nowMs, this.#spaceForHistory()),
      (revision) => engine.history.bytesAfter(revision),
    );
  }

  /**
   * A member that is low on space keeps the same history as this node, so it limits the history too. One that
   * cannot even hold the live data does not, because a compaction would not help it.
   */
  #spaceForHistory(): Pick<SpaceAccount, 'spareBytes' | 'state'> {
    const { engine, health } = this.#options;
    const { space } = health.assessment;
    const spares = health.facts.peers.flatMap(({ report }) => {
      if (!report || (report.condition.space === 'ample' && !lacksSpace(report.condition))) return [];
      const spareBytes = report.usableBytes - liveBytes(engine, engine.history.keptBytes);
      return spareBytes > 0 ? spareBytes : [];
    });
    return spares.length === 0
      ? space
      : { state: 'tight', spareBytes: Math.min(space.spareBytes, ...spares) };
  }
}

const DEFAULT_BYTES = 128 * 1024 * 1024;
const RECENT_BYTES = 1024 * 1024 * 1024;
const DELETE_GRACE_MS = 3_600_000;
/** Revision history may use at most the spare disk space divided by this. */
const FREE_SPACE_DIVISOR = 3;

/**
 * Returns the oldest revision that fits within the size limit for revision history, or 0 if all revisions
 * fit.
 *
 * The limit is the setting `node.historyBytes`. Without that setting, the limit is the size of the live data,
 * but at least `DEFAULT_BYTES`. It follows the live data so that a store frees its disk space after its keys
 * are deleted. Recent revisions may exceed this default limit, up to `RECENT_BYTES`. Every limit is capped at
 * a fraction of the free space, so that history shrinks before the disk fills.
 *
 * Invariant: while the disk has ample space, data deleted within the last `DELETE_GRACE_MS` counts only
 * against `node.historyBytes`. A large delete turns live data into history without taking new space. It must
 * not trigger a compaction, because a user needs that history to undo the delete.
 */
export function oldestRevisionWithinLimit(
  engine: Engine,
  store: CompactableStore,
  rules: CompactionRules,
  nowMs: number,
  { spareBytes, state }: Pick<SpaceAccount, 'spareBytes' | 'state'>,
): number {
  const { history } = engine;
  const keptBytes = history.keptBytes;
  const diskShareBytes = spareBytes / FREE_SPACE_DIVISOR;
  // Fast path: in most stores, the revision history is far below every size limit, so nothing is compacted.
  if (keptBytes <= Math.min(rules.historyBytes ?? DEFAULT_BYTES, diskShareBytes)) return 0;
  const deletedBytes =
    state === 'ample' ? history.shrunkBytesSince(store.revisionAt(nowMs - DELETE_GRACE_MS) ?? 0) : 0;
  if (rules.historyBytes !== undefined)
    return history.compactRevisionFor(Math.min(rules.historyBytes, diskShareBytes + deletedBytes));
  const oldestWithin = (bytes: number): number =>
    history.compactRevisionFor(Math.min(bytes, diskShareBytes) + deletedBytes);
  const limitBytes = Math.max(DEFAULT_BYTES, liveBytes(engine, keptBytes));
  return Math.max(
    Math.min(oldestWithin(limitBytes), recentRevision(store, nowMs)),
    oldestWithin(Math.max(limitBytes, RECENT_BYTES)),
  );
}

function liveBytes(engine: Engine, historyBytes: number): number {
  const { tree, memtableBytes } = engine.stats();
  return Math.max(0, versionBytes(tree) + memtableBytes - historyBytes);
}

/** Returns the size of the tables without their garbage: the current versions and the readable history. */
function versionBytes({ sizeBytes, garbageBytes = 0 }: TreeStats): number {
  return sizeBytes - garbageBytes;
}
