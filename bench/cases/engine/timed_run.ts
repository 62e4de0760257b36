/**
 * Times a sequence of operations from a single caller. Each operation starts when the previous one completes.
 *
 * Synchronous operations run in a loop without `await`, so a synchronous peer pays no promise overhead. Clock
 * reads (tens of nanoseconds) count toward the operation for every peer.
 */
import { LatencyHistogram, median } from '../../harness/latency.ts';
import { type Round, summarize } from '../../harness/load.ts';
import type { BenchResult } from '../../harness/result.ts';

/** A timed run stops at the operation count or the duration, whichever comes first. */
export interface RunLimit {
  readonly operations: number;
  readonly seconds: number;
}

export type ReadValue = Uint8Array | undefined;

/**
 * The operation to time: synchronous, asynchronous, or an asynchronous read whose result `check` verifies.
 */
export type Operation =
  | { readonly kind: 'now'; readonly run: (n: number) => unknown }
  | { readonly kind: 'promise'; readonly run: (n: number) => Promise<unknown> }
  | {
      readonly kind: 'read';
      readonly run: (n: number) => Promise<ReadValue>;
      readonly check: (n: number, answer: ReadValue) => void;
    };

export interface TimedRun extends Round {
  readonly operations: number;
  readonly startedMs: number;
  readonly endedMs: number;
  /** Percentage of the time spent in garbage collection. Set by `Cases`. */
  readonly gcPercent?: number;
}

export function toTimedRun(
  operations: number,
  startedMs: number,
  endedMs: number,
  latency = new LatencyHistogram(),
): TimedRun {
  return {
    operations,
    startedMs,
    endedMs,
    latency,
    opsPerSecond: (operations * 1_000) / (endedMs - startedMs),
  };
}

/** Runs operations `first`, `first` + 1, ... until the limit. */
export async function timeOperations(
  operation: Operation,
  first: number,
  limit: RunLimit,
): Promise<TimedRun> {
  const latency = new LatencyHistogram();
  const startedMs = performance.now();
  const endMs = startedMs + limit.seconds * 1_000;
  const end = first + limit.operations;
  let n = first;
  let before = startedMs;
  // One loop per kind avoids a branch on every operation.
  if (operation.kind === 'now') {
    const { run } = operation;
    while (n < end && before < endMs) {
      run(n++);
      const now = performance.now();
      latency.recordMs(now - before);
      before = now;
    }
  } else if (operation.kind === 'promise') {
    const { run } = operation;
    while (n < end && before < endMs) {
      await run(n++);
      const now = performance.now();
      latency.recordMs(now - before);
      before = now;
    }
  } else {
    const { run, check } = operation;
    while (n < end && before < endMs) {
      check(n, await run(n));
      n++;
      const now = performance.now();
      latency.recordMs(now - before);
      before = now;
    }
  }
  return toTimedRun(n - first, startedMs, before, latency);
}

/** Scales the rate of a run in which each timed operation was a batch of `perOperation` operations. */
export function scaleRate(timedRun: TimedRun, perOperation: number): TimedRun {
  return { ...timedRun, opsPerSecond: timedRun.opsPerSecond * perOperation };
}

export interface ResultDetails {
  readonly note: string;
  /** Bytes transferred per operation. Set only if a MB/s figure is meaningful. */
  readonly bytesPerOperation?: number | undefined;
  readonly rssMb?: number | undefined;
}

/** Summarizes a case: medians across its runs, and latency percentiles over all their samples. */
export function toResult(
  peer: string,
  name: string,
  timedRuns: readonly TimedRun[],
  details: ResultDetails,
): BenchResult {
  const row = summarize(peer, name, timedRuns, { rssMb: details.rssMb, note: details.note });
  const gc = timedRuns.flatMap(({ gcPercent }) => (gcPercent === undefined ? [] : [gcPercent]));
  const timed = timedRuns.some(({ latency }) => latency.count > 0);
  return {
    ...row,
    ...(timed ? {} : { p50Us: undefined, p95Us: undefined, p99Us: undefined }),
    ...(gc.length > 0 ? { gcPercent: median(gc) } : {}),
    ...(details.bytesPerOperation === undefined
      ? {}
      : { mbPerSecond: ((row.opsPerSecond ?? Number.NaN) * details.bytesPerOperation) / 1e6 }),
  };
}
