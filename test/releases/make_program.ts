/**
 * Archives a release's program, which rolling.slow.test.ts uses in all later releases. Run it once per
 * release with a built checkout of that release:
 *
 *     node build/test/releases/make_program.js CHECKOUT test/releases/kept/VERSION
 */
import { mkdirSync } from 'node:fs';
import { resolve } from 'node:path';
import { build } from 'esbuild';
import { writeProgram } from './kept_program.ts';

const [checkout, out] = process.argv.slice(2);
if (checkout === undefined || out === undefined) throw new Error('usage: make_program.js CHECKOUT OUT');

// The WebAssembly module and the worker threads are strings inside the compiled modules.
const { outputFiles } = await build({
  absWorkingDir: resolve(checkout),
  entryPoints: {
    main: 'build/src/cli/main.js',
    index: 'build/src/index.js',
    collections: 'build/src/layers/collections.js',
    queue: 'build/src/layers/queue.js',
    log: 'build/src/layers/log.js',
  },
  bundle: true,
  splitting: true,
  format: 'esm',
  platform: 'node',
  target: 'node26',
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
  binaries: {},
});
console.log(`${outputFiles.length + 1} files, ${sizeBytes} bytes`);
