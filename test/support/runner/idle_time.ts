/**
 * Measures this machine's idle CPU time between two samples. Time spent at a low priority counts as idle,
 * because a test would get it.
 */
import { cpus } from 'node:os';

export interface ProcessorTimes {
  readonly idleMs: number;
  readonly allMs: number;
}

export function processorTimes(): ProcessorTimes {
  const times = cpus().map((one) => one.times);
  const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
  return {
    idleMs: sum(times.map(({ idle, nice }) => idle + nice)),
    allMs: sum(times.flatMap((one) => Object.values(one))),
  };
}

/** Returns the fraction of time, from 0 to 1, that the CPUs were idle between two samples. */
export function idleShare(before: ProcessorTimes, after: ProcessorTimes): number {
  const allMs = after.allMs - before.allMs;
  return allMs <= 0 ? 0 : (after.idleMs - before.idleMs) / allMs;
}
