/**
 * Notices that a node's disk does not answer, and lets the node stand aside if the others can do without it
 * (docs/internals/decisions/0040_a_stalled_node_stands_aside.md).
 *
 * Invariants:
 * - The watch does no disk I/O, and needs no thread of the pool, which a hung disk uses up.
 * - Only observed time counts, so a pause of the process is no stall.
 * - A node stands aside only for a quorum of other voters whose disks are much faster.
 */
import { electionResult } from '../../raft/configuration.ts';
import { diskMetrics, longestDiskWaitMsOf, priorityOf, STALL_MS } from '../../service/member_metrics.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import type { Replicator } from '../replication/replicator.ts';

const SAMPLE_MS = 250;
const MAX_STEP_MS = 2 * SAMPLE_MS;
/** A flush is many operations, and delays no write until the memtables run out. */
const FLUSH_GRACE_MS = 30_000;
/** Equally slow disks wait at different moments, so nodes compare their longest waits of this period. */
const MEMORY_MS = 10_000;
const FASTER_FACTOR = 3;
/** A stall ends after `CALM_MS` with waits below `PROMPT_MS`, and not between two slow syncs. */
const PROMPT_MS = 1_000;
const CALM_MS = 2_000;

interface DiskWatchOptions {
  /** Fetches the statuses of all reachable members. Never rejects. */
  readonly fetchStatuses: () => Promise<readonly NodeStatus[]>;
}

/** Measures how long one kind of work has been at the same step. */
class Wait {
  #step: unknown;
  #ms = 0;

  /** @param step Identifies what is awaited, or is undefined if nothing is. */
  sample(step: unknown, elapsedMs: number): number {
    this.#ms = step !== undefined && step === this.#step ? this.#ms + elapsedMs : 0;
    this.#step = step;
    return this.#ms;
  }
}

export class DiskWatch {
  readonly #replicator: Replicator;
  readonly #options: DiskWatchOptions;
  readonly #stallMs: number;
  readonly #sync = new Wait();
  readonly #flush = new Wait();
  readonly #append = new Wait();
  readonly #admission = new Wait();
  readonly #apply = new Wait();
  #recent: { readonly atMs: number; readonly waitMs: number }[] = [];
  #sampledAtMs: number;
  #waitMs = 0;
  #calmMs = 0;
  #lastIndexAtStall = 0;
  #isComparing = false;

  constructor(replicator: Replicator, options: DiskWatchOptions) {
    const { clock, health, raft, electionTimeoutMs } = replicator;
    this.#replicator = replicator;
    this.#options = options;
    this.#stallMs = Math.max(STALL_MS, 2 * electionTimeoutMs);
    this.#sampledAtMs = clock.monotonicMs();
    health.metrics.push(() =>
      diskMetrics(this.#waitMs, Math.max(0, ...this.#recent.map(({ waitMs }) => waitMs)), raft.standsAside),
    );
  }

  /** Call it at least every `SAMPLE_MS`. */
  run(nowMs: number): void {
    const { health, raft, readyLoop, logger } = this.#replicator;
    const elapsedMs = Math.min(nowMs - this.#sampledAtMs, MAX_STEP_MS);
    if (elapsedMs < SAMPLE_MS || readyLoop.failed) return;
    this.#sampledAtMs = nowMs;
    this.#sample(nowMs, elapsedMs);
    this.#calmMs = this.#waitMs < PROMPT_MS ? this.#calmMs + elapsedMs : 0;
    if (this.#waitMs >= this.#stallMs) {
      if (!health.isDiskStalled) {
        health.isDiskStalled = true;
        this.#lastIndexAtStall = raft.lastIndex;
        logger.warn('the disk does not answer', { waitedMs: Math.round(this.#waitMs) });
      }
      if (!raft.standsAside && !this.#isComparing) this.#compare().catch(this.#replicator.fail);
    } else if (health.isDiskStalled && this.#calmMs >= CALM_MS) {
      health.isDiskStalled = false;
      raft.standAgain();
      logger.info('the disk answers again');
    }
  }

  #sample(atMs: number, elapsedMs: number): void {
    const { log, engine, readyLoop, applier, health, raft, pendingInstall } = this.#replicator;
    // Work also waits for a full disk, a repair or a snapshot, each of which has its own remedy.
    const isExcused = log.diskFull || engine.noSpace || pendingInstall() !== undefined;
    const sample = (wait: Wait, step: unknown): number =>
      wait.sample(isExcused ? undefined : step, elapsedMs);
    const blockedMs = Math.max(
      sample(this.#append, readyLoop.awaitedAppend),
      sample(this.#admission, readyLoop.awaitedSpace),
      sample(this.#apply, applier.backlogBytes > 0 && !applier.isPaused ? applier.appliedIndex : undefined),
    );
    const isFlushing = engine.stats().frozenMemtables > 0;
    const flushMs = sample(this.#flush, isFlushing ? (engine.durable?.index ?? 0) : undefined);
    const syncMs = this.#sync.sample(log.runningSync, elapsedMs);
    this.#waitMs = Math.max(blockedMs, syncMs, flushMs - FLUSH_GRACE_MS);
    this.#recent = this.#recent.filter((one) => atMs - one.atMs < MEMORY_MS);
    const waitMs = Math.max(this.#waitMs, flushMs);
    if (waitMs > 0) this.#recent.push({ atMs, waitMs });
    health.isLeftBehind = raft.standsAside && blockedMs >= PROMPT_MS;
  }

  async #compare(): Promise<void> {
    const { raft, readyLoop, logger } = this.#replicator;
    const waitMs = this.#waitMs;
    this.#isComparing = true;
    const statuses = await this.#options.fetchStatuses();
    this.#isComparing = false;
    if (this.#waitMs < waitMs || this.#replicator.closed) return;
    const { configuration } = raft.status();
    const faster = statuses.filter((status) => status.id !== raft.id && this.#isFaster(status, waitMs));
    if (electionResult(configuration, new Map(faster.map(({ id }) => [id, true]))) !== 'won') return;
    const successors = faster
      .filter(({ health }) => health === 'ok')
      .toSorted((a, b) => priorityOf(b) - priorityOf(a));
    logger.error('the disk does not answer: this node will not lead until it does', { role: raft.role });
    raft.standAside(successors.map(({ id }) => id));
    readyLoop.schedule();
  }

  #isFaster(status: NodeStatus, ownWaitMs: number): boolean {
    const waitMs = longestDiskWaitMsOf(status);
    if (waitMs !== undefined) return FASTER_FACTOR * waitMs < ownWaitMs;
    // Releases before 0.6.0 report no waits, but apply only what is on their disks.
    return status.appliedIndex >= this.#lastIndexAtStall && FASTER_FACTOR * STALL_MS < ownWaitMs;
  }
}
