/**
 * How a program under callgrind has its cases counted.
 *
 * It warms up all cases, prints `warm`, and waits for `COUNTING_FILE`. The cases then take turns at windows
 * of equal work. A call of `os.getPriority` before and after each window makes callgrind dump its counts. The
 * program prints a line of JSON for each window.
 */
import { existsSync } from 'node:fs';
import { getPriority } from 'node:os';
import { join } from 'node:path';
import { GCProfiler, getHeapStatistics } from 'node:v8';
import { COUNTING_FILE, type Window } from './protocol.ts';
import { advance, clockReads, setPace } from './stepped_time.ts';

const WARM_UP_PASSES = 30;
const WINDOWS = 9;
/** How often the steps of a case run in all. */
export const PASSES = WARM_UP_PASSES + WINDOWS;

export type Step = (n: number) => Promise<unknown>;

export interface Case {
  readonly name: string;
  readonly step: Step;
  /** The steps of a window, and the operations that they count as. */
  readonly steps: number;
  readonly operations?: number;
  /** The time that passes after a step. None passes during it. */
  readonly stepMs: number;
  /** Does the work that the steps have deferred. */
  readonly finish?: () => Promise<unknown>;
}

let calls = 0;

async function run({ step, steps, stepMs, finish }: Case): Promise<void> {
  for (let at = 0; at < steps; at++) {
    await step(calls++);
    advance(stepMs);
  }
  await finish?.();
}

/** @param share Of the usual passes, for cases in which one step is a long loop. */
export async function count(directory: string, cases: readonly Case[], share = 1): Promise<void> {
  setPace('working');
  for (let pass = 0; pass < WARM_UP_PASSES * share; pass++) for (const one of cases) await run(one);
  console.log('warm');
  // Valgrind hears the command to begin counting only while the program runs.
  while (!existsSync(join(directory, COUNTING_FILE)));
  for (let pass = 0; pass < WINDOWS * share; pass++) for (const one of cases) await countWindow(one);
}

async function countWindow(one: Case): Promise<void> {
  const profiler = new GCProfiler();
  profiler.start();
  let heapBytes = -getHeapStatistics().used_heap_size;
  const readsBefore = clockReads;
  getPriority();
  await run(one);
  getPriority();
  const clocks = clockReads - readsBefore;
  heapBytes += getHeapStatistics().used_heap_size;
  for (const { beforeGC, afterGC } of profiler.stop().statistics)
    heapBytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize;
  const window: Window = { name: one.name, operations: one.operations ?? one.steps, heapBytes, clocks };
  console.log(JSON.stringify(window));
}
