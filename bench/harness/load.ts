/**
 * A closed-loop load generator: each caller sends its next request as soon as the previous one completes.
 * Results are medians over several rounds.
 *
 * Latency is measured per request. Each timed round starts with an uncounted warm-up of a tenth of its
 * duration.
 */
import { LatencyHistogram, median } from './latency.ts';
import type { BenchResult } from './result.ts';

export interface Round {
  readonly opsPerSecond: number;
  readonly latency: LatencyHistogram;
}

/** Performs one operation. `n` is a sequence number shared by all callers of a round. */
export type Operation = (n: number) => Promise<unknown>;

/**
 * Runs `callers` loops over `operation` for about `seconds`. An operation that fails ends the round with its
 * error.
 */
export async function loadRound(callers: number, seconds: number, operation: Operation): Promise<Round> {
  const latency = new LatencyHistogram();
  const started = performance.now();
  const countFrom = started + seconds * 100;
  const end = started + seconds * 1_100;
  let n = 0;
  const caller = async (): Promise<void> => {
    let before = performance.now();
    while (before < end) {
      await operation(n++);
      const now = performance.now();
      if (before >= countFrom) latency.recordMs(now - before);
      before = now;
    }
  };
  await Promise.all(Array.from({ length: callers }, caller));
  const elapsedSeconds = (performance.now() - countFrom) / 1_000;
  return { opsPerSecond: latency.count / elapsedSeconds, latency };
}

/** Runs `callers` concurrent loops until `count` operations complete. There is no warm-up. */
export async function loadCount(callers: number, count: number, operation: Operation): Promise<Round> {
  const latency = new LatencyHistogram();
  const started = performance.now();
  let n = 0;
  const caller = async (): Promise<void> => {
    let before = performance.now();
    while (n < count) {
      await operation(n++);
      const now = performance.now();
      latency.recordMs(now - before);
      before = now;
    }
  };
  await Promise.all(Array.from({ length: callers }, caller));
  return { opsPerSecond: count / ((performance.now() - started) / 1_000), latency };
}

/** Summarizes rounds: median throughput, and latency percentiles over all samples. */
export function summarize(
  peer: string,
  name: string,
  rounds: readonly Round[],
  extra: { readonly rssMb?: number | undefined; readonly note?: string | undefined } = {},
): BenchResult {
  const latency = new LatencyHistogram();
  for (const round of rounds) latency.add(round.latency);
  return {
    peer,
    case: name,
    opsPerSecond: median(rounds.map((round) => round.opsPerSecond)),
    p50Us: latency.percentileUs(0.5),
    p95Us: latency.percentileUs(0.95),
    p99Us: latency.percentileUs(0.99),
    ...extra,
  };
}

export const VALUE_BYTES = 1024;

/** Generates a small pool of incompressible values in advance, to keep generation out of the measurement. */
export function makeValues(random: (count: number) => Uint8Array, sizeBytes = VALUE_BYTES): Uint8Array[] {
  return Array.from({ length: 64 }, () => random(sizeBytes));
}

/** Returns 16-byte keys in a deterministic shuffled order. */
export function makeKeys(count: number): Buffer[] {
  const keys = Array.from({ length: count }, (_, i) =>
    Buffer.from(`key-${String(i).padStart(12, '0')}`, 'latin1'),
  );
  let state = 42;
  for (let i = keys.length - 1; i > 0; i--) {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    const j = state % (i + 1);
    [keys[i], keys[j]] = [keys[j]!, keys[i]!];
  }
  return keys;
}
