/**
 * One simulator run: builds a world from a seed, runs the workload, injects faults and checks the results.
 *
 * Invariants:
 * - The result, including the trace hash, depends only on the options.
 * - A run always ends, because events and virtual time are bounded.
 * - Violations are returned in the result and never thrown.
 * - A run leaves no state behind in the process.
 */

import { asError, isError } from '../../../src/foundation/errors.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { SimulationError } from '../../../src/sim/core/scheduler.ts';
import { SeededRandom } from '../../../src/sim/core/seeded_random.ts';
import { SIM_EPOCH_MS } from '../../../src/sim/core/sim_process.ts';
import type { TraceEvent } from '../../../src/sim/core/trace.ts';
import { mergeSettings } from '../../../src/sim/machines/sim_config.ts';
import { World } from '../../../src/sim/world.ts';
import type { Violation } from './events/observations.ts';
import { drawFaultPlan } from './faults/draw_fault_plan.ts';
import type { FaultKind, FaultPlan, IrritationKind, SlowdownKind } from './faults/fault_plan.ts';
import { Hazards } from './faults/hazards.ts';
import { drawIrritations } from './faults/irritations.ts';
import { BROKER_KINDS } from './faults/network_faults.ts';
import { Outage } from './faults/outage.ts';
import { withQueueFaults } from './faults/queue_faults.ts';
import { drawSlowdown } from './faults/slowdown.ts';
import type { Disturbance } from './guarantees/lease_check.ts';
import { InvariantViolated } from './invariants/checks.ts';
import { compareHashes } from './invariants/equal_state.ts';
import { judge } from './judge.ts';
import { Bursts } from './load/bursts.ts';
import { Caching } from './load/caching.ts';
import { directClient } from './load/direct_calls.ts';
import { LOAD_PARTS, type LoadPart } from './load/model_call_generator.ts';
import { OrderedWrites } from './load/ordered_writes.ts';
import { type Login, ROOT_LOGIN } from './load/permissions_load.ts';
import type { Recorder } from './load/recorder.ts';
import { SimReplica } from './load/replica_machine.ts';
import { SCHEDULING_MS, Scheduling } from './load/scheduling.ts';
import { Tenants } from './load/tenants.ts';
import { Trimming } from './load/trimming.ts';
import { Workload } from './load/workload.ts';
import { throughBroker } from './machines/bus_network.ts';
import type { BrokerLimits } from './machines/message_broker.ts';
import { SlowReads } from './machines/slow_reads.ts';

/** The options of `runSeed`. */
export interface RunOptions {
  readonly seed: number | string;
  /** Number of client calls. Default: 2,000. */
  readonly ops?: number | undefined;
  /** Initial cluster size. Default: drawn from the seed. */
  readonly nodes?: number | undefined;
  /** Default: drawn from the seed. */
  readonly faults?: FaultPlan | undefined;
  /**
   * Fault kinds for the generated plan, which usually combines all of them. Default: a random subset of all
   * kinds. Setting this disables idle periods.
   */
  readonly kinds?: readonly FaultKind[] | undefined;
  /**
   * Features that the workload exercises in addition to plain calls. Default: drawn from the seed, or none if
   * `kinds` is set.
   */
  readonly parts?: readonly LoadPart[] | undefined;
  /**
   * Whether nodes communicate through a message broker. Default: drawn from the seed or, if `kinds` is set,
   * whether it includes a broker fault.
   */
  readonly broker?: boolean | undefined;
  /** What is slow or full before the outage that ends a run. Default: drawn from the seed. */
  readonly slowdown?: SlowdownKind | undefined;
  /**
   * What happens to the healthy cluster before the slowdown, in this order. Default: drawn from the seed, or
   * nothing if `slowdown` is set.
   */
  readonly irritations?: readonly IrritationKind[] | undefined;
  /** Overrides the settings drawn from the seed. */
  readonly config?: ConfigInput | undefined;
  /** Keeps the events for the timeline. */
  readonly record?: boolean | undefined;
  /**
   * Whether to check the client history. Invariants are always checked. False is enough to compare the hash
   * with that of a passing run. Default: true.
   */
  readonly judged?: boolean | undefined;
  /** Event limit for the run, without the outage at its end. Default: 3 million plus 500 per call. */
  readonly maxEvents?: number | undefined;
}

/** Why a run of `runSeed` failed. */
export interface RunFailure {
  /** The name of the failed invariant or check, or 'simulation' if the simulation could not continue. */
  readonly invariant: string;
  readonly message: string;
  /** Virtual time of the failure. History checks report the end of the run. */
  readonly atMs: number;
  readonly details: Readonly<Record<string, unknown>>;
}

/** The counts of a run of `runSeed`. */
export interface RunStats {
  /** Total number of calls. `ok`, `failed` and `unknown` split it by outcome. */
  readonly ops: number;
  readonly ok: number;
  readonly failed: number;
  readonly unknown: number;
  /** The number of events that the scheduler ran. */
  readonly events: number;
  readonly simulatedMs: number;
  /** Number of node starts, including restarts, before the outage that ends a run. */
  readonly starts: number;
  /** Steps of the fault plan that had an effect, by kind. */
  readonly faults: Readonly<Record<string, number>>;
  /** The checked work of the part `applications`, by kind. Undefined if the run lacks that part. */
  readonly applications?: Readonly<Record<string, number>> | undefined;
  /** The same for the part `replicas`. */
  readonly replicas?: Readonly<Record<string, number>> | undefined;
  /** The same for the part `schedules`. */
  readonly schedules?: Readonly<Record<string, number>> | undefined;
  /** The same for the part `tenants`. */
  readonly tenants?: Readonly<Record<string, number>> | undefined;
  /** The same for the slowdown before the outage. */
  readonly slowdowns?: Readonly<Record<string, number>> | undefined;
  /** The irritations before the slowdown, by kind. */
  readonly irritations?: Readonly<Record<string, number>> | undefined;
  /** The acknowledged puts whose order was checked, by channel. */
  readonly ordered?: Readonly<Record<string, number>> | undefined;
}

/** The result of `runSeed`. */
export interface RunResult {
  readonly seed: string;
  readonly nodes: number;
  readonly ok: boolean;
  /** The first failure, if any. */
  readonly failure?: RunFailure | undefined;
  /** All violations found in the client history. */
  readonly violations: readonly Violation[];
  /** Hash of the whole trace. Equal options produce equal hashes. */
  readonly hash: string;
  readonly plan: FaultPlan;
  readonly stats: RunStats;
  /** Present if the `record` option is set. */
  readonly trace?: readonly TraceEvent[] | undefined;
  /** The recorded client history. Its type is internal. */
  readonly recorder: Recorder;
}

const DEFAULT_OPS = 2_000;
/**
 * Approximate number of faults in a run with idle periods. It matches a dense run of 1,000 to 2,000 calls, so
 * each fault can last longer.
 */
const FAULTS_PER_LONG_RUN = 20;
/** Virtual time budget per call, allowing for idle periods and slow calls. */
const BUDGET_PER_CALL_MS = 240;
/**
 * Virtual time budget for healing, recovery and convergence after the workload. hazards.ts enforces tighter
 * bounds.
 */
const RECOVERY_BUDGET_MS = 600_000;
/** Maximum delay between an expiry time and the leader's next expiry check. */
const EXPIRY_CHECK_MS = 500;
/** Beside this many calls of the workload, one store makes a few puts whose order is checked. */
const CALLS_PER_ORDERED_BURST = 20;

/** Simulates one seed and returns the result. */
export async function runSeed(options: RunOptions): Promise<RunResult> {
  const run = new Run(options);
  const failure = await run.execute();
  return run.result(failure);
}

class Run {
  readonly #options: RunOptions;
  readonly #nodes: number;
  readonly #plan: FaultPlan;
  readonly #world: World;
  readonly #hazards: Hazards;
  readonly #workload: Workload;
  readonly #scheduling: Scheduling | undefined;
  readonly #tenants: Tenants | undefined;
  readonly #trimming: Trimming | undefined;
  readonly #caching: Caching | undefined;
  readonly #bursts: Bursts | undefined;
  readonly #disturbances: Disturbances;
  readonly #random: SeededRandom;
  readonly #slowReads: SlowReads | undefined;
  readonly #admin: Login | undefined;
  readonly #orderCounts: Record<string, number> = {};
  readonly #orderedGapMs: number;
  readonly #hasReplicas: boolean;
  readonly #hasAlarms: boolean;
  #startsBeforeOutage: number | undefined;
  #outage: Outage | undefined;
  #watchTargetRevision = 0;
  #violations: readonly Violation[] = [];

  constructor(options: RunOptions) {
    const { seed, ops = DEFAULT_OPS } = options;
    this.#options = options;
    const random = new SeededRandom(seed).fork('run');
    this.#random = random;
    this.#nodes = options.nodes ?? drawNodes(random.fork('nodes'));
    const wantsBroker = options.broker ?? options.kinds?.some((kind) => BROKER_KINDS.includes(kind));
    // A single node has no peers and needs no broker.
    const broker = drawBroker(random.fork('broker'), this.#nodes > 1 ? wantsBroker : false);
    const pace = drawPace(random.fork('spread'));
    const spreadMs = ops * pace.busyMs;
    // A run with explicit kinds targets those faults, so it skips idle periods.
    const lullMs = options.kinds === undefined ? ops * pace.lullMs : 0;
    const parts = new Set(
      options.parts ?? (options.kinds === undefined ? drawParts(random.fork('parts')) : []),
    );
    const plan =
      options.faults ??
      drawFaultPlan({
        nodes: this.#nodes,
        horizonMs: spreadMs + lullMs,
        meanGapMs: lullMs === 0 ? undefined : (spreadMs + lullMs) / FAULTS_PER_LONG_RUN,
        random: random.fork('plan'),
        broker: broker !== undefined,
        ...(options.kinds === undefined ? {} : { kinds: options.kinds }),
      });
    const scope = { nodes: this.#nodes, horizonMs: SCHEDULING_MS, kinds: options.kinds };
    const addsFaults = parts.has('schedules') && options.faults === undefined;
    this.#plan = addsFaults ? withQueueFaults(plan, random.fork('queue faults'), scope) : plan;
    const config = mergeSettings(drawConfig(random.fork('config')), options.config);
    const admin = parts.has('rights') ? ROOT_LOGIN : undefined;
    this.#slowReads = parts.has('pages')
      ? new SlowReads(new SeededRandom(seed).fork('slow reads'))
      : undefined;
    const world = new World({
      seed,
      nodes: this.#nodes,
      config,
      network: broker && throughBroker(broker),
      readPacer: this.#slowReads,
      record: options.record,
      admin,
    });
    this.#world = world;
    this.#admin = admin;
    this.#orderedGapMs = CALLS_PER_ORDERED_BURST * (pace.busyMs + lullMs / ops);
    this.#hasReplicas = parts.has('replicas');
    this.#hasAlarms = parts.has('quotas');
    this.#hazards = new Hazards(world);
    if (parts.has('schedules')) this.#scheduling = new Scheduling(world, random.fork('scheduling'), admin);
    if (parts.has('tenants')) {
      const horizonMs = spreadMs + lullMs;
      this.#tenants = new Tenants(world, random.fork('tenants'), admin, horizonMs);
      this.#trimming = new Trimming(world, random.fork('trimming'), admin, horizonMs);
      this.#caching = new Caching(world, random.fork('caching'), admin, horizonMs);
      this.#bursts = new Bursts(world, random.fork('bursts'), admin, horizonMs);
    }
    const nowMs = (): number => SIM_EPOCH_MS + world.nowMs;
    this.#disturbances = new Disturbances(world, nowMs);
    this.#workload = new Workload({
      ops,
      spreadMs,
      lullMs,
      random: random.fork('workload'),
      nowMs,
      sleep: (delayMs) => world.sleep(delayMs),
      connect: (name, overhear, login) => {
        const reads = random.fork(`reads of ${name}`).pick(['leader', 'spread', 'nearest'] as const);
        return directClient(world, name, { overhear, reads, ...login });
      },
      maintenance: () => world.admin().maintenance,
      newReplica: (lane) => new SimReplica(world, lane),
      limits: world.config.limits,
      parts,
    });
  }

  /** Runs the simulation and returns its first failure, if any. */
  async execute(): Promise<RunFailure | undefined> {
    const { ops = DEFAULT_OPS } = this.#options;
    const defaultEvents = 3_000_000 + 500 * ops;
    const maxEvents = this.#options.maxEvents ?? defaultEvents;
    try {
      const deadlineMs = ops * BUDGET_PER_CALL_MS + RECOVERY_BUDGET_MS;
      await this.#world.run(() => this.#script(), { maxEvents, deadlineMs });
      if (this.#options.judged !== false)
        this.#violations = [
          ...this.#checkHistory(),
          ...(this.#scheduling?.violations() ?? []),
          ...(this.#trimming?.violations(this.#hasAlarms) ?? []),
          ...(this.#caching?.violations(this.#hasAlarms) ?? []),
          ...(this.#bursts?.violations() ?? []),
          ...(this.#tenants?.violations(this.#wasLowOnSpace() || this.#hasAlarms) ?? []),
        ];
      this.#startsBeforeOutage = this.#starts();
      // Explicit kinds target other faults, and explicit settings may refuse calls or slow down elections.
      const { kinds, config } = this.#options;
      if (this.#violations.length === 0 && kinds === undefined && config === undefined)
        await this.#world.run(() => this.#runOutage(ops), { maxEvents: defaultEvents });
    } catch (error) {
      return this.#failureOf(error);
    }
    const [first] = this.#violations;
    if (first === undefined) return undefined;
    const { check: invariant, message, details } = first;
    const atMs = this.#world.nowMs;
    this.#world.trace.add('violation', 'world', invariant, 0, undefined, 0, `${invariant}: ${message}`);
    return { invariant, message, atMs, details };
  }

  async #script(): Promise<void> {
    const hazards = this.#hazards;
    const workload = this.#workload;
    await hazards.start(this.#plan);
    this.#disturbances.start(this.#plan);
    workload.start();
    await workload.started;
    const ordered = new OrderedWrites(
      this.#world,
      'ordered',
      this.#admin,
      hazards.checks.report,
      this.#orderCounts,
    );
    if (this.#hasReplicas) void ordered.addReplica();
    void ordered.run(this.#orderedGapMs, true);
    await Promise.all([
      this.#scheduling?.run(),
      this.#tenants?.run(),
      this.#trimming?.run(),
      this.#caching?.run(),
      this.#bursts?.run(),
      workload.done.then(() => ordered.stop()),
    ]);
    if (this.#slowReads !== undefined) this.#slowReads.pauses = false;
    const endDisturbance = this.#disturbances.begin();
    await hazards.end({
      majorityFirst: this.#random.fork('majority').chance(0.5),
      pending: () => workload.pending(),
      probe: () => workload.probe(),
    });
    endDisturbance();
    this.#watchTargetRevision = await workload.settle(async () => {
      await Promise.all([
        this.#scheduling?.settle(),
        this.#tenants?.settle(),
        this.#trimming?.settle(),
        this.#caching?.settle(),
        this.#bursts?.settle(),
      ]);
    });
    // A run with explicit kinds targets those faults, so it skips the hash comparison.
    if (this.#options.kinds === undefined) await compareHashes(this.#world, hazards.checks.report);
  }

  #runOutage(ops: number): Promise<void> {
    const { slowdown, irritations } = this.#options;
    this.#outage = new Outage(this.#hazards, this.#admin, this.#orderCounts);
    return this.#outage.run(
      ops,
      slowdown ?? drawSlowdown(this.#random.fork('slowdown')),
      irritations ?? (slowdown === undefined ? drawIrritations(this.#random.fork('irritations')) : []),
      (slowdown ?? irritations) === undefined && this.#random.fork('burst').chance(BURST_CHANCE),
    );
  }

  #wasLowOnSpace(): boolean {
    const { counts } = this.#hazards.faults;
    return counts['noSpace'] !== undefined || counts['spaceTaken'] !== undefined;
  }

  #checkHistory(): readonly Violation[] {
    const world = this.#world;
    const electionMs = Math.max(...world.configs.map(({ raft }) => raft.tickMs * raft.electionTicks));
    const histories = world.configs
      .map(({ node }) => node.historyRevisions)
      .filter((revisions) => revisions > 0);
    // A node that is low on disk space compacts as much history as it can.
    const lowOnSpace = this.#wasLowOnSpace();
    return judge(this.#workload.recorder, {
      mustReach: this.#watchTargetRevision,
      nodes: [...world.nodes.keys()],
      clocks: world.clockSettings.map((setting) => ({
        ...setting,
        fromMs: setting.fromMs + SIM_EPOCH_MS,
      })),
      hadSoleVoter: this.#nodes === 1,
      graceMs: 2 * electionMs + EXPIRY_CHECK_MS,
      disturbances: this.#disturbances.list,
      starts: world.starts.map((atMs) => atMs + SIM_EPOCH_MS),
      pauses: world.pauses.map(({ fromMs, toMs }) => ({
        fromMs: fromMs + SIM_EPOCH_MS,
        toMs: toMs + SIM_EPOCH_MS,
      })),
      keptRevisions: histories.length === 0 ? undefined : lowOnSpace ? 0 : Math.min(...histories),
    });
  }

  #failureOf(error: unknown): RunFailure {
    const atMs = this.#world.nowMs;
    if (error instanceof InvariantViolated) {
      const { invariant, message, details } = error.violation;
      return { invariant, message, atMs, details };
    }
    const thrown = asError(error);
    const cause = isError(thrown.cause) ? thrown.cause : thrown;
    const invariant = error instanceof SimulationError ? 'simulation' : 'error';
    return { invariant, message: thrown.message, atMs, details: { stack: cause.stack ?? '' } };
  }

  #starts(): number {
    return [...this.#world.nodes.values()].reduce((sum, { lives }) => sum + lives, 0);
  }

  result(failure: RunFailure | undefined): RunResult {
    const world = this.#world;
    const { recorder } = this.#workload;
    const { hash, recording } = world.trace;
    // Copy the events now, before closing the world adds more.
    const trace = recording ? [...world.trace.events] : undefined;
    const operations = [
      ...recorder.operations,
      ...recorder.increments,
      ...(recorder.applications?.calls ?? []),
    ];
    const countOutcome = (outcome: string): number =>
      operations.filter((operation) => operation.outcome === outcome).length;
    const stats: RunStats = {
      ops: operations.length,
      ok: countOutcome('ok'),
      failed: countOutcome('fail'),
      unknown: countOutcome('info'),
      events: world.scheduler.events,
      simulatedMs: Math.round(world.nowMs),
      starts: this.#startsBeforeOutage ?? this.#starts(),
      faults: this.#hazards.faults.counts,
      applications: recorder.applications?.counts(),
      replicas: this.#workload.replicaCounts(),
      schedules: this.#scheduling?.counts(),
      tenants: this.#tenants && {
        ...this.#tenants.counts(),
        ...this.#trimming?.counts(),
        ...this.#caching?.counts(),
        ...this.#bursts?.counts(),
      },
      slowdowns: this.#outage?.slowdowns,
      irritations: this.#outage?.irritations,
      ordered: this.#orderCounts,
    };
    world.close();
    return {
      seed: String(this.#options.seed),
      nodes: this.#nodes,
      ok: failure === undefined,
      failure,
      violations: this.#violations,
      hash,
      plan: this.#plan,
      stats,
      trace,
      recorder,
    };
  }
}

const KIB = 1024;
const MIB = 1024 * KIB;

/** Fraction of runs with idle periods. */
const LONG_RUN_CHANCE = 0.3;
/** Fraction of runs with only plain calls. */
const PLAIN_RUN_CHANCE = 0.25;

/** Fraction of runs with a bulk load that fills small disks. */
const BURST_CHANCE = 0.2;

/** Fraction of runs whose nodes communicate through a message broker. */
const BROKER_RUN_CHANCE = 0.15;

/** Overrides the default probability that a non-plain run exercises a feature. */
const PART_CHANCES: { readonly [part in LoadPart]?: number } = {
  rights: 0.35,
  locks: 0.35,
  quotas: 0.35,
  counters: 0.35,
  applications: 0.35,
  replicas: 0.35,
  schedules: 0.15,
  reclaims: 0.35,
  tenants: 0.33,
};

/** Usually picks one of the common values, otherwise a rare one. */
function pickWeighted<T>(random: SeededRandom, common: readonly T[], rare: readonly T[]): T {
  return random.chance(0.75) ? random.pick(common) : random.pick(rare);
}

/** Draws the initial cluster size for a run that does not specify one. */
function drawNodes(random: SeededRandom): number {
  return random.pick([3, 3, 3, 3, 3, 3, 5, 5, 4, 2, 1]);
}

/**
 * Draws the busy and idle virtual time per call. Most runs are dense. Some span minutes, so that slow effects
 * can occur.
 */
export function drawPace(random: SeededRandom): { readonly busyMs: number; readonly lullMs: number } {
  const busyMs = random.pick([3, 5, 8]);
  return { busyMs, lullMs: random.chance(LONG_RUN_CHANCE) ? random.pick([40, 80, 120]) : 0 };
}

/** Draws the features that the workload exercises in addition to plain calls. Some runs get none. */
function drawParts(random: SeededRandom): LoadPart[] {
  if (random.chance(PLAIN_RUN_CHANCE)) return [];
  return LOAD_PARTS.filter((part) => random.chance(PART_CHANCES[part] ?? 0.6));
}

/**
 * Draws the limits of the run's message broker. Returns undefined if the run uses no broker.
 * @param wanted Forces the broker on or off. If undefined, the seed decides.
 */
function drawBroker(random: SeededRandom, wanted: boolean | undefined): BrokerLimits | undefined {
  if (!(random.chance(BROKER_RUN_CHANCE) ? wanted !== false : wanted === true)) return undefined;
  return {
    // Small limits force large frames to be split.
    maxPayloadBytes: pickWeighted(random, [MIB, 16 * KIB], [2 * KIB]),
    // More than healthy nodes have in flight, but low enough for a paused node to reach.
    maxPendingBytes: pickWeighted(random, [8 * MIB], [2 * MIB]),
  };
}

/** Occasionally draws a limit that a few large writes can reach. Otherwise keeps the default. */
function drawUncommitted(random: SeededRandom): { maxUncommittedBytes?: number } {
  return random.chance(0.15) ? { maxUncommittedBytes: random.pick([64 * KIB, 128 * KIB, 256 * KIB]) } : {};
}

function drawConfig(random: SeededRandom): ConfigInput {
  return {
    storage: {
      segmentSizeBytes: pickWeighted(random, [128 * KIB], [64 * KIB, 512 * KIB]),
      preallocateBytes: pickWeighted(random, [16 * KIB], [4 * KIB, 64 * KIB]),
      blockSizeBytes: pickWeighted(random, [KIB, 4 * KIB], [2 * KIB]),
      blockCacheBytes: pickWeighted(random, [MIB], [0, 32 * KIB]),
      compression: pickWeighted(random, ['none'], ['lz4']),
      logRetainBytes: pickWeighted(random, [32 * KIB], [0, MIB]),
      maxFrozenMemtables: pickWeighted(random, [2, 3], [1]),
      minSeparatedBytes: pickWeighted(random.fork('separation'), [4, 512], [1, 64]),
    },
    raft: {
      maxAppendBytes: pickWeighted(random, [64 * KIB], [4 * KIB, MIB]),
      maxInflightBytes: pickWeighted(random, [MIB], [64 * KIB]),
      snapshotChunkBytes: pickWeighted(random, [16 * KIB], [4 * KIB, 256 * KIB]),
      ...drawUncommitted(random.fork('uncommitted')),
    },
    // The low limits force the eviction of idle sessions.
    limits: { maxSessions: pickWeighted(random, [10_000], [16, 24]), sessionIdleMs: 1_000 },
    // Mostly short, so that compaction overtakes reads and watchers.
    node: { historyRevisions: pickWeighted(random, [100, 500], [20, 2_000, 0]) },
  };
}

const POLL_MS = 50;
/**
 * The recovery time allowed after a fault, for restarts and elections. A slower recovery shows up in the
 * leader polling.
 */
const FAULT_GRACE_MS = 2_000;
const LEADER_CHANGE_GRACE_MS = 1_000;

/**
 * Records the intervals in which timing guarantees do not apply: during and shortly after faults, around
 * leader changes, and while the leader repairs corruption.
 *
 * Invariants:
 * - Polling does not change the simulated cluster.
 * - Intervals use the history recorder's clock, in milliseconds.
 */
class Disturbances {
  readonly list: Disturbance[] = [];
  readonly #world: World;
  readonly #nowMs: () => number;
  #leader = '';

  constructor(world: World, nowMs: () => number) {
    this.#world = world;
    this.#nowMs = nowMs;
  }

  /** Records the plan's fault intervals, with plan time starting now, and begins polling the leader. */
  start(plan: FaultPlan): void {
    const beginMs = this.#nowMs();
    for (const { atMs, durationMs } of plan.steps) {
      this.list.push({ fromMs: beginMs + atMs, toMs: beginMs + atMs + durationMs + FAULT_GRACE_MS });
    }
    this.#world.ports.timers.every(POLL_MS, () => this.#pollLeader());
  }

  #pollLeader(): void {
    const node = this.#world.leader();
    const leader = node === undefined ? '' : `${node.id} ${node.node?.parts.replication.raft.term}`;
    const isRepairing = node?.node?.parts.replication.health.facts.isDamaged === true;
    if (leader !== '' && leader === this.#leader && !isRepairing) return;
    this.#leader = leader;
    const nowMs = this.#nowMs();
    this.list.push({ fromMs: nowMs - LEADER_CHANGE_GRACE_MS, toMs: nowMs + LEADER_CHANGE_GRACE_MS });
  }

  /** Starts a disturbed interval. Returns a function that ends it. */
  begin(): () => void {
    const fromMs = this.#nowMs();
    return () => {
      this.list.push({ fromMs, toMs: this.#nowMs() + FAULT_GRACE_MS });
    };
  }
}
