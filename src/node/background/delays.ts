/**
 * Measures how much this node's disk, processor and links hold up its work, for the node's facts
 * (docs/internals/decisions/0040_a_stalled_node_stands_aside.md).
 *
 * Invariants:
 * - It does no disk I/O, and needs no thread of the pool, which a hung disk uses up.
 * - Neither one long pause nor the node's own load raises the least delay. A busy leader would otherwise
 *   hand over to a node that is then just as busy.
 */
import type { Facts } from '../condition/facts.ts';
import type { Uses } from '../replication/replicator.ts';

/** A flush is many operations, and delays no write until the memtables run out. */
const FLUSH_GRACE_MS = 30_000;
/** Equally slow disks wait at different moments, so nodes compare what they have seen in this period. */
const MEMORY_MS = 10_000;
/** The longest samples, which the least delay leaves out. */
const OUTLIERS = 2;
/** A busy event loop adds up to two turns to a measured sync. It delays a timer by half a turn. */
const LATENESS_FACTOR = 4;
/** A write waits for the process when it arrives, and when it is acknowledged. */
const TURNS_OF_A_WRITE = 2;
const READ_PROBE_MS = 1_000;

const NEVER = Number.NEGATIVE_INFINITY;
/** A term's last timed read: when it began, and how long it or the one before took. */
const NO_READ = { term: 0, atMs: 0, tookMs: 0, isRunning: false, lostAtMs: NEVER, regainedAtMs: NEVER };

type Host = Uses<
  'applier' | 'engine' | 'health' | 'log' | 'logRoom' | 'pendingInstall' | 'raft' | 'reads' | 'readyLoop'
>;

/** Measures how long one kind of work has been at the same step. */
class Wait {
  #step: unknown;
  ms = 0;

  /** @param step Identifies what is awaited, or is undefined if nothing is. */
  sample(step: unknown, elapsedMs: number): number {
    this.ms = step !== undefined && step === this.#step ? this.ms + elapsedMs : 0;
    this.#step = step;
    return this.ms;
  }
}

/** The samples of the last `MEMORY_MS`. */
class Recent {
  #samples: { readonly atMs: number; readonly ms: number }[] = [];

  /** Returns them, largest first. */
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

  /** @param elapsedMs The observed time since the last sample, and `gapMs` the real time. */
  sample(nowMs: number, elapsedMs: number, gapMs: number): Partial<Facts> {
    const { log, engine, readyLoop, applier, health, logRoom, raft, pendingInstall } = this.#host;
    const { sync, flush, append, room } = this.#waits;
    // Work also waits for a full disk, a repair or a snapshot, each of which has its own remedy.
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

  /** The node is judged by the least delay, and its peers by the most, so that doubt moves nothing. */
  #delays(nowMs: number, gapMs: number, earlierSyncMs: number): Pick<Facts, 'leastDelayMs' | 'mostDelayMs'> {
    const { log, options, config, readyLoop } = this.#host;
    const { counts, sum } = log.syncSeconds;
    const before = this.#counted;
    const now = { syncs: counts.reduce((a, b) => a + b), syncMs: sum * 1_000, cpuMs: options.cpuMs?.() ?? 0 };
    this.#counted = now;
    // Only with `fsync` does a write wait for a sync.
    const hasSynced = now.syncs > before.syncs && config.storage.durability === 'fsync';
    const syncMs = Math.max(earlierSyncMs, (now.syncMs - before.syncMs) / (now.syncs - before.syncs));
    // A slow timer may fall in step with a throttle, and then is never late.
    const lateMs = Math.max(0, gapMs - this.#intervalMs, readyLoop.longestTickGapMs - config.raft.tickMs);
    readyLoop.longestTickGapMs = 0;
    const syncs = this.#recent.syncs.add(nowMs, hasSynced ? syncMs : undefined);
    const late = this.#typical(this.#recent.late.add(nowMs, lateMs));
    // A timer that is late while the process hardly runs shows a throttled or crowded machine.
    const cpuMs = now.cpuMs - before.cpuMs;
    const starved = this.#recent.starved.add(nowMs, cpuMs < gapMs / 4 ? lateMs : Math.max(0, lateMs - cpuMs));
    const diskMs = Math.max(0, this.#typical(syncs.slice(OUTLIERS)) - LATENESS_FACTOR * late);
    return {
      leastDelayMs: diskMs + TURNS_OF_A_WRITE * this.#typical(starved.slice(OUTLIERS)),
      mostDelayMs: Math.max(this.#typical(syncs), this.#waits.sync.ms) + TURNS_OF_A_WRITE * late,
    };
  }

  /** The mean in which each duration counts for the time that it has taken, as a random write meets it. */
  #typical(durations: readonly number[]): number {
    const weightOf = (ms: number): number => Math.max(ms, this.#intervalMs);
    const total = durations.reduce((sum, ms) => sum + weightOf(ms), 0);
    return durations.reduce((sum, ms) => sum + (ms * weightOf(ms)) / total, 0);
  }

  /** A follower times a read of its own, which meets every cause of lag: its disk, its link, a snapshot. */
  #timeRead(nowMs: number): number {
    const { raft, reads, readyLoop, health } = this.#host;
    const { leader, term } = raft;
    if (term !== this.#read.term) this.#read = { ...NO_READ, term };
    const read = this.#read;
    if (raft.role === 'leader') return 0;
    // Without a leader, the others may have none either. But if it comes back, they have gone on meanwhile.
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
