/**
 * Child process of main.ts. For each planted bug it receives, it runs the simulator on the mutated build
 * until a run fails, then reports the result. The same run must pass without the bug.
 *
 * It is a separate process because a bug may also hang, crash or exhaust memory.
 */
import { dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { runSeed } from '../../src/sim/run.ts';
import { ModuleGraph, removeMutant } from './plant.ts';
import { PLANTED_BUGS } from './planted.ts';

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

/** `found` is undefined if no run failed. */
export interface MutantResult {
  readonly found: Detection | undefined;
}

const modules = await ModuleGraph.read(join(dirname(fileURLToPath(import.meta.url)), '..', '..'));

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
  try {
    const changed: { runSeed: typeof runSeed } = await import(
      pathToFileURL(join(copy, 'src', 'sim', 'run.js')).href
    );
    for (let seed = first; seed < first + seeds; seed++) {
      const run = { ...bug.settings, seed, ops };
      const { failure } = await changed.runSeed(run);
      if (failure === undefined) continue;
      const { invariant, message } = failure;
      const without = (await runSeed(run)).failure;
      return {
        seed,
        invariant,
        message,
        without: without === undefined ? undefined : `${without.invariant}: ${without.message}`,
      };
    }
    return undefined;
  } finally {
    if (!keep) await removeMutant(copy);
  }
}

process.on('message', (task: MutantTask) => {
  void searchSeeds(task).then((found) => process.send?.({ found } satisfies MutantResult));
});
