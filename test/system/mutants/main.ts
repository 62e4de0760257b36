/**
 * `npm run harness -- mutants` plants each known bug in a copy of the build and checks that the simulator
 * detects it. A simulator that misses planted bugs proves nothing.
 *
 * One of the seeds must fail with a violation expected for that bug, and must pass without the bug. The last
 * line is `N passed, N failed`. The exit code is 1 if a bug was missed.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import type { MutantResult, MutantTask } from './hunt.ts';
import { removeMutant } from './plant.ts';
import { OPS, PLANTED_BUGS, type PlantedBug, SEEDS } from './planted.ts';

const here = dirname(fileURLToPath(import.meta.url));
const USAGE = `usage: npm run harness -- mutants [OPTIONS]

  --only WORD    bugs whose name contains it
  --seed N       the first seed (1)
  --seeds N      how many seeds at most (${SEEDS})
  --ops N        calls of the clients in each run
  --jobs N       processes (2)
  --keep         keep the copies of the build with the bugs in them

Example: npm run harness -- mutants --only lease`;

/** Time limit per bug. It only ends a run that hangs. */
const BUG_TIMEOUT_MS = 20 * 60_000;
/** Tunes the heap for many short-lived objects, as in run_many.ts. */
const NODE_FLAGS = ['--max-semi-space-size=32', '--initial-old-space-size=256'];

/** Tests bugs sequentially in a child process, and replaces the process if a bug kills it. */
class MutantRunner {
  #child: ChildProcess | undefined;

  /** @throws Error if the child process exits or times out */
  run(task: MutantTask): Promise<MutantResult> {
    const child = this.#child ?? fork(join(here, 'hunt.js'), { execArgv: NODE_FLAGS });
    this.#child = child;
    return new Promise((resolve, reject) => {
      const late = setTimeout(() => child.kill('SIGKILL'), BUG_TIMEOUT_MS);
      const settle = (): void => {
        clearTimeout(late);
        child.removeAllListeners();
      };
      child.once('message', (answer) => {
        settle();
        resolve(answer as MutantResult);
      });
      const ended = (why: unknown): void => {
        settle();
        this.#child = undefined;
        reject(new Error(`the process ended with ${String(why)}`));
      };
      child.once('error', ended);
      child.once('exit', (code, signal) => ended(signal ?? `status ${code}`));
      child.send(task);
    });
  }

  close(): void {
    this.#child?.kill();
  }
}

function options() {
  const { values } = parseArgs({
    options: {
      only: { type: 'string', default: '' },
      seeds: { type: 'string' },
      seed: { type: 'string' },
      ops: { type: 'string' },
      jobs: { type: 'string', default: `${Math.min(2, availableParallelism())}` },
      keep: { type: 'boolean', default: false },
    },
  });
  const number = (name: 'seeds' | 'seed' | 'ops' | 'jobs'): number | undefined => {
    const text = values[name];
    if (text === undefined) return undefined;
    const value = Number(text);
    if (!Number.isInteger(value) || value < 1)
      throw new Error(`--${name} is ${text}, allowed: a whole number from 1`);
    return value;
  };
  return {
    only: values.only,
    keep: values.keep,
    seeds: number('seeds'),
    seed: number('seed'),
    ops: number('ops'),
    jobs: number('jobs') ?? 1,
  };
}

/**
 * Runs the search for one bug and describes the outcome. `ok` is true if the bug was detected as expected.
 */
async function checkMutant(
  hunter: MutantRunner,
  bug: PlantedBug,
  task: MutantTask,
): Promise<{ ok: boolean; text: string }> {
  let answer: MutantResult;
  try {
    answer = await hunter.run(task);
  } catch (error) {
    return { ok: false, text: error instanceof Error ? error.message : String(error) };
  }
  const { found } = answer;
  if (found === undefined)
    return { ok: false, text: `not found within ${task.seeds} seeds from seed ${task.seed}` };
  const { seed, invariant, message, without } = found;
  if (without !== undefined)
    return { ok: false, text: `seed ${seed} fails without the bug too, by ${without}` };
  const how = `seed ${seed}, by ${invariant}: ${message.split('\n')[0]}`;
  if (!bug.by.includes(invariant))
    return { ok: false, text: `no seed violates ${bug.by.join(' or ')}; last failure: ${how}` };
  return { ok: true, text: how };
}

async function main(): Promise<number> {
  const { only, keep, seeds, seed, ops, jobs } = options();
  const bugs = PLANTED_BUGS.filter(({ name }) => name.includes(only));
  if (bugs.length === 0) throw new Error(`no planted bug has "${only}" in its name`);
  const beganMs = performance.now();
  let passed = 0;
  const waiting = bugs.values();
  const work = async (): Promise<void> => {
    const hunter = new MutantRunner();
    for (const bug of waiting) {
      const bugMs = performance.now();
      const { ok, text } = await checkMutant(hunter, bug, {
        name: bug.name,
        seed: seed ?? 1,
        seeds: seeds ?? SEEDS,
        ops: ops ?? bug.ops ?? OPS,
        keep,
      });
      if (ok) passed++;
      const seconds = ((performance.now() - bugMs) / 1_000).toFixed(1);
      console.log(`${ok ? 'ok  ' : 'FAIL'} ${bug.name.padEnd(34)} ${seconds.padStart(5)} s  ${text}`);
    }
    hunter.close();
  };
  await Promise.all(Array.from({ length: Math.min(jobs, bugs.length) }, work));
  // A killed process leaves its copy. Other copies may belong to a test that is running.
  if (!keep) for (const { name } of bugs) await removeMutant(join(here, '..', '..', '..', 'mutants', name));
  console.log(`${((performance.now() - beganMs) / 1_000).toFixed(0)} s`);
  console.log(`${passed} passed, ${bugs.length - passed} failed`);
  return passed === bugs.length ? 0 : 1;
}

if (process.argv.includes('--help')) console.log(USAGE);
else
  try {
    process.exitCode = await main();
  } catch (error) {
    console.error(
      `mutants: ${error instanceof Error ? error.message : String(error)}\n--help shows the options`,
    );
    process.exitCode = 2;
  }
