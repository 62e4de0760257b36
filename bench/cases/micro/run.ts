/**
 * The microbenchmarks, timed by mitata: the WebAssembly structures beside JavaScript, the transports, and the
 * log. The two sides of a structure take turns, and the median round is reported.
 *
 * - A round's figure is the mean of mitata's samples after a warm-up, so it includes garbage collection.
 * - A put or insert fills an empty structure, and includes the sorting that the memtable defers. The memtable
 *   reuses its memory, as in the engine.
 * - Both bloom filters have ten bits a key, and their rates of false positives are printed.
 * - Measure `crc32` with a Node that has its own zlib, as those from nodejs.org do. conda-forge's links a
 *   slower one, which flatters Kvorum.
 */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { compile, OPTIMIZED } from '../../../scripts/wasm.ts';
import type { BenchOptions, BenchResult, Emit } from '../../harness/result.ts';
import type { MicroTask } from './child.ts';
import { measureFrames } from './frames.ts';
import { measureLog } from './log.ts';

const STRUCTURES = ['memtable', 'skiplist', 'bloom', 'crc32'] as const;
export const MICRO_SECTIONS = [...STRUCTURES, 'frames', 'log'];
const SMALL_SIZE = 10_000;
const CHILD = fileURLToPath(new URL('./child.js', import.meta.url));

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const { sections, seconds, rounds, largeKeys, directory } = options;
  const isChosen = (name: string): boolean => sections.length === 0 || sections.includes(name);
  const wasmFile = join(directory, 'bench.wasm');
  if (isChosen('bloom')) await compile('assembly/bench_abi.ts', wasmFile, ...OPTIMIZED);
  for (const structure of STRUCTURES.filter(isChosen))
    for (const size of new Set([SMALL_SIZE, largeKeys])) {
      const ours: BenchResult[][] = [];
      const theirs: BenchResult[][] = [];
      for (let round = 0; round < rounds; round++) {
        ours.push(await inChild({ structure, side: 'kvorum', size, seconds, wasmFile }));
        theirs.push(await inChild({ structure, side: 'javascript', size, seconds, wasmFile }));
      }
      for (const at of ours[0]!.keys()) {
        const [wasm, script] = [medianOf(ours, at), medianOf(theirs, at)];
        emit({ ...wasm, note: `${(wasm.opsPerSecond! / script.opsPerSecond!).toFixed(2)}x; ${wasm.note}` });
        emit(script);
      }
    }
  if (isChosen('frames')) await measureFrames(emit, options);
  if (isChosen('log')) await measureLog(emit, options);
}

async function inChild(task: MicroTask): Promise<BenchResult[]> {
  const { stdout } = await promisify(execFile)(process.execPath, [
    '--expose-gc',
    CHILD,
    JSON.stringify(task),
  ]);
  return JSON.parse(stdout);
}

const medianOf = (rounds: readonly BenchResult[][], at: number): BenchResult =>
  rounds.map((results) => results[at]!).sort((a, b) => a.opsPerSecond! - b.opsPerSecond!)[
    rounds.length >> 1
  ]!;
