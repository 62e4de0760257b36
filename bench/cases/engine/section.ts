/** A section of the engine benchmark, as run in one peer's process: a list of steps and their results. */
import type { BenchResult } from '../../harness/result.ts';
import { GcMonitor } from './gc.ts';
import { type TimedRun, toResult } from './timed_run.ts';

export interface Section {
  /** Step names in execution order. A name appears once per repetition. */
  readonly plan: readonly string[];
  step(name: string): Promise<void>;
  results(): readonly BenchResult[];
  close(): Promise<void>;
}

interface Case {
  readonly stretches: TimedRun[];
  note: string;
  bytesPerOperation: number | undefined;
  rssMb: number;
}

/** Collects a peer's measurements by case, with the GC percentage of each and the RSS afterwards. */
export class CaseRecorder {
  readonly #peer: string;
  readonly #cases = new Map<string, Case>();
  readonly #gc = new GcMonitor();

  constructor(peer: string) {
    this.#peer = peer;
  }

  async add(name: string, timedRun: TimedRun, note: string, bytesPerOperation?: number): Promise<void> {
    const gcPercent = await this.#gc.percentBetween(timedRun.startedMs, timedRun.endedMs);
    const found = this.#cases.get(name) ?? { stretches: [], note, bytesPerOperation, rssMb: 0 };
    found.stretches.push({ ...timedRun, gcPercent });
    found.note = note;
    found.rssMb = process.memoryUsage.rss() / 1024 ** 2;
    this.#cases.set(name, found);
  }

  results(): BenchResult[] {
    return [...this.#cases].map(([name, { stretches, ...facts }]) =>
      toResult(this.#peer, name, stretches, facts),
    );
  }

  close(): void {
    this.#gc.stop();
  }
}

export function repeated(times: number, steps: readonly string[]): string[] {
  return Array.from({ length: times }, () => steps).flat();
}
