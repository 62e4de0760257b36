/**
 * The parent's side of protocol.ts: starts a process for each peer, and lets them take their steps in turns.
 */
import type { ChildProcess } from 'node:child_process';
import { forkChild, stopChild } from '../../harness/processes.ts';
import type { BenchOptions, BenchResult } from '../../harness/result.ts';
import { type ChildResponse, REPORT_STEP, responseSchema } from './protocol.ts';

/** A step that takes longer is considered hung. */
export const STEP_TIMEOUT_MS = 600_000;

/** A peer's process. `program` calls `serveSection`, and gets `task` as JSON on its command line. */
export interface Entrant {
  readonly peer: string;
  readonly program: string;
  readonly task: object;
  readonly timeoutMs?: number;
}

interface Child {
  readonly peer: string;
  readonly timeoutMs: number;
  readonly process: ChildProcess;
  plan: readonly string[];
  failure: Error | undefined;
}

/** Resolves to a child's next response. Rejects if the child exits, reports a failure or times out. */
function nextResponse({ process: child, timeoutMs }: Child): Promise<ChildResponse> {
  return new Promise((resolve, reject) => {
    const settle = (run: () => void): void => {
      clearTimeout(timer);
      child.off('message', onMessage);
      child.off('exit', onExit);
      child.off('error', onError);
      run();
    };
    const onMessage = (message: unknown): void =>
      settle(() => {
        const response = responseSchema.parse(message);
        if ('failed' in response) reject(new Error(response.failed));
        else resolve(response);
      });
    const onExit = (code: number | null, signal: string | null): void =>
      settle(() => reject(new Error(`its process ended with ${signal ?? code}`)));
    const onError = (error: Error): void => settle(() => reject(error));
    const timer = setTimeout(
      () => settle(() => reject(new Error(`no answer in ${timeoutMs} ms`))),
      timeoutMs,
    );
    child.on('message', onMessage);
    child.on('exit', onExit);
    child.on('error', onError);
  });
}

async function start({ peer, program, task, timeoutMs = STEP_TIMEOUT_MS }: Entrant): Promise<Child> {
  const process = forkChild(program, [JSON.stringify(task)]);
  const child: Child = { peer, process, timeoutMs, plan: [], failure: undefined };
  await runUnlessFailed(child, async () => {
    const response = await nextResponse(child);
    if ('plan' in response) child.plan = response.plan;
  });
  return child;
}

/** Runs `work` unless the child has already failed. Records any error as the child's failure. */
async function runUnlessFailed(child: Child, work: () => Promise<void>): Promise<void> {
  if (child.failure !== undefined) return;
  try {
    await work();
  } catch (error) {
    child.failure = error instanceof Error ? error : new Error(String(error));
  }
}

function requestStep(child: Child, step: string): Promise<ChildResponse> {
  const response = nextResponse(child);
  child.process.send({ step });
  return response;
}

/** Fetches a child's results. A failed child that still responds returns its partial results. */
async function fetchResults(child: Child): Promise<readonly BenchResult[]> {
  if (!child.process.connected) return [];
  try {
    const response = await requestStep(child, REPORT_STEP);
    return 'results' in response ? response.results : [];
  } catch (error) {
    child.failure ??= error instanceof Error ? error : new Error(String(error));
    return [];
  }
}

/** Runs a section with its peers alternating. Returns the results, ordered by case, and the failures. */
export async function runInTurns(
  section: string,
  entrants: readonly Entrant[],
  options: BenchOptions,
): Promise<{ rows: BenchResult[]; failures: string[] }> {
  const children: Child[] = [];
  const rows: BenchResult[] = [];
  try {
    for (const entrant of entrants) children.push(await start(entrant));
    for (const { peer, plan, failure } of children)
      if (failure === undefined && plan.length === 0)
        options.log(`${section}: ${peer} is left out: it does not do this`);
    const steps = Math.max(...children.map(({ plan }) => plan.length));
    for (let i = 0; i < steps; i++) {
      for (const child of children) {
        const step = child.plan[i];
        if (step === undefined || child.failure !== undefined) continue;
        const startedMs = performance.now();
        await runUnlessFailed(child, async () => void (await requestStep(child, step)));
        const elapsedSeconds = ((performance.now() - startedMs) / 1_000).toFixed(1);
        if (options.progress) console.error(`${section} ${child.peer} ${step}: ${elapsedSeconds} s`);
      }
    }
    for (const child of children) rows.push(...(await fetchResults(child)));
  } finally {
    for (const child of children) await stopChild(child.process);
  }
  const cases = [...new Set(rows.map((row) => row.case))];
  return {
    rows: cases.flatMap((name) => rows.filter((row) => row.case === name)),
    failures: children.flatMap(({ peer, failure }) =>
      failure === undefined ? [] : [`${section}, ${peer}: ${failure.stack ?? failure.message}`],
    ),
  };
}
