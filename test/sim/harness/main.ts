/**
 * The simulator's command line. See `USAGE` for the options.
 *
 * A failure report has the seed, the commit, the violated invariant, the fault plan and the replay command.
 * The last line shows the totals. The exit status is 1 if a run fails and 2 for invalid options.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { KvError, messageOf } from '../../../src/foundation/errors.ts';
import { writeFailureFiles } from './failure_files.ts';
import {
  FAULT_KINDS,
  type FaultKind,
  type FaultPlan,
  formatFaultPlan,
  IRRITATION_KINDS,
  type IrritationKind,
  parseFaultPlan,
  SLOWDOWN_KINDS,
  type SlowdownKind,
} from './faults/fault_plan.ts';
import { LOAD_PARTS, type LoadPart } from './load/model_call_generator.ts';
import { type RunOptions, type RunResult, runSeed } from './run.ts';
import { MAX_SEEDS_PER_PROCESS, runMany, type SeedReport } from './run_many.ts';

const USAGE = `usage: npm run harness -- sim [OPTIONS]

  --seed N             first seed (default 1)
  --seeds N            number of seeds (default 1)
  --ops N              client calls per run (default 2000)
  --nodes N            cluster size (default: derived from the seed)
  --jobs N             number of parallel processes (default 1)
  --twice              run each seed twice, and compare the traces
  --within SECONDS     start no new seed after this many seconds
  --kinds A,B          only these kinds of faults: KINDS
  --parts A,B          only these parts of the workload, beside plain calls: PARTS
  --slowdown KIND      what is slow or full near the end of every run: SLOWDOWNS
  --irritations A,B    what happens to the healthy cluster before that: IRRITATIONS; or all, or none
  --plan FILE.json     read the fault plan from a file instead of generating it
  --shrink             search for a smaller run that fails in the same way; its plan goes to shrunk-SEED.json
  --timeline FILE.txt  write the timeline as text
  --html FILE.html     write the timeline as an HTML page

Example: npm run harness -- sim --seed 1 --seeds 100 --jobs 2`;

/** A worker forces garbage collection after this many seeds to free the memory of their nodes. */
const SEEDS_BETWEEN_COLLECTIONS = 4;
/** Time limit for shrinking. */
const SHRINK_TIMEOUT_MS = 600_000;

interface SimArgs {
  readonly seed: number;
  readonly seeds: number;
  readonly jobs: number;
  readonly twice: boolean;
  /** No new seed starts after this many seconds. */
  readonly within: number | undefined;
  readonly ops: number;
  readonly nodes: number | undefined;
  readonly plan: string | undefined;
  readonly kinds: readonly FaultKind[] | undefined;
  readonly parts: readonly LoadPart[] | undefined;
  readonly slowdown: SlowdownKind | undefined;
  readonly irritations: readonly IrritationKind[] | undefined;
  readonly shrink: boolean;
  /** Output file paths. */
  readonly timeline: string | undefined;
  readonly html: string | undefined;
  /** True in a child process that runs a range of seeds and reports as JSON Lines. */
  readonly worker: boolean;
}

/** @throws KvError INVALID_ARGUMENT */
export function parseSimArgs(args: readonly string[]): SimArgs {
  const text = { type: 'string' } as const;
  const flag = { type: 'boolean', default: false } as const;
  let values: Record<string, string | boolean | undefined>;
  try {
    ({ values } = parseArgs({
      args: [...args],
      options: {
        seed: text,
        seeds: text,
        jobs: text,
        twice: flag,
        within: text,
        ops: text,
        nodes: text,
        plan: text,
        kinds: text,
        parts: text,
        slowdown: text,
        irritations: text,
        shrink: flag,
        timeline: text,
        html: text,
        worker: flag,
      },
    }));
  } catch (cause) {
    throw new KvError('INVALID_ARGUMENT', messageOf(cause), { cause });
  }
  const number = (name: string, fallback: number, from: number): number => {
    const given = values[name];
    if (given === undefined) return fallback;
    const value = Number(given);
    if (!Number.isSafeInteger(value) || value < from)
      throw new KvError('INVALID_ARGUMENT', `--${name} is ${given}, allowed: a whole number from ${from}`);
    return value;
  };
  const stringOption = (name: string): string | undefined => {
    const given = values[name];
    return typeof given === 'string' ? given : undefined;
  };
  const slowdown = stringOption('slowdown');
  const seeds = number('seeds', 1, 1);
  const singleSeedOption = ['shrink', 'timeline', 'html'].find(
    (name) => values[name] !== undefined && values[name] !== false,
  );
  if (singleSeedOption !== undefined && seeds > 1)
    throw new KvError(
      'INVALID_ARGUMENT',
      `--${singleSeedOption} requires a single seed, but --seeds is ${seeds}`,
    );
  return {
    seed: number('seed', 1, 0),
    seeds,
    jobs: number('jobs', 1, 1),
    twice: values['twice'] === true,
    within: values['within'] === undefined ? undefined : number('within', 1, 1),
    ops: number('ops', 2_000, 1),
    nodes: values['nodes'] === undefined ? undefined : number('nodes', 3, 1),
    plan: stringOption('plan'),
    kinds: stringOption('kinds')?.split(',').map(oneOf('kinds', FAULT_KINDS)),
    parts: stringOption('parts')?.split(',').map(oneOf('parts', LOAD_PARTS)),
    slowdown: slowdown === undefined ? undefined : oneOf('slowdown', SLOWDOWN_KINDS)(slowdown),
    irritations: irritationsOf(stringOption('irritations')),
    shrink: values['shrink'] === true,
    timeline: stringOption('timeline'),
    html: stringOption('html'),
    worker: values['worker'] === true,
  };
}

function irritationsOf(list: string | undefined): readonly IrritationKind[] | undefined {
  if (list === 'all') return IRRITATION_KINDS;
  return list === 'none' ? [] : list?.split(',').map(oneOf('irritations', IRRITATION_KINDS));
}

function oneOf<T extends string>(option: string, allowed: readonly T[]): (name: string) => T {
  return (name) => {
    const found = allowed.find((known) => known === name);
    if (found === undefined)
      throw new KvError('INVALID_ARGUMENT', `--${option} has ${name}, allowed: ${allowed.join(', ')}`);
    return found;
  };
}

/** Runs one seed with the command-line options. With `--twice`, also fails if the two traces differ. */
export async function runOne(
  simArgs: SimArgs,
  seed: number,
  faults: FaultPlan | undefined,
  record = false,
): Promise<RunResult> {
  const options: RunOptions = {
    seed,
    ops: simArgs.ops,
    nodes: simArgs.nodes,
    kinds: simArgs.kinds,
    parts: simArgs.parts,
    slowdown: simArgs.slowdown,
    irritations: simArgs.irritations,
    faults,
    record,
  };
  const result = await runSeed(options);
  if (!simArgs.twice) return result;
  // Violations are part of the trace, so the second run needs the checkers if the first one failed.
  const again = await runSeed({ ...options, judged: !result.ok });
  if (again.hash === result.hash) return result;
  const message = `the same seed gave two traces: ${result.hash} and ${again.hash}`;
  const atMs = result.stats.simulatedMs;
  return { ...result, ok: false, failure: { invariant: 'determinism', message, atMs, details: {} } };
}

/** Formats a failure with everything needed to understand and reproduce it. */
export function describeFailure(result: RunResult, simArgs: SimArgs): string {
  const { failure, stats, plan } = result;
  if (failure === undefined) return '';
  const { stack } = failure.details;
  return [
    `seed ${result.seed} FAILED: ${failure.invariant}: ${failure.message}`,
    `  commit ${gitCommit()}, ${result.nodes} nodes, ${stats.ops} operations, at ${Math.round(failure.atMs)} ms, trace ${result.hash}`,
    ...(typeof stack === 'string' ? stack.split('\n').map((line) => `  ${line}`) : []),
    `  again: ${replay(result, simArgs)}`,
    '  fault plan:',
    formatFaultPlan(plan).trimEnd(),
  ].join('\n');
}

function replay({ seed, nodes }: RunResult, simArgs: SimArgs): string {
  const plan = simArgs.plan === undefined ? '' : ` --plan ${simArgs.plan}`;
  const kinds = simArgs.kinds === undefined ? '' : ` --kinds ${simArgs.kinds.join(',')}`;
  const parts = simArgs.parts === undefined ? '' : ` --parts ${simArgs.parts.join(',')}`;
  const slowdown = simArgs.slowdown === undefined ? '' : ` --slowdown ${simArgs.slowdown}`;
  const irritations =
    simArgs.irritations === undefined ? '' : ` --irritations ${simArgs.irritations.join(',') || 'none'}`;
  return `npm run harness -- sim --seed ${seed} --ops ${simArgs.ops} --nodes ${nodes}${plan}${kinds}${parts}${slowdown}${irritations}`;
}

function gitCommit(): string {
  const folder = fileURLToPath(new URL('.', import.meta.url));
  const { status, stdout } = spawnSync('git', ['rev-parse', 'HEAD'], { cwd: folder, encoding: 'utf8' });
  return status === 0 ? stdout.trim() : 'unknown';
}

/** Shrinks the run and writes its timelines if the options request it. Returns the text to print. */
export function showRun(simArgs: SimArgs, seed: number, result: RunResult): Promise<string> {
  const { ops, shrink, timeline, html } = simArgs;
  return writeFailureFiles({
    run: { seed, ops, nodes: result.nodes, plan: result.plan },
    failure: result.failure,
    rerun: (run, record) => runOne({ ...simArgs, ops: run.ops, nodes: run.nodes }, seed, run.plan, record),
    timeline,
    html,
    shrunkPlan: shrink ? `shrunk-${seed}.json` : undefined,
    maxMs: SHRINK_TIMEOUT_MS,
    nowMs: () => performance.now(),
    onSmaller: (run, runs) =>
      console.error(`${runs} runs: ${run.ops} calls, ${run.nodes} nodes, ${run.plan.steps.length} faults`),
    write: (file, text) => writeFileSync(file, text),
  });
}

async function main(args: readonly string[]): Promise<number> {
  const simArgs = parseSimArgs(args);
  const faults = simArgs.plan === undefined ? undefined : parseFaultPlan(readFileSync(simArgs.plan, 'utf8'));
  // The parent process enforces the time limit for a worker.
  const withinSeconds = simArgs.worker ? undefined : simArgs.within;
  const untilMs = performance.now() + (withinSeconds ?? Number.POSITIVE_INFINITY) * 1_000;
  if (simArgs.worker || simArgs.seeds <= (simArgs.jobs === 1 ? MAX_SEEDS_PER_PROCESS : 1)) {
    let failed = 0;
    const totals = new Totals();
    for (
      let seed = simArgs.seed;
      seed < simArgs.seed + simArgs.seeds && performance.now() < untilMs;
      seed++
    ) {
      const result = await runOne(simArgs, seed, faults);
      const report: SeedReport = {
        seed,
        ok: result.ok,
        stats: result.stats,
        text: describeFailure(result, simArgs),
      };
      if (!result.ok) failed++;
      if (simArgs.worker) console.log(JSON.stringify(report));
      else totals.add(report);
      const shown = await showRun(simArgs, seed, result);
      if (shown !== '') console.log(shown.trimEnd());
      if ((seed - simArgs.seed + 1) % SEEDS_BETWEEN_COLLECTIONS === 0) globalThis.gc?.();
    }
    if (!simArgs.worker) totals.print(simArgs.twice, simArgs.seeds);
    return failed > 0 ? 1 : 0;
  }
  const totals = new Totals();
  await runMany({
    args,
    seed: simArgs.seed,
    seeds: simArgs.seeds,
    jobs: simArgs.jobs,
    untilMs,
    nowMs: () => performance.now(),
    report: (report) => totals.add(report),
  });
  totals.print(simArgs.twice, simArgs.seeds);
  return totals.failed > 0 ? 1 : 0;
}

class Totals {
  failed = 0;
  #runs = 0;
  #ops = 0;
  #events = 0;
  #simulatedMs = 0;
  readonly #work = {
    applications: new Map<string, number>(),
    replicas: new Map<string, number>(),
    schedules: new Map<string, number>(),
    tenants: new Map<string, number>(),
    slowdowns: new Map<string, number>(),
    irritations: new Map<string, number>(),
    ordered: new Map<string, number>(),
  };
  readonly #startMs = performance.now();

  add({ seed, ok, stats, text }: SeedReport): void {
    this.#runs++;
    this.#ops += stats.ops;
    this.#events += stats.events;
    this.#simulatedMs += stats.simulatedMs;
    for (const part of [
      'applications',
      'replicas',
      'schedules',
      'tenants',
      'slowdowns',
      'irritations',
      'ordered',
    ] as const)
      for (const [kind, count] of Object.entries(stats[part] ?? {}))
        this.#work[part].set(kind, (this.#work[part].get(kind) ?? 0) + count);
    if (!ok) {
      this.failed++;
      console.log(text === '' ? `seed ${seed} FAILED` : text);
    }
  }

  print(twice: boolean, wanted: number): void {
    if (this.#runs < wanted)
      console.log(`${wanted - this.#runs} of ${wanted} seeds were not started: the time limit was reached`);
    for (const [part, counts] of Object.entries(this.#work)) {
      const work = [...counts].map(([kind, count]) => `${count} ${kind}`);
      if (work.length > 0) console.log(`${part}: ${work.join(', ')}`);
    }
    const seconds = (performance.now() - this.#startMs) / 1_000;
    const rate = ((twice ? 2 : 1) * this.#simulatedMs) / 1_000 / seconds;
    console.log(
      `${this.#runs} seeds${twice ? ', each twice' : ''}: ${this.#runs - this.failed} passed, ${this.failed} failed; ${this.#ops} operations, ${this.#events} events, ${Math.round(this.#simulatedMs / 1_000)} simulated seconds in ${seconds.toFixed(1)} s (${rate.toFixed(0)} a second)`,
    );
  }
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  try {
    const args = process.argv.slice(2);
    if (args.includes('--help'))
      console.log(
        USAGE.replace('KINDS', FAULT_KINDS.join(', '))
          .replace('PARTS', LOAD_PARTS.join(', '))
          .replace('SLOWDOWNS', SLOWDOWN_KINDS.join(', '))
          .replace('IRRITATIONS', IRRITATION_KINDS.join(', ')),
      );
    else process.exitCode = await main(args);
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    console.error(`sim: ${error.message}`);
    process.exitCode = 2;
  }
}
