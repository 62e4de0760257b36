/**
 * The rounds of one system. In each row it warms up, and then runs a round whenever it has its turn.
 *
 * A round of jobs or of a consumer lasts from the first call until the last handler has run.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { LatencyHistogram, median } from '../../../harness/latency.ts';
import { loadCount } from '../../../harness/load.ts';
import { cpuTimeMs } from '../../../harness/processes.ts';
import type { BenchResult } from '../../../harness/result.ts';
import { warmUp } from '../../../harness/warm_up.ts';
import { repeated, type Section } from '../../engine/section.ts';
import { type TimedRun, toResult, toTimedRun } from '../../engine/timed_run.ts';
import { Progress } from './progress.ts';
import { CALLERS, type Load, type Row, rowsOf } from './rows.ts';
import type { Task } from './task.ts';

/** The calls of a row's first round. Each later round takes its number from the rate of the one before. */
const FIRST_CALLS = 100;
/** Lets the last job's result be written, and its worker wait again. */
const IDLE_MS = 5;

function roundsOf(row: Row, { call }: Load, progress: Progress): (seconds: number) => Promise<TimedRun> {
  const send = (calls: number, first = 0) => loadCount(row.callers ?? CALLERS, calls, (n) => call(first + n));
  if (row.isPickup)
    return async (seconds) => {
      const latency = new LatencyHistogram();
      const times: number[] = [];
      const beginMs = performance.now();
      while (performance.now() < beginMs + seconds * 1_000) {
        await sleep(IDLE_MS);
        const startMs = performance.now();
        await progress.run(1, call);
        times.push(progress.lastRunMs - startMs);
        latency.recordMs(times.at(-1)!);
      }
      return {
        ...toTimedRun(times.length, beginMs, performance.now(), latency),
        opsPerSecond: 1_000 / median(times),
      };
    };
  let last: TimedRun | undefined;
  return async (seconds) => {
    const calls = last === undefined ? FIRST_CALLS : Math.ceil(last.opsPerSecond * seconds);
    const startMs = performance.now();
    let latency = new LatencyHistogram();
    if (row.work === 'jobs' || row.work === 'consume') await progress.run(calls, (n) => send(calls, n));
    else ({ latency } = await send(calls));
    last = toTimedRun(calls, startMs, performance.now(), latency);
    return last;
  };
}

export async function openRounds(task: Task): Promise<Section> {
  const { titles, seconds } = task;
  const cleanUps = new AsyncDisposableStack();
  const progress = new Progress();
  const system =
    'redisPort' in task.system
      ? (await import('./redis.ts')).openRedis(task.system.redisPort, progress, cleanUps)
      : await (await import('./kvorum.ts')).openKvorum(task.system, progress, cleanUps);
  const usedMs = (): number =>
    [process.pid, ...task.serverPids].reduce((sum, pid) => sum + cpuTimeMs(pid), 0);
  const results: BenchResult[] = [];

  /** Yields after each step of the plan. */
  async function* steps(): AsyncGenerator<void> {
    for (const title of titles) {
      const row = rowsOf(task.place).get(title)!;
      const load = await system[row.work](row);
      const round = roundsOf(row, load, progress);
      // The first row also warms up the code that all rows share.
      await warmUp(title === titles[0] ? 'server' : 'embedded', () => round(seconds / 2));
      yield;
      const rounds: TimedRun[] = [];
      const costsMs: number[] = [];
      while (rounds.length < task.rounds) {
        const beforeMs = usedMs();
        const done = await round(seconds);
        costsMs.push((usedMs() - beforeMs) / done.operations);
        rounds.push(done);
        yield;
      }
      await load[Symbol.asyncDispose]?.();
      progress.check();
      const peer = 'redisPort' in task.system && row.work === 'jobs' ? 'bullmq' : task.peer;
      const note = row.isPickup ? 'fsync; the rate is that of the median job' : 'fsync';
      results.push({ ...toResult(peer, title, rounds, { note }), cpuMs: median(costsMs) || undefined });
      yield;
    }
  }
  const running = steps();
  return {
    plan: titles.flatMap((title) => [
      `${title}: warm-up`,
      ...repeated(task.rounds, [title]),
      `${title}: end`,
    ]),
    step: async () => void (await running.next()),
    results: () => results,
    close: () => cleanUps.disposeAsync(),
  };
}
