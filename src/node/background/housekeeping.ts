/**
 * Bounds the size of the Raft log. About once a second, a round requests a checkpoint (a flush of the
 * memtable, full or not) if enough data was applied since the last flush. It then truncates the entries that
 * neither a restart nor a follower needs, and lets the engine free idle memory.
 *
 * Full memtables flush on their own. Checkpoints cover memtables that fill slowly while the log grows
 * (deletes, small overwrites). They also make a history compaction durable, after which merges can drop the
 * old revisions. A single node that is quiet or closes makes a checkpoint much earlier, and may then drop its
 * whole log (`shrink`). A single node with little data and slow writes also flushes early, so that its log
 * stays small compared with its tree.
 *
 * Invariants:
 * - The log is never truncated past the tree's durable index.
 * - Truncation never waits for a checkpoint: on a full disk, the flush needs the space that truncation frees.
 * - Entries are retained for followers that are replicating or loading a snapshot, up to
 *   `#maxFollowerLogBytes`, or two segments when disk space is low. Beyond that, the follower gets a
 *   snapshot.
 * - No entries are retained for absent followers on a single node or when disk space is low.
 */

import type { Clock } from '../../foundation/ports.ts';
import type { AppliedState } from '../../foundation/record.ts';
import type { StorageConfig } from '../../foundation/settings/config.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { type RollableLog, SingleRoll } from '../../storage/log/single_roll.ts';
import type { Facts } from '../condition/facts.ts';
import type { Applier } from '../replication/applier.ts';
import type { Health } from '../replication/health.ts';
import { LogSamples } from './log_samples.ts';

/**
 * The log may grow to this size to keep the entries that a lagging follower needs, unless disk space is low.
 */
const FOLLOWER_LOG_BYTES = 1024 * 1024 * 1024;
/**
 * To keep the entries that a lagging follower needs, the log may grow to this multiple of the LSM tree's
 * size, if that exceeds `FOLLOWER_LOG_BYTES`. A follower that loads a snapshot needs all entries written
 * during the transfer. Under full load, those are about as large as the tree.
 */
const FOLLOWER_LOG_TREE_FACTOR = 3;
/**
 * The log may grow beyond `FOLLOWER_LOG_BYTES` to keep entries for a lagging follower, but only up to a share
 * of the disk. That share is the spare disk space plus the log's own size, divided by this number.
 */
const FOLLOWER_LOG_SPACE_DIVISOR = 3;
/**
 * Merges can drop old revisions only after the `compact` command that released them has been flushed. So the
 * node forces a flush once the old revisions that wait for it reach the size of this many memtables.
 */
const FREED_MEMTABLES = 2;
/**
 * A single node that has applied nothing for this long may flush and drop its log. It is also the least time
 * between two flushes that are made early only to keep the log small.
 */
const QUIET_MS = 10_000;
/**
 * An idle or closing single node may flush its memtable in order to delete its log. It does not do so for a
 * log smaller than this, because replaying such a log at startup is faster.
 */
const MIN_SHRINK_BYTES = 256 * 1024;
/**
 * An idle or closing single node flushes and deletes its log once the log exceeds the LSM tree's size divided
 * by this. Doing so for a smaller log would cause many merges in a large tree. It would also force a
 * returning replica to load the whole tree, instead of catching up from the log.
 */
const TREE_DIVISOR = 8;
/** A quiet or closing single node flushes once this many bytes are unflushed, however large its tree is. */
const AMPLE_CHECKPOINT_BYTES = 4 * 1024 * 1024;

/**
 * With slow writes, a memtable takes long to fill, and the log can grow large compared with the data. So a
 * single node flushes early once its unflushed log exceeds both the tree's size divided by
 * `SLOW_TREE_DIVISOR` and the memtable's size divided by `SLOW_MEMTABLE_DIVISOR`. Even smaller flushes would
 * fill level 0 while the old revisions in them must still be kept, so a merge would only copy those
 * revisions.
 */
const SLOW_TREE_DIVISOR = 3;
const SLOW_MEMTABLE_DIVISOR = 4;

/** The subset of the log interface that housekeeping uses. */
interface TruncatableLog extends RollableLog {
  firstIndex(): number;
  sizeBytes(): number;
  bytesAfter(index: number): number;
  cut(index: number): Promise<void> | undefined | void;
}

interface HousekeepingOptions {
  readonly engine: Engine;
  readonly log: TruncatableLog;
  readonly applier: Applier;
  readonly config: StorageConfig;
  readonly clock: Clock;
  readonly health: Pick<Health, 'facts' | 'policy'>;
  /** Returns the bytes that can be written before disk space is low. */
  readonly spareBytes: () => number;
  /** Returns the lowest match index among active followers, or undefined if none depends on this log. */
  readonly followersNeedAfter: () => number | undefined;
  /**
   * Returns the index up to which every continuous backup has copied the log, or undefined if no backup needs
   * the log kept. Ignored when disk space is low.
   */
  readonly archivedUpTo?: () => number | undefined;
  /**
   * Whether replicas follow this node. A single node then keeps the last `logRetainBytes` of its log for
   * them, as the members of a cluster do for followers.
   */
  readonly hasReplicas?: () => boolean;
  /** Called before the entries through `index` are truncated. `applied` is the tree's durable state. */
  readonly beforeCut?: (index: number, applied: AppliedState) => Promise<void>;
  readonly onFailure: (error: unknown) => void;
}

export class Housekeeping {
  readonly #options: HousekeepingOptions;
  readonly #samples: LogSamples;
  /**
   * The applier's total of applied bytes at the time when this class noticed the latest flush. The current
   * total minus this one estimates the size of the unflushed log.
   */
  #durableBytes = 0;
  #durableIndex: number;
  #durableSinceMs: number;
  /**
   * True after this class has started a new log segment, in order to delete the previous one. The previous
   * segment can be deleted only once its entries are flushed, so the next `run` starts a flush.
   */
  #hasRolled = false;
  readonly #roll = new SingleRoll();
  #currentRound: Promise<void> | undefined;
  #currentCheckpoint: Promise<void> | undefined;
  #shrinking: Promise<void> | undefined;
  /**
   * The applied index at the last `run`, and since when it has been unchanged. Shows how long the node has
   * been idle.
   */
  #seen = { index: -1, sinceMs: 0 };

  constructor(options: HousekeepingOptions) {
    this.#options = options;
    this.#samples = new LogSamples(options.config.logRetainBytes);
    this.#durableIndex = options.engine.durable?.index ?? 0;
    this.#durableSinceMs = options.clock.monotonicMs();
  }

  /**
   * Flushes the memtable and truncates the log, if either is due. Does nothing while the previous run is
   * unfinished. Called about once a second.
   */
  run(): void {
    this.#currentRound ??= this.#round()
      .catch(this.#options.onFailure)
      .finally(() => {
        this.#currentRound = undefined;
      });
  }

  /**
   * Whether `run` should be called ahead of its interval: a single node has flushed since the last run, so
   * log segments can be freed for reuse.
   */
  get isDueEarly(): boolean {
    return this.#keepsLogForNobody && (this.#options.engine.durable?.index ?? 0) !== this.#durableIndex;
  }

  get #keepsLogForNobody(): boolean {
    const { applier, hasReplicas } = this.#options;
    return applier.appliedConfiguration.members.length <= 1 && hasReplicas?.() !== true;
  }

  /** Resolves when the log truncation and the flush that this class has started, if any, have finished. */
  async idle(): Promise<void> {
    await Promise.all([this.#currentRound, this.#currentCheckpoint, this.#shrinking]);
  }

  /**
   * Whether an early flush and log truncation (`shrink`) is worthwhile. That requires a single node with
   * ample disk space, and enough log or compacted history to free. With a damaged file any log is enough,
   * because its replay may need a block that a write has found in a cache.
   */
  get canShrink(): boolean {
    const { engine, log, applier, health } = this.#options;
    if (!this.#keepsLogForNobody || !health.policy.spendsSpace) return false;
    if (this.#mayDropLog || this.#hasSpentSegment) return true;
    const durableIndex = engine.durable?.index ?? 0;
    const bytes = log.bytesAfter(durableIndex) + engine.history.unflushedBytes;
    const isWorthIt = health.facts.isDamaged || bytes > Math.min(this.#worthBytes, AMPLE_CHECKPOINT_BYTES);
    return applier.appliedIndex > durableIndex && isWorthIt;
  }

  get #worthBytes(): number {
    return Math.max(MIN_SHRINK_BYTES, this.#options.engine.stats().tree.sizeBytes / TREE_DIVISOR);
  }

  get #isLogLargeForTree(): boolean {
    const { engine, applier, config } = this.#options;
    const bytes = applier.appliedBytes - this.#durableBytes;
    return (
      bytes > config.memtableSizeBytes / SLOW_MEMTABLE_DIVISOR &&
      bytes > engine.stats().tree.sizeBytes / SLOW_TREE_DIVISOR &&
      this.#keepsLogForNobody &&
      this.#options.health.policy.spendsSpace
    );
  }

  /**
   * Whether the log starts with more than a segment's worth of entries that are both flushed and copied by a
   * continuous backup. Those entries can be truncated. `canShrink` needs this separate test for a store with
   * a backup. The backup always retains the newest entries, so the whole log can never be dropped, and the
   * backup's snapshot may have left nothing to flush.
   */
  get #hasSpentSegment(): boolean {
    const { engine, log, config, archivedUpTo } = this.#options;
    const index = Math.min(engine.durable?.index ?? 0, archivedUpTo?.() ?? 0);
    if (index < log.firstIndex()) return false;
    return log.bytesAfter(log.firstIndex() - 1) - log.bytesAfter(index) > config.segmentSizeBytes;
  }

  get #mayDropLog(): boolean {
    const { log, archivedUpTo } = this.#options;
    return (
      log.sizeBytes() > this.#worthBytes && (archivedUpTo?.() ?? Number.POSITIVE_INFINITY) >= log.lastIndex()
    );
  }

  /**
   * Flushes the memtable and truncates the log: all of it, if it is large compared with the tree. Never
   * rejects.
   */
  shrink(): Promise<void> {
    this.#shrinking ??= this.#shrink()
      .catch(this.#options.onFailure)
      .finally(() => {
        this.#shrinking = undefined;
      });
    return this.#shrinking;
  }

  async #shrink(): Promise<void> {
    const { engine, log } = this.#options;
    await this.#currentCheckpoint;
    this.#startCheckpoint();
    await this.#currentCheckpoint;
    if (engine.durable?.index === log.lastIndex() && this.#mayDropLog) await log.roll();
    await this.#truncateLog();
  }

  async #round(): Promise<void> {
    const { engine, log, applier, config, clock } = this.#options;
    engine.tidy();
    const bytes = applier.appliedBytes;
    this.#samples.add(applier.appliedIndex, bytes);
    const durableIndex = engine.durable?.index ?? 0;
    const nowMs = clock.monotonicMs();
    if (durableIndex !== this.#durableIndex) {
      this.#durableIndex = durableIndex;
      this.#durableBytes = bytes;
      this.#durableSinceMs = nowMs;
      this.#hasRolled = false;
    }
    // When disk space is low, flush at once: deletes and history compactions free no space until they are
    // flushed.
    const isUrgent =
      this.#options.health.policy.freesSpace && applier.appliedIndex > durableIndex && this.#mayFlushFit;
    const isDue = this.#hasRolled || bytes - this.#durableBytes > config.checkpointLogBytes;
    if (isUrgent || isDue || engine.history.unflushedBytes > FREED_MEMTABLES * config.memtableSizeBytes)
      this.#startCheckpoint();
    else if (nowMs - this.#durableSinceMs >= QUIET_MS && this.#isLogLargeForTree) {
      // Start a new log segment now. The flush that the next `run` starts then covers the whole old segment,
      // which can therefore be deleted.
      this.#hasRolled = true;
      await log.roll();
    }
    // When disk space is low, the log's current segment may be the only thing left to free, but truncation
    // never deletes the current segment. So start a new segment, which lets the old one be deleted.
    if (this.#options.health.policy.freesSpace && log.sizeBytes() > this.#worthBytes)
      await this.#roll.start(log, durableIndex);
    if (applier.appliedIndex !== this.#seen.index)
      this.#seen = { index: applier.appliedIndex, sinceMs: nowMs };
    else if (nowMs - this.#seen.sinceMs >= QUIET_MS && this.canShrink) void this.shrink();
    await this.#truncateLog();
    engine.releaseIdleMemory();
  }

  /**
   * Whether the tables from a flush of the active memtable could fit into the free disk space. If they
   * clearly cannot, the node does not freeze the memtable yet. A user's deletes can still reduce what an
   * active memtable will write, but they cannot change a frozen one.
   */
  get #mayFlushFit(): boolean {
    const { engine, log, config, health } = this.#options;
    const liveBytes = log.bytesAfter(engine.durable?.index ?? 0) - engine.history.unflushedBytes;
    const roomBytes = Math.max(MIN_SHRINK_BYTES, 2 * (health.facts.space?.freeBytes ?? 0));
    return liveBytes <= roomBytes || config.compression !== 'none';
  }

  /** Starts a flush of the memtable, full or not. A later `run` truncates the log entries that it covers. */
  #startCheckpoint(): void {
    const { engine, applier, onFailure } = this.#options;
    this.#currentCheckpoint ??= engine
      .checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture)
      .catch(onFailure)
      .finally(() => {
        this.#currentCheckpoint = undefined;
      });
  }

  async #truncateLog(): Promise<void> {
    const { engine, log, config, followersNeedAfter } = this.#options;
    const lowOnSpace = this.#options.health.policy.freesSpace;
    const durable = engine.durable?.index ?? 0;
    let index = Math.min(durable, this.#retainedFrom());
    const needed = followersNeedAfter();
    if (needed !== undefined && needed < index) {
      const maxLogBytes = lowOnSpace ? 2 * config.segmentSizeBytes : this.#maxFollowerLogBytes;
      if (log.sizeBytes() < maxLogBytes) index = needed;
    }
    if (!lowOnSpace) index = Math.min(index, this.#options.archivedUpTo?.() ?? index);
    if (index >= log.firstIndex()) await this.cut(index);
  }

  /** Truncates the log through `index`, whoever needs those entries. REQUIRES: they are flushed. */
  async cut(index: number): Promise<void> {
    const { engine, log } = this.#options;
    const applied = engine.durable;
    if (applied !== undefined) await this.#options.beforeCut?.(index, applied);
    await log.cut(index);
  }

  get #maxFollowerLogBytes(): number {
    const { engine, log, spareBytes } = this.#options;
    const wantedBytes = FOLLOWER_LOG_TREE_FACTOR * engine.stats().tree.sizeBytes;
    const affordableBytes = (spareBytes() + log.sizeBytes()) / FOLLOWER_LOG_SPACE_DIVISOR;
    return Math.max(FOLLOWER_LOG_BYTES, Math.min(wantedBytes, affordableBytes));
  }

  /**
   * Returns the index up to which the log may be truncated so that `logRetainBytes` remain for followers that
   * return. A single node without replicas, or a node that is low on space, retains nothing.
   */
  #retainedFrom(): number {
    const { applier, health } = this.#options;
    if (this.#keepsLogForNobody || health.policy.freesSpace) {
      this.#samples.dropOld();
      return applier.appliedIndex;
    }
    return this.#samples.retainedFrom(applier.appliedBytes);
  }
}

/** The leader no longer keeps log entries for a follower that has been silent for longer than this. */
const MAX_SILENCE_MS = 5_000;

/**
 * Returns the index after which the leader must keep its log for its followers: the lowest match index among
 * the responsive ones. A follower that is receiving a snapshot counts as having reached `snapshotIndex`.
 * Returns undefined if no follower depends on this log.
 */
export function followersNeedAfter({ isLeader, peers }: Facts, snapshotIndex: number): number | undefined {
  const indexes = peers
    .filter(({ silentMs }) => isLeader && silentMs <= MAX_SILENCE_MS)
    .map(({ state, match }) => (state === 'snapshot' ? Math.max(match, snapshotIndex) : match));
  return indexes.length === 0 ? undefined : Math.min(...indexes);
}
