/**
 * Holds a load of puts, samples it about every second, and reports its last half. The first half is the
 * warm-up, in which code is compiled and merges reach their pace.
 *
 * Bytes written are the block device's own count, so they include every other program's. A process's count
 * (`write_bytes`) is no alternative: it counts a whole folio for each change to it.
 */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { LatencyHistogram } from '../../harness/latency.ts';
import { cpuTimeMs, directoryBytes, residentMb } from '../../harness/processes.ts';
import type { BenchResult, Sample } from '../../harness/result.ts';

const SECTOR_BYTES = 512;
const SECTORS_WRITTEN_FIELD = 6;
const MB = 1e6;

/** Callers that each wait for their answer, or calls that leave on time whatever the answers do. */
export type Pace = { readonly callers: number } | { readonly perSecond: number };

export interface HeldLoad {
  readonly pace: Pace;
  readonly seconds: number;
  readonly valueBytes: number;
  /** The system's data, and its processes. */
  readonly directory: string;
  readonly pids: readonly number[];
  put(): Promise<unknown>;
  /** Returns the size of the live data and the retained history. If given, disk use is reported beside it. */
  readonly keptBytes?: (() => Promise<number>) | undefined;
}

/** Totals since some time before the load. Those that this system does not offer are NaN. */
export interface Reading {
  readonly atMs: number;
  readonly calls: number;
  readonly writtenBytes: number;
  readonly cpuMs: number;
}

function deviceWrittenBytes(directory: string): number {
  const { dev } = statSync(directory);
  const [major, minor] = [(dev >>> 8) & 0xfff, (dev & 0xff) | ((dev >>> 12) & 0xfff00)];
  const path = `/sys/dev/block/${major}:${minor}/stat`;
  if (!existsSync(path)) return Number.NaN;
  return SECTOR_BYTES * Number(readFileSync(path, 'latin1').trim().split(/\s+/)[SECTORS_WRITTEN_FIELD]);
}

const finite = (value: number): number | undefined => (Number.isFinite(value) ? value : undefined);

export function ratesBetween(from: Reading, to: Reading, valueBytes: number) {
  const calls = to.calls - from.calls;
  return {
    opsPerSecond: (calls * 1_000) / (to.atMs - from.atMs),
    bytesPerByte: finite((to.writtenBytes - from.writtenBytes) / (calls * valueBytes)),
    cpuMs: finite((to.cpuMs - from.cpuMs) / calls),
  };
}

/** Returns the planned times of the calls from number `sent` on that are due at `nowMs`. */
export function dueTimesMs(startMs: number, perSecond: number, sent: number, nowMs: number): number[] {
  const due = Math.floor(((nowMs - startMs) * perSecond) / 1_000) + 1;
  return Array.from(
    { length: Math.max(0, due - sent) },
    (_, i) => startMs + ((sent + i) * 1_000) / perSecond,
  );
}

/** Makes the calls, and measures their waits. The first failure ends them. */
class Calls {
  answered = 0;
  latency = new LatencyHistogram();
  failure: { readonly error: unknown } | undefined;
  #longestWaitMs = 0;
  #isStopped = false;
  readonly #put: () => Promise<unknown>;
  readonly #ended: Promise<unknown>;

  constructor({ pace, put }: HeldLoad) {
    this.#put = put;
    this.#ended =
      'callers' in pace
        ? Promise.all(Array.from({ length: pace.callers }, () => this.#callInTurn()))
        : this.#callOnTime(pace.perSecond);
  }

  /** Returns the longest wait that has ended since the last call. */
  takeLongestWaitMs(): number {
    const longestMs = this.#longestWaitMs;
    this.#longestWaitMs = 0;
    return longestMs;
  }

  /** Resolves when every call has its answer. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#ended;
  }

  async #callInTurn(): Promise<void> {
    try {
      for (let sinceMs = performance.now(); !this.#isStopped; sinceMs = this.#record(sinceMs))
        await this.#put();
    } catch (error) {
      this.#fail(error);
    }
  }

  /** A wait counts from the planned time, so a stall also shows in the calls that it has held up. */
  async #callOnTime(perSecond: number): Promise<void> {
    const startMs = performance.now();
    const pending = new Set<Promise<unknown>>();
    for (let sent = 0; !this.#isStopped; await sleep(1))
      for (const plannedMs of dueTimesMs(startMs, perSecond, sent, performance.now())) {
        sent++;
        const call: Promise<unknown> = this.#put()
          .then(
            () => this.#record(plannedMs),
            (error: unknown) => this.#fail(error),
          )
          .then(() => pending.delete(call));
        pending.add(call);
      }
    await Promise.all(pending);
  }

  /** Returns the time of the answer. */
  #record(sinceMs: number): number {
    const nowMs = performance.now();
    this.answered++;
    this.latency.recordMs(nowMs - sinceMs);
    this.#longestWaitMs = Math.max(this.#longestWaitMs, nowMs - sinceMs);
    return nowMs;
  }

  #fail(error: unknown): void {
    this.failure ??= { error };
    this.#isStopped = true;
  }
}

/** @throws the error of the first call that fails */
export async function holdLoad(load: HeldLoad): Promise<Omit<BenchResult, 'peer' | 'case'>> {
  const { seconds, valueBytes, directory, pids, keptBytes } = load;
  const half = Math.ceil(seconds / 2);
  const calls = new Calls(load);
  const read = (): Reading => ({
    atMs: performance.now(),
    calls: calls.answered,
    writtenBytes: deviceWrittenBytes(directory),
    cpuMs: pids.reduce((sum, pid) => sum + cpuTimeMs(pid), 0),
  });
  const readings = [read()];
  const startMs = readings[0]!.atMs;
  const samples: Sample[] = [];
  try {
    for (let n = 1; n <= 2 * half && calls.failure === undefined; n++) {
      await sleep(Math.max(1, startMs + (n * seconds * 1_000) / (2 * half) - performance.now()));
      const reading = read();
      const { opsPerSecond, bytesPerByte } = ratesBetween(readings.at(-1)!, reading, valueBytes);
      readings.push(reading);
      if (n === half) calls.latency = new LatencyHistogram();
      // A stall at the end shows only in the calls that are still waiting.
      if (n === 2 * half) await calls.stop();
      samples.push({
        atSeconds: (reading.atMs - startMs) / 1_000,
        opsPerSecond,
        bytesPerByte,
        longestWaitMs: calls.takeLongestWaitMs(),
        rssMb: residentMb(pids),
        ...(keptBytes && { diskMb: directoryBytes(directory) / MB, keptMb: (await keptBytes()) / MB }),
      });
    }
  } finally {
    await calls.stop();
  }
  if (calls.failure !== undefined) throw calls.failure.error;
  const lastHalf = (figure: keyof Sample): number[] =>
    samples.slice(half).map((one) => one[figure] ?? Number.NaN);
  const total = (figure: keyof Sample): number => lastHalf(figure).reduce((sum, value) => sum + value, 0);
  const percentileUs = (fraction: number) => finite(calls.latency.percentileUs(fraction));
  return {
    ...ratesBetween(readings[half]!, readings.at(-1)!, valueBytes),
    p50Us: percentileUs(0.5),
    p95Us: percentileUs(0.95),
    p99Us: percentileUs(0.99),
    p999Us: percentileUs(0.999),
    longestWaitMs: Math.max(...lastHalf('longestWaitMs')),
    rssMb: finite(Math.max(...lastHalf('rssMb'))),
    diskRatio: finite(total('diskMb') / total('keptMb')),
    samples,
  };
}
