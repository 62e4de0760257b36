/**
 * Archives a release's program, which rolling.slow.test.ts uses in all later releases. Run it once per
 * release with a built checkout of that release:
 *
 *     node build/test/releases/make_program.js CHECKOUT test/releases/kept/VERSION
 */
import { mkdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { build } from 'esbuild';
import { writeProgram } from './kept_program.ts';

const [checkout, out] = process.argv.slice(2);
if (checkout === undefined || out === undefined) throw new Error('usage: make_program.js CHECKOUT OUT');

/** The bundled modules load this file from `../../wasm/`. */
const WASM = 'kvorum.wasm';
const { outputFiles } = await build({
  absWorkingDir: resolve(checkout),
  entryPoints: {
    main: 'build/src/cli/main.js',
    index: 'build/src/index.js',
    job_worker: 'build/src/storage/tables/jobs/job_worker.js',
  },
  bundle: true,
  splitting: true,
  format: 'esm',
  platform: 'node',
  target: 'node20',
  // The UMD build of jsonc-parser has requires that a bundler cannot follow.
  mainFields: ['module', 'main'],
  minify: true,
  outdir: 'lib/node',
  write: false,
  external: ['level-rocksdb'],
  // Some packages are CommonJS and `require` Node's built-in modules.
  banner: {
    js: "import { createRequire as requireOfModule } from 'node:module'; const require = requireOfModule(import.meta.url);",
  },
});
const texts = Object.fromEntries(
  outputFiles.map(({ path, text }) => [`lib/node/${path.slice(path.lastIndexOf('/') + 1)}`, text]),
);
mkdirSync(out, { recursive: true });
const sizeBytes = writeProgram(out, {
  texts: { ...texts, 'package.json': '{ "type": "module" }\n' },
  binaries: { [`wasm/${WASM}`]: readFileSync(join(checkout, `build/wasm/${WASM}`)).toString('base64') },
});
console.log(`${outputFiles.length + 2} files, ${sizeBytes} bytes`);
