/**
 * One simulator run: builds a world from a seed, runs the workload, injects faults and checks the results.
 *
 * Invariants:
 * - The result, including the trace hash, depends only on the options.
 * - A run always ends, because events and virtual time are bounded.
 * - Violations are returned in the result and never thrown.
 * - A run leaves no state behind in the process.
 */

import { asError, isError } from '../foundation/errors.ts';
import type { ConfigInput } from '../foundation/settings/config.ts';
import { SimulationError } from './core/scheduler.ts';
import { SeededRandom } from './core/seeded_random.ts';
import { SIM_EPOCH_MS } from './core/sim_process.ts';
import type { TraceEvent } from './core/trace.ts';
import { BROKER_KINDS } from './faults/broker_faults.ts';
import { Disturbances } from './faults/disturbances.ts';
import { drawFaultPlan } from './faults/draw_fault_plan.ts';
import type { FaultKind, FaultPlan } from './faults/fault_plan.ts';
import { Hazards } from './faults/hazards.ts';
import type { Violation } from './history/events/observations.ts';
import { InvariantViolated } from './invariants/checks.ts';
import { compareHashes } from './invariants/cluster_hash.ts';
import { judge } from './judge.ts';
import type { LoadPart } from './load/model_call_generator.ts';
import { ROOT_LOGIN } from './load/permissions_load.ts';
import type { Recorder } from './load/recorder.ts';
import { Workload } from './load/workload.ts';
import { mergeSettings } from './machines/sim_config.ts';
import { drawBroker, drawConfig, drawNodes, drawPace, drawParts } from './run_config.ts';
import { World } from './world.ts';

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
  /** Overrides the settings drawn from the seed. */
  readonly config?: ConfigInput | undefined;
  /** Keeps the events for the timeline. */
  readonly record?: boolean | undefined;
  /**
   * Whether to check the client history. Invariants are always checked. False is enough to compare the hash
   * with that of a passing run. Default: true.
   */
  readonly judged?: boolean | undefined;
  /** Event limit for the run. Default: 3 million plus 500 per call. */
  readonly maxEvents?: number | undefined;
}

export interface RunFailure {
  /** The name of the failed invariant or check, or 'simulation' if the simulation could not continue. */
  readonly invariant: string;
  readonly message: string;
  /** Virtual time of the failure. History checks report the end of the run. */
  readonly atMs: number;
  readonly details: Readonly<Record<string, unknown>>;
}

export interface RunStats {
  /** Total number of calls. `ok`, `failed` and `unknown` split it by outcome. */
  readonly ops: number;
  readonly ok: number;
  readonly failed: number;
  readonly unknown: number;
  readonly events: number;
  readonly simulatedMs: number;
  /** Number of node starts, including restarts. */
  readonly starts: number;
  /** Steps of the fault plan that had an effect, by kind. */
  readonly faults: Readonly<Record<string, number>>;
}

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
  /** The recorded client history. */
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
 * Virtual time budget for healing, recovery and convergence after the workload. liveness.ts enforces tighter
 * bounds.
 */
const RECOVERY_BUDGET_MS = 600_000;
/** Maximum delay between an expiry time and the leader's next expiry check. */
const EXPIRY_CHECK_MS = 500;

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
  readonly #disturbances: Disturbances;
  readonly #random: SeededRandom;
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
    this.#plan =
      options.faults ??
      drawFaultPlan({
        nodes: this.#nodes,
        horizonMs: spreadMs + lullMs,
        meanGapMs: lullMs === 0 ? undefined : (spreadMs + lullMs) / FAULTS_PER_LONG_RUN,
        random: random.fork('plan'),
        broker: broker !== undefined,
        ...(options.kinds === undefined ? {} : { kinds: options.kinds }),
      });
    const config = mergeSettings(drawConfig(random.fork('config')), options.config);
    const parts = new Set(
      options.parts ?? (options.kinds === undefined ? drawParts(random.fork('parts')) : []),
    );
    const admin = parts.has('rights') ? ROOT_LOGIN : undefined;
    const world = new World({ seed, nodes: this.#nodes, config, broker, record: options.record, admin });
    this.#world = world;
    this.#hazards = new Hazards(world);
    const nowMs = (): number => SIM_EPOCH_MS + world.nowMs;
    this.#disturbances = new Disturbances(world, nowMs);
    this.#workload = new Workload({
      ops,
      spreadMs,
      lullMs,
      random: random.fork('workload'),
      nowMs,
      sleep: (delayMs) => world.sleep(delayMs),
      connect: (name, overhear, login) => world.client(name, { overhear, ...login }),
      maintenance: () => world.admin().maintenance,
      limits: world.config.limits,
      parts,
    });
  }

  /** Runs the simulation and returns its first failure, if any. */
  async execute(): Promise<RunFailure | undefined> {
    const { ops = DEFAULT_OPS } = this.#options;
    const maxEvents = this.#options.maxEvents ?? 3_000_000 + 500 * ops;
    try {
      const deadlineMs = ops * BUDGET_PER_CALL_MS + RECOVERY_BUDGET_MS;
      await this.#world.run(() => this.#script(), { maxEvents, deadlineMs });
      if (this.#options.judged !== false) this.#violations = this.#checkHistory();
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
    await workload.done;
    const endDisturbance = this.#disturbances.begin();
    await hazards.end({
      majorityFirst: this.#random.fork('majority').chance(0.5),
      pending: () => workload.pending(),
      probe: () => workload.probe(),
    });
    endDisturbance();
    this.#watchTargetRevision = await workload.settle();
    // A run with explicit kinds targets those faults, so it skips the hash comparison.
    if (this.#options.kinds === undefined) await compareHashes(this.#world, hazards.checks.report);
  }

  #checkHistory(): readonly Violation[] {
    const world = this.#world;
    const electionMs = Math.max(...world.configs.map(({ raft }) => raft.tickMs * raft.electionTicks));
    const histories = world.configs
      .map(({ node }) => node.historyRevisions)
      .filter((revisions) => revisions > 0);
    const { counts } = this.#hazards.faults;
    // A node that is low on disk space compacts as much history as it can.
    const lowOnSpace = counts['noSpace'] !== undefined || counts['roomTaken'] !== undefined;
    return judge(this.#workload.recorder, {
      mustReach: this.#watchTargetRevision,
      nodes: [...world.nodes.keys()],
      clocks: world.clockSettings.map((setting) => ({
        ...setting,
        fromMs: setting.fromMs + SIM_EPOCH_MS,
      })),
      graceMs: 2 * electionMs + EXPIRY_CHECK_MS,
      disturbances: this.#disturbances.list,
      starts: world.starts.map((atMs) => atMs + SIM_EPOCH_MS),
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

  result(failure: RunFailure | undefined): RunResult {
    const world = this.#world;
    const { recorder } = this.#workload;
    const { hash, recording } = world.trace;
    // Copy the events now, before closing the world adds more.
    const trace = recording ? [...world.trace.events] : undefined;
    const { operations } = recorder;
    const countOutcome = (outcome: string): number =>
      operations.filter((operation) => operation.outcome === outcome).length;
    const starts = [...world.nodes.values()].reduce((sum, { lives }) => sum + lives, 0);
    const stats: RunStats = {
      ops: operations.length,
      ok: countOutcome('ok'),
      failed: countOutcome('fail'),
      unknown: countOutcome('info'),
      events: world.scheduler.events,
      simulatedMs: Math.round(world.nowMs),
      starts,
      faults: this.#hazards.faults.counts,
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
