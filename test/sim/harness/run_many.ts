/**
 * Runs many seeds in parallel worker processes, a batch at a time. A worker that crashes or hangs does not
 * affect the others.
 *
 * Invariants:
 * - Every seed that runs within the time limit is reported exactly once.
 * - A worker that reports nothing for `WORKER_TIMEOUT_MS` is killed, and its current seed is reported as
 *   failed.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import type { RunStats } from './run.ts';

export interface SeedReport {
  readonly seed: number;
  readonly ok: boolean;
  readonly stats: Pick<
    RunStats,
    | 'ops'
    | 'events'
    | 'simulatedMs'
    | 'applications'
    | 'replicas'
    | 'schedules'
    | 'tenants'
    | 'slowdowns'
    | 'irritations'
    | 'ordered'
  >;
  /** The failure report, or empty if the seed passed. */
  readonly text: string;
}

interface RunManyOptions {
  /** Command-line arguments for the workers, in addition to their seed range. */
  readonly args: readonly string[];
  readonly seed: number;
  readonly seeds: number;
  readonly jobs: number;
  /** Deadline on the `nowMs` clock, after which no seed starts. */
  readonly untilMs: number;
  readonly nowMs: () => number;
  report(report: SeedReport): void;
}

const MAIN = fileURLToPath(new URL('./main.js', import.meta.url));
/**
 * The most seeds that one process runs. A simulated crash closes nothing, and Node never collects a signal of
 * `AbortSignal.any` that has a listener. So an open watch or lease keeps its whole run in memory, about 35 MB
 * per seed, and every collection gets slower. A new process costs a few seconds of JIT warm-up.
 */
export const MAX_SEEDS_PER_PROCESS = 16;
const WORKER_TIMEOUT_MS = 180_000;
/**
 * Runs allocate many short-lived objects. A larger nursery lets them die before they are copied. A larger old
 * space needs one major GC every few runs instead of several per run. main.ts calls `gc` periodically to free
 * WebAssembly memories, which V8 does not count.
 */
const NODE_FLAGS = ['--max-semi-space-size=32', '--initial-old-space-size=256', '--expose-gc'];
const EMPTY_STATS = { ops: 0, events: 0, simulatedMs: 0 };

export async function runMany(options: RunManyOptions): Promise<void> {
  const end = options.seed + options.seeds;
  // Use batches of about equal size, so that the workers finish at about the same time.
  const rounds = Math.ceil(options.seeds / (options.jobs * MAX_SEEDS_PER_PROCESS));
  const batchSize = Math.ceil(options.seeds / (options.jobs * rounds));
  let next = options.seed;
  const work = async (): Promise<void> => {
    while (next < end && options.nowMs() < options.untilMs) {
      const from = next;
      next = Math.min(end, from + batchSize);
      await runRange(options, from, next);
    }
  };
  await Promise.all(Array.from({ length: options.jobs }, work));
}

/** Runs the seeds in [from, to). If a seed kills its worker, continues with the next seed. */
async function runRange(options: RunManyOptions, from: number, to: number): Promise<void> {
  let at = from;
  while (at < to) {
    const { reported, problem } = await runProcess(options, at, to);
    at += reported;
    if (at >= to || problem === undefined) return;
    options.report({ seed: at, ok: false, stats: EMPTY_STATS, text: `seed ${at} FAILED: ${problem}` });
    at++;
  }
}

async function runProcess(
  options: RunManyOptions,
  from: number,
  to: number,
): Promise<{ reported: number; problem: string | undefined }> {
  const workerArgs = ['--seed', String(from), '--seeds', String(to - from), '--worker'];
  const child = spawn(process.execPath, [...NODE_FLAGS, MAIN, ...options.args, ...workerArgs], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  let reported = 0;
  let hangs = false;
  let timeIsUp = false;
  const startWatchdog = (): NodeJS.Timeout =>
    setTimeout(() => {
      hangs = true;
      child.kill('SIGKILL');
    }, WORKER_TIMEOUT_MS);
  let timer = startWatchdog();
  const lines = createInterface({ input: child.stdout });
  lines.on('line', (line) => {
    clearTimeout(timer);
    timer = startWatchdog();
    reported++;
    options.report(JSON.parse(line) as SeedReport);
    if (options.nowMs() < options.untilMs) return;
    timeIsUp = true;
    lines.close();
    child.kill('SIGKILL');
  });
  const exitReason = await waitForExit(child);
  clearTimeout(timer);
  if (timeIsUp) return { reported, problem: undefined };
  return {
    reported,
    problem: hangs ? `its process was unresponsive for ${WORKER_TIMEOUT_MS / 1_000} s` : exitReason,
  };
}

function waitForExit(child: ChildProcess): Promise<string> {
  return new Promise((resolve, reject) => {
    child.once('error', reject);
    // 'close' fires only after all output has been read.
    child.once('close', (code, signal) => resolve(`its process ended with ${signal ?? `status ${code}`}`));
  });
}
