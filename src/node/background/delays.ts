/**
 * Measures how much this node's disk and processor delay its work. The node judges its own health from
 * these measurements (docs/internals/decisions/0040_a_stalled_node_stands_aside.md).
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
 * Only the part of a memtable flush's duration beyond this time counts towards a disk stall. A flush gets
 * this allowance because it consists of many disk operations, and delays no write until all memtables are
 * full.
 */
const FLUSH_GRACE_MS = 30_000;
/**
 * How long samples of disk and timer delays are kept. Equally slow disks are slow at different moments, so
 * nodes compare their delays over this period instead of single samples.
 */
const MEMORY_MS = 10_000;
/**
 * A node estimates the least delay that its disk and processor add to a write (`leastDelayMs`). The estimate
 * ignores this many of the longest samples, so that a single pause does not make the node seem slow.
 */
const OUTLIERS = 2;
/**
 * A log sync's measured time includes waits for a busy event loop, which are not the disk's fault. To remove
 * them, the node subtracts this multiple of how late its timers fire. The factor is four because a busy event
 * loop adds up to two turns to a sync, but on average only half a turn to a timer.
 */
const LATENESS_FACTOR = 4;
/** A write waits for the event loop twice: when it arrives, and when it is acknowledged. */
const TURNS_OF_A_WRITE = 2;
const READ_PROBE_MS = 1_000;

const NEVER = Number.NEGATIVE_INFINITY;
/**
 * A follower measures its lag by timing linearizable reads. This is the state of that measurement at the
 * start of each term. `atMs` is when the latest read began, and `tookMs` is how long the latest finished read
 * took. `lostAtMs` is when the node last had no known leader, and `regainedAtMs` is when it then found one.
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
   * Returns how long the node has been waiting for the same operation. The time restarts at 0 whenever `step`
   * differs from that of the previous call.
   * @param step Identifies the awaited operation, such as one log sync. Undefined if none is awaited.
   */
  sample(step: unknown, elapsedMs: number): number {
    this.ms = step !== undefined && step === this.#step ? this.ms + elapsedMs : 0;
    this.#step = step;
    return this.ms;
  }
}

/** A sliding window of one measurement, such as the time of log syncs, over the last `MEMORY_MS`. */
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
  };
  #counted = { syncs: 0, syncMs: 0 };
  /** The clock and the process's CPU time when a timer last fired. */
  #timer: { readonly atMs: number; readonly cpuMs: number } | undefined;
  /** The most that a timer was late since the last sample, in all and beyond the process's own CPU use. */
  #worst = { lateMs: 0, starvedMs: 0 };
  #read = { ...NO_READ };

  /** @param intervalMs The planned time between samples. */
  constructor(host: Host, intervalMs: number) {
    this.#host = host;
    this.#intervalMs = intervalMs;
  }

  /**
   * Measures the node's current waits and delays, from which it judges whether it is stalled, slow or behind.
   * @param elapsedMs The time since the last sample, capped so that a pause of the process hardly counts.
   */
  sample(nowMs: number, elapsedMs: number): Partial<Facts> {
    const { log, engine, readyLoop, applier, health, logRoom, pendingInstall } = this.#host;
    const { sync, flush, append, room } = this.#waits;
    // Waits that a full disk, a repair or a snapshot install causes do not count towards a disk stall. They
    // say nothing about the disk's speed, and other code handles each of these cases.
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
    if (health.facts.peers.length === 0) {
      this.#timer = undefined;
      return { ...waits, leastDelayMs: 0, diskDelayMs: 0, readMs: 0 };
    }
    this.noteTimer();
    const sinceApplyMs = this.#apply.since.sample(applier.appliedIndex, elapsedMs);
    return {
      ...waits,
      ...this.#delays(nowMs, earlierSyncMs),
      readMs: this.#timeRead(nowMs),
      sinceApplyMs,
    };
  }

  /**
   * Measures how late a timer has fired. Call it for Raft's frequent ticks too: a container's CPU limit
   * pauses the process periodically, and the timer of the samples may always fire between those pauses.
   *
   * A late timer counts against this node only as far as the process's own CPU use in the same gap does not
   * explain it. The rest shows a CPU limit or an overloaded machine. The node's own load does not count,
   * because it would slow any other leader just as much.
   */
  noteTimer(): void {
    const { clock, options, config } = this.#host;
    const now = { atMs: clock.monotonicMs(), cpuMs: options.cpuMs?.() ?? 0 };
    const before = this.#timer ?? now;
    this.#timer = now;
    const lateMs = now.atMs - before.atMs - Math.min(config.raft.tickMs, this.#intervalMs);
    this.#worst.lateMs = Math.max(this.#worst.lateMs, lateMs);
    this.#worst.starvedMs = Math.max(this.#worst.starvedMs, lateMs - (now.cpuMs - before.cpuMs));
  }

  /**
   * Returns a lower and an upper bound on the time that this node's disk and processor add to a write. A
   * leader steps down as too slow only if its lower bound far exceeds its peers' upper bounds, so measurement
   * error never causes that.
   */
  #delays(nowMs: number, earlierSyncMs: number): Pick<Facts, 'leastDelayMs' | 'diskDelayMs' | 'mostDelayMs'> {
    const { log, config } = this.#host;
    const { counts, sum } = log.syncSeconds;
    const before = this.#counted;
    const now = { syncs: counts.reduce((a, b) => a + b), syncMs: sum * 1_000 };
    this.#counted = now;
    // Count the time of log syncs only with the durability `fsync`. In the other modes, no write waits for a
    // sync.
    const hasSynced = now.syncs > before.syncs && config.storage.durability === 'fsync';
    const syncMs = Math.max(earlierSyncMs, (now.syncMs - before.syncMs) / (now.syncs - before.syncs));
    const { lateMs, starvedMs } = this.#worst;
    this.#worst = { lateMs: 0, starvedMs: 0 };
    const syncs = this.#recent.syncs.add(nowMs, hasSynced ? syncMs : undefined);
    const late = this.#typical(this.#recent.late.add(nowMs, lateMs));
    const starved = this.#recent.starved.add(nowMs, starvedMs);
    const diskDelayMs = Math.max(0, this.#typical(syncs.slice(OUTLIERS)) - LATENESS_FACTOR * late);
    return {
      diskDelayMs,
      leastDelayMs: diskDelayMs + TURNS_OF_A_WRITE * this.#typical(starved.slice(OUTLIERS)),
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
    // A follower that knows no leader normally reports no lag, because the whole cluster may be without one.
    // The exception is a follower that has recently lost the leader and found it again in the same term. That
    // shows that the leader kept working, and that the fault lies with this follower.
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
