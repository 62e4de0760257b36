/**
 * Measures one side of one structure, and prints its results as JSON. Each has a process of its own, so that
 * neither pays for the other's heap. REQUIRES: `--expose-gc`.
 */
import { measure } from 'mitata';
import type { BenchResult } from '../../harness/result.ts';
import { bloomSubject } from './bloom.ts';
import { crc32Subject } from './crc32.ts';
import { memtableSubject } from './memtable.ts';
import { skiplistSubject } from './skiplist.ts';
import type { Side } from './subject.ts';
import { type Timing, timingOf } from './timing.ts';

const SUBJECTS = {
  memtable: memtableSubject,
  skiplist: skiplistSubject,
  bloom: bloomSubject,
  crc32: crc32Subject,
};

export interface MicroTask {
  readonly structure: keyof typeof SUBJECTS;
  readonly side: Side;
  readonly size: number;
  readonly seconds: number;
  /** The build of assembly/bench_abi.ts. */
  readonly wasmFile: string;
}

const collect = (): void => void globalThis.gc!();

function settledMemory(): NodeJS.MemoryUsage {
  // The second collection waits until the first has freed its buffers.
  collect();
  collect();
  return process.memoryUsage();
}

const { structure, side, size, seconds, wasmFile }: MicroTask = JSON.parse(process.argv[2]!);
const subject = SUBJECTS[structure](side, size, wasmFile);
const empty = settledMemory();
Object.values(subject.operations)[0]!.run();
const full = settledMemory();
const pause = await measure(collect, { gc: false, min_samples: 3, min_cpu_time: 0 });
const timings: [string, Timing][] = [];
for (const [name, operation] of Object.entries(subject.operations)) {
  collect();
  timings.push([name, await timingOf(operation, seconds)]);
}

const megabytes = (bytes: number): string => `${(Math.max(0, bytes) / 1e6).toFixed(1)} MB`;
const note = [
  `heap ${megabytes(full.heapUsed - empty.heapUsed)}`,
  `outside it ${megabytes(subject.wasmBytes?.() ?? full.arrayBuffers - empty.arrayBuffers)}`,
  `full collection ${(pause.p50 / 1e6).toFixed(0)} ms`,
  subject.describe(),
].join('; ');
const results = timings.map(
  ([name, { opsPerSecond, gcPercent }]): BenchResult => ({
    peer: side,
    case: `${structure} ${name} ${size}`,
    opsPerSecond,
    gcPercent,
    note: `${(1e9 / opsPerSecond).toFixed(1)} ns; ${gcPercent.toFixed(0)} % collecting; ${note}`,
  }),
);
console.log(JSON.stringify(results));
