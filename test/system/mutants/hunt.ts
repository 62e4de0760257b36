/**
 * Child process of main.ts. For each planted bug it receives, it runs the simulator or the careless operator
 * on the mutated build until a run fails as expected. Each run that fails must pass without the bug.
 *
 * It is a separate process because a bug may also hang, crash or exhaust memory.
 */
import { dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import type { runSeed } from '../../sim/harness/run.ts';
import { SHORT_BEAT_MS } from '../months/levels.ts';
import { runMonths } from '../months/run.ts';
import type { OperatorRun, runOperator } from '../operator/run.ts';
import { ModuleGraph, removeMutant } from './plant.ts';
import { PLANTED_BUGS, type PlantedBug } from './planted.ts';

export interface MutantTask {
  /** Name of the planted bug. */
  readonly name: string;
  readonly seed: number;
  /** Maximum number of seeds to try, starting at `seed`. */
  readonly seeds: number;
  readonly ops: number;
  /** Keeps the mutated copy of the build afterwards. */
  readonly keep: boolean;
}

export interface Detection {
  readonly seed: number;
  readonly invariant: string;
  readonly message: string;
  /** The failure of the same run without the bug, or undefined if that run passed. */
  readonly without: string | undefined;
}

/** `found` is the last run that failed, if any. */
export interface MutantResult {
  readonly found: Detection | undefined;
}

const modules = await ModuleGraph.read(join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..'));

async function failureOf(
  build: string,
  bug: PlantedBug,
  seed: number,
  ops: number,
): Promise<OperatorRun['failure']> {
  const load = <T>(file: string): Promise<T> => import(pathToFileURL(join(build, file)).href);
  if (bug.months !== undefined)
    return (await runMonths({ ...bug.months, beatMs: SHORT_BEAT_MS }, build)).failure;
  if (bug.operatorStep !== undefined) {
    const operator = await load<{ runOperator: typeof runOperator }>('test/system/operator/run.js');
    return (await operator.runOperator(seed, { favourite: bug.operatorStep })).failure;
  }
  const simulator = await load<{ runSeed: typeof runSeed }>('test/sim/harness/run.js');
  return (await simulator.runSeed({ slowdown: 'none', ...bug.settings, seed, ops })).failure;
}

/** The outcomes of runs without a bug. A run is deterministic, and several bugs share one. */
const controlRuns = new Map<string, OperatorRun['failure']>();

async function failureWithout(bug: PlantedBug, seed: number, ops: number): Promise<OperatorRun['failure']> {
  const run = JSON.stringify([bug.months, bug.operatorStep, bug.settings, seed, ops]);
  if (!controlRuns.has(run)) controlRuns.set(run, await failureOf(modules.build, bug, seed, ops));
  return controlRuns.get(run);
}

async function searchSeeds({
  name,
  seed: first,
  seeds,
  ops,
  keep,
}: MutantTask): Promise<Detection | undefined> {
  const bug = PLANTED_BUGS.find((one) => one.name === name);
  if (bug === undefined) throw new Error(`there is no planted bug ${name}`);
  const copy = await modules.plant(bug);
  let found: Detection | undefined;
  try {
    for (let seed = first; seed < first + (bug.months === undefined ? seeds : 1); seed++) {
      const failure = await failureOf(copy, bug, seed, ops);
      if (failure === undefined) continue;
      const { invariant, message } = failure;
      const without = await failureWithout(bug, seed, ops);
      found = {
        seed,
        invariant,
        message,
        without: without === undefined ? undefined : `${without.invariant}: ${without.message}`,
      };
      if (without !== undefined || bug.by.includes(invariant)) break;
    }
    return found;
  } finally {
    if (!keep) await removeMutant(copy);
  }
}

process.on('message', (task: MutantTask) => {
  void searchSeeds(task).then((found) => process.send?.({ found } satisfies MutantResult));
});
