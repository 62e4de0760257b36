/**
 * Measures how much this node's disk, processor and links hold up its work, for the node's facts
 * (docs/internals/decisions/0040_a_stalled_node_stands_aside.md).
 *
 * monitor.ts calls `sample` five times a second, and gets three kinds of measurement:
 * - Waits: how long a sync, append, flush or apply has made no progress. A long wait is a stall.
 * - The delay that the disk and processor add to a typical write, as a lower and an upper bound
 *   (`leastDelayMs`, `mostDelayMs`). These show a node that works, but is much slower than its peers.
 * - On a follower, the duration of a linearizable read, which shows that the follower is behind.
 *
 * Invariants:
 * - It does no disk I/O, and needs no thread of Node's thread pool, because a stalled disk blocks them all.
 * - Neither one long pause nor the node's own load raises `leastDelayMs`. A busy leader would otherwise
 *   transfer its leadership to a node that is then just as busy.
 */
import type { Facts } from '../condition/facts.ts';
import type { Uses } from '../replication/replicator.ts';

/**
 * A flush counts as a wait for the disk, and so towards a stall, only beyond this time. It consists of many
 * disk operations, and delays no write until all memtables are full.
 */
const FLUSH_GRACE_MS = 30_000;
/**
 * How long samples of disk and timer delays are kept. Equally slow disks are slow at different moments, so
 * nodes compare their delays over this period instead of single samples.
 */
const MEMORY_MS = 10_000;
/**
 * The lower bound on this node's delay of a write (`leastDelayMs`) ignores this many of the longest samples,
 * so that a single pause does not raise it.
 */
const OUTLIERS = 2;
/**
 * To get the disk's share of a measured log sync, this multiple of how late timers fire is subtracted. A busy
 * event loop adds up to two turns to a sync and makes a timer half a turn late on average: a ratio of four.
 */
const LATENESS_FACTOR = 4;
/** A write waits for the event loop twice: when it arrives, and when it is acknowledged. */
const TURNS_OF_A_WRITE = 2;
const READ_PROBE_MS = 1_000;

const NEVER = Number.NEGATIVE_INFINITY;
/**
 * The state, at the start of each term, of the linearizable reads that a follower times to measure its lag.
 * `atMs` is when the last one began, and `tookMs` is how long the last finished one took. `lostAtMs` and
 * `regainedAtMs` are when the node last knew no leader, and when it knew one again.
 */
const NO_READ = { term: 0, atMs: 0, tookMs: 0, isRunning: false, lostAtMs: NEVER, regainedAtMs: NEVER };

type Host = Uses<
  'applier' | 'engine' | 'health' | 'log' | 'logRoom' | 'pendingInstall' | 'raft' | 'reads' | 'readyLoop'
>;

/** Measures how long one kind of work, such as log syncs or flushes, has made no progress. */
class Wait {
  #step: unknown;
  ms = 0;

  /**
   * Returns for how long successive calls have passed the same `step`.
   * @param step Identifies the awaited operation, such as one log sync. Undefined if none is awaited.
   */
  sample(step: unknown, elapsedMs: number): number {
    this.ms = step !== undefined && step === this.#step ? this.ms + elapsedMs : 0;
    this.#step = step;
    return this.ms;
  }
}

/** The samples of the last `MEMORY_MS`. */
class Recent {
  #samples: { readonly atMs: number; readonly ms: number }[] = [];

  /** Adds a sample unless `ms` is undefined, and returns all recent samples, largest first. */
  add(atMs: number, ms: number | undefined): number[] {
    this.#samples = this.#samples.filter((one) => atMs - one.atMs < MEMORY_MS);
    if (ms !== undefined) this.#samples.push({ atMs, ms });
    return this.#samples.map((one) => one.ms).sort((a, b) => b - a);
  }
}

export class Delays {
  readonly #host: Host;
  readonly #intervalMs: number;
  readonly #waits = { sync: new Wait(), flush: new Wait(), append: new Wait(), room: new Wait() };
  readonly #apply = { waiting: new Wait(), since: new Wait() };
  readonly #recent = {
    waits: new Recent(),
    syncs: new Recent(),
    late: new Recent(),
    starved: new Recent(),
    queued: new Recent(),
  };
  #counted = { syncs: 0, syncMs: 0, cpuMs: 0 };
  #read = { ...NO_READ };

  /** @param intervalMs The planned time between samples. */
  constructor(host: Host, intervalMs: number) {
    this.#host = host;
    this.#intervalMs = intervalMs;
  }

  /**
   * @param elapsedMs The time since the last sample, capped so that a pause of the process hardly counts.
   * @param gapMs The same time without the cap.
   */
  sample(nowMs: number, elapsedMs: number, gapMs: number): Partial<Facts> {
    const { log, engine, readyLoop, applier, health, logRoom, raft, pendingInstall } = this.#host;
    const { sync, flush, append, room } = this.#waits;
    // Do not blame the disk's speed for waits on a full disk, a repair or a snapshot install. Each of those
    // is handled elsewhere.
    const isExcused = logRoom.isFull || pendingInstall() !== undefined;
    const sample = (wait: Wait, step: unknown): number =>
      wait.sample(isExcused ? undefined : step, elapsedMs);
    const blockedMs = Math.max(
      sample(append, readyLoop.awaitedAppend),
      sample(room, readyLoop.awaitedSpace),
      sample(
        this.#apply.waiting,
        applier.backlogBytes > 0 && !applier.isPaused ? applier.appliedIndex : undefined,
      ),
    );
    const flushMs = sample(
      flush,
      engine.stats().frozenMemtables > 0 ? (engine.durable?.index ?? 0) : undefined,
    );
    const earlierSyncMs = sync.ms;
    const waitMs = Math.max(blockedMs, sync.sample(log.runningSync, elapsedMs), flushMs - FLUSH_GRACE_MS);
    const [longestWaitMs = 0] = this.#recent.waits.add(nowMs, Math.max(waitMs, flushMs) || undefined);
    const waits = { waitMs, blockedMs, longestWaitMs };
    if (health.facts.peers.length === 0) return { ...waits, leastDelayMs: 0, readMs: 0 };
    const sinceApplyMs = this.#apply.since.sample(applier.appliedIndex, elapsedMs);
    const [queuedBytes = 0] = this.#recent.queued.add(nowMs, raft.status().uncommittedBytes || undefined);
    return {
      ...waits,
      queuedBytes,
      ...this.#delays(nowMs, gapMs, earlierSyncMs),
      readMs: this.#timeRead(nowMs),
      sinceApplyMs,
    };
  }

  /**
   * Returns a lower and an upper bound on the time that this node's disk and processor add to a write. A
   * leader steps down as too slow only if its lower bound far exceeds its peers' upper bounds, so measurement
   * error never causes that.
   */
  #delays(nowMs: number, gapMs: number, earlierSyncMs: number): Pick<Facts, 'leastDelayMs' | 'mostDelayMs'> {
    const { log, options, config, readyLoop } = this.#host;
    const { counts, sum } = log.syncSeconds;
    const before = this.#counted;
    const now = { syncs: counts.reduce((a, b) => a + b), syncMs: sum * 1_000, cpuMs: options.cpuMs?.() ?? 0 };
    this.#counted = now;
    // Only with `fsync` does a write wait for a sync.
    const hasSynced = now.syncs > before.syncs && config.storage.durability === 'fsync';
    const syncMs = Math.max(earlierSyncMs, (now.syncMs - before.syncMs) / (now.syncs - before.syncs));
    // Measure how late timers fire, by Raft's frequent ticks as well as by the sampling timer. The latter
    // alone may fall in step with the period of a container's CPU limit, and then never fires late.
    const lateMs = Math.max(0, gapMs - this.#intervalMs, readyLoop.longestTickGapMs - config.raft.tickMs);
    readyLoop.longestTickGapMs = 0;
    const syncs = this.#recent.syncs.add(nowMs, hasSynced ? syncMs : undefined);
    const late = this.#typical(this.#recent.late.add(nowMs, lateMs));
    // Count only the timers' lateness that this process's own CPU use does not explain. That part shows a CPU
    // limit or an overloaded machine, whereas the node's own load would slow any other leader too.
    const cpuMs = now.cpuMs - before.cpuMs;
    const starved = this.#recent.starved.add(nowMs, cpuMs < gapMs / 4 ? lateMs : Math.max(0, lateMs - cpuMs));
    const diskMs = Math.max(0, this.#typical(syncs.slice(OUTLIERS)) - LATENESS_FACTOR * late);
    return {
      leastDelayMs: diskMs + TURNS_OF_A_WRITE * this.#typical(starved.slice(OUTLIERS)),
      mostDelayMs: Math.max(this.#typical(syncs), this.#waits.sync.ms) + TURNS_OF_A_WRITE * late,
    };
  }

  /**
   * Returns the mean of the durations, each weighted by its length but by at least one sampling interval. A
   * write that arrives at a random time is more likely to meet a long delay than a short one.
   */
  #typical(durations: readonly number[]): number {
    const weightOf = (ms: number): number => Math.max(ms, this.#intervalMs);
    const total = durations.reduce((sum, ms) => sum + weightOf(ms), 0);
    return durations.reduce((sum, ms) => sum + (ms * weightOf(ms)) / total, 0);
  }

  /**
   * Returns how long a linearizable read takes on this follower, and starts one every `READ_PROBE_MS`. Such a
   * read is delayed by every cause of lag: the disk, the link to the leader, or a snapshot install.
   */
  #timeRead(nowMs: number): number {
    const { raft, reads, readyLoop, health } = this.#host;
    const { leader, term } = raft;
    if (term !== this.#read.term) this.#read = { ...NO_READ, term };
    const read = this.#read;
    if (raft.role === 'leader') return 0;
    // Knowing no leader does not count as lag, because the whole cluster may have none. It does count if this
    // node has recently lost and regained the leader of this term: the others then kept working without it.
    if (leader === 0 && read.atMs > 0) read.lostAtMs = nowMs;
    else if (read.lostAtMs > read.regainedAtMs) read.regainedAtMs = nowMs;
    if (leader === 0 && nowMs - read.regainedAtMs > MEMORY_MS) return 0;
    if (read.isRunning) return Math.max(read.tookMs, nowMs - read.atMs);
    if (leader === 0 || nowMs - read.atMs < READ_PROBE_MS) return read.tookMs;
    Object.assign(read, { atMs: nowMs, isRunning: true });
    const end = (tookMs: number) => Object.assign(read, { tookMs, isRunning: false });
    reads.wait().then(
      () => end(health.facts.nowMs - nowMs),
      () => end(Number.POSITIVE_INFINITY),
    );
    readyLoop.schedule();
    return read.tookMs;
  }
}
