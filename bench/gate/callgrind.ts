/** Runs a program under callgrind, and returns what one operation of each case costs. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { makeDirectory, removeDirectory, track } from '../harness/processes.ts';
import { lowerOf } from './judge.ts';
import { CACHE, COUNTING_FILE, COUNTS, type Counts, type Group, type Window } from './protocol.ts';

const WORKLOAD = fileURLToPath(new URL('workload.js', import.meta.url));
const FULL_CACHE = fileURLToPath(new URL('full_cache.js', import.meta.url));
/** Compiling and collecting garbage come in bursts, and are left out. `heapBytes` stands for the latter. */
const UNCOUNTED = [
  'Compiler::CompileOptimized*',
  'baseline::BaselineBatchCompiler::CompileBatch(*',
  'Runtime_WasmTriggerTierUp*',
  'Heap::CollectGarbage(*',
  'IncrementalMarking::Step(*',
];
const CALLGRIND = [
  ...['--quiet', '--tool=callgrind', '--smc-check=all-non-file', '--collect-systime=yes'],
  // The warm-up runs eight times as fast without counting.
  ...['--instr-atstart=no', '--dump-before=uv_os_getpriority'],
  ...UNCOUNTED.map((name) => `--toggle-collect=v8::internal::${name}`),
  ...['--collect-atstart=yes', '--compress-strings=no', '--dump-line=no'],
];
/** V8 then optimizes early, on the main thread, and at the same points in every run. */
const NODE_FLAGS = [
  '--predictable',
  '--no-maglev',
  '--invocation-count-for-turbofan=300',
  '--disable-wasm-trap-handler',
];

/** The system calls that count, by their functions in libc. Waits depend on timing, and are left out. */
const SYSTEM_CALLS = {
  writes: /^(p?writev?(64)?(v2)?|send(to|msg)?)$/,
  reads: /^(p?readv?(64)?|recv(from|msg)?)$/,
  syncs: /^f(data)?sync$/,
};

/** Sums a dump's events: instructions, system calls and their time (callgrind's manual, chapter 3). */
export function parseDump(text: string): Omit<Counts, 'heapBytes' | 'clocks'> {
  const instructions = Number(/^summary: (\d+)/m.exec(text)?.[1]);
  if (!(instructions > 0)) throw new Error('callgrind counted no instructions');
  const counts = { instructions, writes: 0, reads: 0, syncs: 0 };
  const kinds = Object.keys(SYSTEM_CALLS) as (keyof typeof SYSTEM_CALLS)[];
  for (const section of text.split(/^fn=/m).slice(1)) {
    const name = /^\w*/.exec(section)![0].replace(/^_+(libc_)?/, '');
    const kind = kinds.find((one) => SYSTEM_CALLS[one].test(name));
    if (kind === undefined) continue;
    // The line after `calls=` holds the cost of the callee.
    for (const [, calls] of section.replace(/^calls=.*\n.*$/gm, '').matchAll(/^[\d+*-]\S* \d+ (\d+)/gm))
      counts[kind] += Number(calls);
  }
  return counts;
}

/**
 * Takes each count from its lowest window, because others may include periodic work or cold code.
 * @param library The path of a version's entry point or, for the cache's cases, of its checkout.
 */
export async function countGroup(
  library: string,
  group: Group | typeof CACHE.group,
): Promise<Map<string, Counts>> {
  const directory = makeDirectory();
  const dump = join(directory, 'dump');
  const program = [group === CACHE.group ? FULL_CACHE : WORKLOAD, library, directory];
  const run = promisify(execFile);
  if (group === 'embedded') await run(process.execPath, [...program, 'prepare']);
  if (group === 'transfer') await run(process.execPath, [...program, 'prepareTransfer']);
  const args = [...CALLGRIND, `--callgrind-out-file=${dump}`, process.execPath, ...NODE_FLAGS];
  const child = spawn('valgrind', [...args, ...program, group]);
  track(child);
  let errors = '';
  child.stderr.on('data', (text) => {
    errors += text;
  });
  const windows: Window[] = [];
  const follow = async (): Promise<void> => {
    for await (const line of createInterface(child.stdout)) {
      if (line !== 'warm') windows.push(JSON.parse(line) as Window);
      else {
        await run('vgdb', [`--pid=${child.pid}`, '--max-invoke-ms=0', 'instrumentation', 'on']);
        writeFileSync(join(directory, COUNTING_FILE), '');
      }
    }
  };
  const [[code]] = await Promise.all([once(child, 'close'), follow()]);
  if (code !== 0) throw new Error(`the ${group} cases of ${library} failed:\n${errors}`);
  const lowest = new Map<string, Counts>();
  for (const [at, { name, operations, ...own }] of windows.entries()) {
    const counts = { ...parseDump(readFileSync(`${dump}.${2 * at + 2}`, 'latin1')), ...own };
    for (const count of COUNTS) counts[count] /= operations;
    lowest.set(name, lowerOf(counts, lowest.get(name)));
  }
  removeDirectory(directory);
  return lowest;
}
