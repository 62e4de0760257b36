/**
 * Compiles assembly/ to build/wasm/: `kvorum.wasm` (optimised) and `kvorum.debug.wasm` (with assertions). The
 * optimised build is also embedded in a JavaScript module, which the engine loads. Both builds import a
 * shared memory, so that a memtable owns its memory and worker threads can read it.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { gzipSync } from 'node:zlib';
import { filesBelow, type Step } from './step.ts';

const ENTRY = 'assembly/index.ts';
const RELEASE = 'build/wasm/kvorum.wasm';
const DEBUG = 'build/wasm/kvorum.debug.wasm';
const EMBEDDED = 'build/src/storage/wasm_code.js';

const FLAGS = [
  ...['--runtime', 'stub', '--enable', 'simd,bulk-memory,threads'],
  ...['--importMemory', '--sharedMemory', '--noExportMemory'],
  ...['--initialMemory', '1', '--maximumMemory', '65536'],
];

export const OPTIMIZED = ['-O3', '--noAssert', '--converge'];

const inputs = (): string[] => [
  'scripts/wasm.ts',
  'node_modules/assemblyscript/package.json',
  ...filesBelow('assembly'),
];

export const debugWasm: Step = {
  name: 'debug_wasm',
  activity: 'compiling the engine with assertions, for the tests',
  inputs,
  outputs: () => [DEBUG],
  run: () => compile(ENTRY, DEBUG, '--debug').then(() => []),
};

export const wasm: Step = {
  name: 'wasm',
  activity: 'compiling the engine to WebAssembly',
  inputs,
  outputs: () => [RELEASE, EMBEDDED],
  async run() {
    await compile(ENTRY, RELEASE, ...OPTIMIZED);
    mkdirSync(dirname(EMBEDDED), { recursive: true });
    writeFileSync(
      EMBEDDED,
      `export const code = '${gzipSync(readFileSync(RELEASE), { level: 9 }).toString('base64')}';\n`,
    );
    return [];
  },
};

/** Not a literal in the import, because the compiler's declarations replace the type of `console`. */
const COMPILER = 'assemblyscript/asc';
interface Compiler {
  main(args: string[]): Promise<{ error: Error | null; stderr: { toString(): string } }>;
}

export async function compile(entry: string, output: string, ...flags: string[]): Promise<void> {
  // Loading the compiler takes longer than a build that has nothing to do.
  const asc: Compiler = await import(COMPILER);
  const { error, stderr } = await asc.main([entry, '--outFile', output, ...FLAGS, ...flags]);
  if (error) throw new Error(`asc failed: ${error.message}\n${stderr.toString()}`);
}
