/**
 * Shrinks a failing run to fewer calls, fault steps and nodes, and shorter faults, while it still violates
 * the same invariant.
 *
 * Steps are removed by delta debugging (ddmin: Zeller and Hildebrandt, "Simplifying and Isolating
 * Failure-Inducing Input", 2002). Calls and durations are reduced by halving, and smaller clusters are tried
 * in turn. All passes repeat after any success, because one reduction can enable another.
 *
 * Invariants:
 * - The result has violated the same invariant in a real run. Other violations are reported but do not count.
 * - The same input and runner produce the same result, unless time runs out.
 * - At most `maxRuns` candidates run, and none runs twice.
 */
import { type FaultPlan, type FaultStep, formatFaultPlan, type NodeTarget } from './faults/fault_plan.ts';

/** The inputs that determine a run. */
export interface FailingRun {
  readonly seed: number | string;
  readonly ops: number;
  readonly nodes: number;
  readonly plan: FaultPlan;
}

/** How a run failed, as a `ShrinkRunner` reports it. */
export interface FailureSeen {
  readonly invariant: string;
  readonly message: string;
  /** Virtual time of the violation. History checks report the end of the run. */
  readonly atMs: number;
}

/** Executes a run. Returns its failure, or undefined if it passes. */
export type ShrinkRunner = (run: FailingRun) => Promise<FailureSeen | undefined>;

/** The options of `shrink`. */
export interface ShrinkOptions {
  readonly run: FailingRun;
  readonly runner: ShrinkRunner;
  /** The invariant that candidates must violate. Default: the one that the first run violates. */
  readonly invariant?: string | undefined;
  /** Maximum number of runs. Default: 500. */
  readonly maxRuns?: number | undefined;
  /** Time limit. Default: none. */
  readonly maxMs?: number | undefined;
  /** The clock for `maxMs`. Without it, `maxMs` is ignored. */
  readonly nowMs?: (() => number) | undefined;
  /** Called whenever a smaller failing run is found. */
  readonly onSmaller?: ((run: FailingRun, runs: number) => void) | undefined;
}

/** The smallest failing run that `shrink` found, and what it removed. */
export interface ShrinkResult {
  /** False if the original run did not violate the invariant, so nothing was shrunk. */
  readonly reproduced: boolean;
  readonly run: FailingRun;
  readonly failure: FailureSeen | undefined;
  readonly removed: {
    readonly ops: number;
    readonly nodes: number;
    readonly steps: readonly FaultStep[];
    /** IDs of the steps whose duration was reduced. */
    readonly shortened: readonly number[];
  };
  readonly runs: number;
  /** Other invariants that candidates violated, each with the first run that did so. */
  readonly others: readonly {
    readonly failure: FailureSeen;
    readonly run: FailingRun;
    readonly times: number;
  }[];
  /** Why shrinking stopped. 'smallest' means that no smaller candidate fails. */
  readonly ended: 'smallest' | 'runs' | 'time' | 'not reproduced';
}

const DEFAULT_MAX_RUNS = 500;
/** Faults are never shortened below this duration. */
const MIN_DURATION_MS = 1;

/** Finds a smaller run that fails in the same way. Rejects only when the runner does. */
export async function shrink(options: ShrinkOptions): Promise<ShrinkResult> {
  return new Shrinker(options).shrink();
}

/** Returns the command that replays a run whose plan is stored in `planFile`. */
export function replayCommand({ seed, ops, nodes }: FailingRun, planFile: string): string {
  return `npm run harness -- sim --seed ${seed} --ops ${ops} --nodes ${nodes} --plan ${planFile}`;
}

/** Formats a shrink result as a human-readable report. */
export function describeShrink(result: ShrinkResult, planFile: string): string {
  const { run, removed, failure, runs, others, ended } = result;
  const lines: string[] = [];
  if (!result.reproduced)
    lines.push(`The run did not fail in this way when it was run again (${runs} runs).`);
  else {
    const steps = run.plan.steps.length;
    const why = ended === 'smallest' ? 'nothing smaller found' : `stopped at the limit on ${ended}`;
    lines.push(`Shrunk in ${runs} runs (${why}): ${run.ops} calls, ${run.nodes} nodes, ${steps} faults.`);
    lines.push(
      `Left out: ${removed.ops} calls, ${removed.nodes} nodes, ${removed.steps.length} faults; shorter: ${removed.shortened.length} faults.`,
    );
    if (failure !== undefined) lines.push(`${failure.invariant}: ${failure.message}`);
    lines.push(replayCommand(run, planFile), formatFaultPlan(run.plan).trimEnd());
  }
  for (const { failure: other, run: its, times } of others) {
    lines.push(
      `While shrinking, ${times} of the runs failed differently, the first with ${its.ops} calls, ${its.nodes} nodes and this plan: ${other.invariant}: ${other.message}`,
      formatFaultPlan(its.plan).trimEnd(),
    );
  }
  return `${lines.join('\n')}\n`;
}

class Shrinker {
  readonly #options: ShrinkOptions;
  readonly #maxRuns: number;
  readonly #startMs: number;
  readonly #seen = new Map<string, boolean>();
  readonly #otherFailures = new Map<string, { failure: FailureSeen; run: FailingRun; times: number }>();
  #best: FailingRun;
  #failure: FailureSeen | undefined;
  #invariant: string | undefined;
  #runs = 0;
  #stopReason: ShrinkResult['ended'] = 'smallest';

  constructor(options: ShrinkOptions) {
    this.#options = options;
    this.#maxRuns = options.maxRuns ?? DEFAULT_MAX_RUNS;
    this.#startMs = options.nowMs?.() ?? 0;
    this.#best = options.run;
    this.#invariant = options.invariant;
  }

  async shrink(): Promise<ShrinkResult> {
    if (!(await this.#fails(this.#options.run))) {
      if (this.#stopReason === 'smallest') this.#stopReason = 'not reproduced';
      return this.#result(false);
    }
    // One reduction can enable another, so repeat all passes until none makes progress.
    for (let before = ''; before !== keyOf(this.#best) && !this.#budgetExhausted();) {
      before = keyOf(this.#best);
      // Reduce calls first. That makes later runs cheaper and ends them before some fault steps start.
      await this.#fewerOps();
      await this.#dropLateSteps();
      await this.#fewerSteps();
      await this.#fewerNodes();
      await this.#shorterSteps();
    }
    return this.#result(true);
  }

  #budgetExhausted(): boolean {
    const { nowMs, maxMs } = this.#options;
    if (this.#runs >= this.#maxRuns) this.#stopReason = 'runs';
    else if (nowMs !== undefined && maxMs !== undefined && nowMs() - this.#startMs >= maxMs)
      this.#stopReason = 'time';
    else return false;
    return true;
  }

  /** Returns true if the candidate violates the invariant, and makes it the new best run. */
  async #fails(candidate: FailingRun): Promise<boolean> {
    const key = keyOf(candidate);
    const known = this.#seen.get(key);
    // A candidate that failed earlier is either the current best or larger than it.
    if (known !== undefined) return known && key === keyOf(this.#best);
    if (this.#budgetExhausted()) return false;
    this.#runs++;
    const failure = await this.#options.runner(candidate);
    this.#invariant ??= failure?.invariant;
    const same = failure !== undefined && failure.invariant === this.#invariant;
    this.#seen.set(key, same);
    if (same) {
      this.#best = candidate;
      this.#failure = failure;
      this.#options.onSmaller?.(candidate, this.#runs);
    } else if (failure !== undefined) this.#recordOtherFailure(failure, candidate);
    return same;
  }

  #recordOtherFailure(failure: FailureSeen, run: FailingRun): void {
    const other = this.#otherFailures.get(failure.invariant);
    if (other === undefined) this.#otherFailures.set(failure.invariant, { failure, run, times: 1 });
    else other.times++;
  }

  #withSteps(steps: readonly FaultStep[]): FailingRun {
    return { ...this.#best, plan: { version: 1, steps: [...steps] } };
  }

  /**
   * Drops steps that start after the violation. This is conservative, because the plan's clock starts later
   * than the run's.
   */
  async #dropLateSteps(): Promise<void> {
    const atMs = this.#failure?.atMs;
    const { steps } = this.#best.plan;
    if (atMs === undefined) return;
    const early = steps.filter((step) => step.atMs <= atMs);
    if (early.length < steps.length) await this.#fails(this.#withSteps(early));
  }

  /** Minimizes the set of fault steps with ddmin. */
  async #fewerSteps(): Promise<void> {
    if (this.#best.plan.steps.length === 0 || (await this.#fails(this.#withSteps([])))) return;
    let parts = 2;
    for (;;) {
      const { steps } = this.#best.plan;
      if (steps.length < 2 || this.#budgetExhausted()) return;
      parts = Math.min(parts, steps.length);
      const chunks = chunksOf(steps, parts);
      if (await this.#firstFailing(chunks)) {
        parts = 2;
        continue;
      }
      const complements = chunks.map((chunk) => steps.filter((step) => !chunk.includes(step)));
      if (parts > 2 && (await this.#firstFailing(complements))) {
        parts = Math.max(parts - 1, 2);
        continue;
      }
      if (parts === steps.length) return;
      parts *= 2;
    }
  }

  async #firstFailing(subsets: readonly (readonly FaultStep[])[]): Promise<boolean> {
    for (const subset of subsets) {
      if (await this.#fails(this.#withSteps(subset))) return true;
    }
    return false;
  }

  /** Binary-searches for the smallest failing call count, then tries removing single calls. */
  async #fewerOps(): Promise<void> {
    const tryOps = (ops: number): Promise<boolean> => this.#fails({ ...this.#best, ops });
    let passes = 0;
    while (this.#best.ops - passes > 1 && !this.#budgetExhausted()) {
      const middle = Math.floor((passes + this.#best.ops) / 2);
      if (!(await tryOps(middle))) passes = middle;
    }
    // Failure is not monotonic in the call count, so also probe below the bound that the search found.
    for (const share of [0.75, 0.5, 0.25]) {
      const ops = Math.floor(this.#best.ops * share);
      if (ops >= 1) await tryOps(ops);
    }
    for (let less = 1; less <= 3; less++) {
      if (this.#best.ops > less) await tryOps(this.#best.ops - less);
    }
  }

  async #fewerNodes(): Promise<void> {
    for (let nodes = 1; nodes < this.#best.nodes; nodes++) {
      if (!this.#best.plan.steps.every((step) => fits(step, nodes))) continue;
      if (await this.#fails({ ...this.#best, nodes })) return;
    }
  }

  /** Halves all durations while the run still fails, then halves each one separately. */
  async #shorterSteps(): Promise<void> {
    const half = (step: FaultStep): FaultStep =>
      step.durationMs < 2 * MIN_DURATION_MS ? step : { ...step, durationMs: Math.floor(step.durationMs / 2) };
    const shorten = (ids: ReadonlySet<number>): Promise<boolean> => {
      const { steps } = this.#best.plan;
      const shorter = steps.map((step) => (ids.has(step.id) ? half(step) : step));
      if (shorter.every((step, i) => step === steps[i])) return Promise.resolve(false);
      return this.#fails(this.#withSteps(shorter));
    };
    const all = new Set(this.#best.plan.steps.map(({ id }) => id));
    while (!this.#budgetExhausted() && (await shorten(all)));
    for (const id of all) while (!this.#budgetExhausted() && (await shorten(new Set([id]))));
  }

  #result(reproduced: boolean): ShrinkResult {
    const { run } = this.#options;
    const best = this.#best;
    const kept = new Map(best.plan.steps.map((step) => [step.id, step]));
    const shortened = run.plan.steps.filter(
      ({ id, durationMs }) => (kept.get(id)?.durationMs ?? durationMs) < durationMs,
    );
    return {
      reproduced,
      run: best,
      failure: this.#failure,
      removed: {
        ops: run.ops - best.ops,
        nodes: run.nodes - best.nodes,
        steps: run.plan.steps.filter(({ id }) => !kept.has(id)),
        shortened: shortened.map(({ id }) => id),
      },
      runs: this.#runs,
      others: [...this.#otherFailures.values()],
      ended: this.#stopReason,
    };
  }
}

/** Splits the steps into consecutive chunks of nearly equal size. */
function chunksOf(steps: readonly FaultStep[], parts: number): FaultStep[][] {
  return Array.from({ length: parts }, (_, i) =>
    steps.slice(Math.floor((i * steps.length) / parts), Math.floor(((i + 1) * steps.length) / parts)),
  );
}

/** Returns true if a step is valid for this initial cluster size. */
function fits(step: FaultStep, nodes: number): boolean {
  const known = (target: NodeTarget): boolean => typeof target !== 'number' || target <= nodes;
  if (step.kind === 'partition') return step.minority.length < nodes && step.minority.every(known);
  if (step.kind === 'cutLink' && !known(step.to)) return false;
  return 'node' in step ? known(step.node) : true;
}

function keyOf({ ops, nodes, plan }: FailingRun): string {
  return JSON.stringify([ops, nodes, plan.steps]);
}
