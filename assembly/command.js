// Builds the `kvorum` command into build/esm/cli/. Runs after embed_threads.js.
//
// - main.js chooses the program. It is CommonJS, which spares a data command Node's ES module loader.
// - data_program.js has `get`, `put` and `del`, with a V8 code cache beside it (cached_script.cjs).
// - full_program.mjs has all commands. Bundling halves a node's startup work.
import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { bundleOptions, commonJsOptions, replaceModule, root } from './bundling.js';
import { writeCodeCache } from './cached_script.cjs';

const outdir = 'build/esm/cli';
const options = {
  ...bundleOptions,
  external: [...bundleOptions.external, 'cli-progress', 'jsonc-parser', 'yaml'],
  minifyWhitespace: true,
  minifySyntax: true,
  outdir,
};

await build({
  ...options,
  entryPoints: ['build/src/cli/full_program.js'],
  format: 'esm',
  splitting: true,
  outExtension: { '.js': '.mjs' },
  // commander is CommonJS and requires Node's modules.
  banner: { js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);" },
});
await build({
  ...options,
  ...commonJsOptions,
  entryPoints: ['build/src/cli/data_program.js'],
  // A `vm.Script` has no `import()`.
  supported: { 'dynamic-import': false },
});
await build({
  ...options,
  ...commonJsOptions,
  entryPoints: ['build/src/cli/main.js'],
  external: ['./full_program.mjs'],
  plugins: [
    replaceModule(
      'full_program.js',
      "export const run = async () => (await import('./full_program.mjs')).run();",
    ),
    replaceModule(
      'data_program.js',
      `import { requireCached } from '../../../assembly/cached_script.cjs';
       export const run = () => requireCached(__dirname + '/data_program.js').run();`,
    ),
  ],
});
writeFileSync(join(root, outdir, 'package.json'), '{ "type": "commonjs" }\n');
writeCodeCache(join(root, outdir, 'data_program.js'));
for (const command of ['build/src/cli/main.js', `${outdir}/main.js`]) chmodSync(join(root, command), 0o755);
