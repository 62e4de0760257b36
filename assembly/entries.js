// Builds the package entry points: build/esm/ for `import`, build/commonjs/ for `require`. Runs after
// embed_threads.js.
//
// Each entry point is bundled, because Node takes longer to resolve hundreds of modules than to run them. The
// bundles include zod, which has eighty files. The `kvorum` command is bundled into build/esm/cli/, which
// halves a node's startup work.
import { chmodSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const root = join(dirname(fileURLToPath(import.meta.url)), '..');
const ENTRIES = ['index', 'client', 'otel', 'readers'];

const common = {
  absWorkingDir: root,
  entryPoints: ENTRIES.map((entry) => ({ in: `build/src/${entry}.js`, out: entry })),
  bundle: true,
  platform: 'node',
  target: 'node20',
  external: ['pino', '@assemblyscript/loader', '@nats-io/transport-node', '@opentelemetry/api'],
  legalComments: 'inline',
  logLevel: 'warning',
};

// Remove stale chunks, whose names differ between builds.
rmSync(join(root, 'build/esm'), { recursive: true, force: true });
await build({
  ...common,
  // The pino logger is a separate module, so bundlers can drop it and pino when unused. Neither pino nor the
  // NATS library can be bundled into an ES module.
  entryPoints: [...common.entryPoints, { in: 'build/src/observability/pino_logger.js', out: 'pino_logger' }],
  outdir: 'build/esm',
  format: 'esm',
  splitting: true,
});
// Separate builds: sharing code with the full program would split the small one into thirty files.
for (const entry of ['main', 'data_program', 'full_program'])
  await build({
    ...common,
    entryPoints: [`build/src/cli/${entry}.js`],
    external: [
      ...common.external,
      'cli-progress',
      'jsonc-parser',
      'yaml',
      './data_program.js',
      './full_program.js',
    ],
    // commander is CommonJS and requires Node's modules.
    banner: { js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);" },
    minifyWhitespace: true,
    minifySyntax: true,
    outdir: 'build/esm/cli',
    format: 'esm',
    splitting: true,
  });
for (const command of ['build/src/cli/main.js', 'build/esm/cli/main.js'])
  chmodSync(join(root, command), 0o755);
await build({
  ...common,
  outdir: 'build/commonjs',
  outExtension: { '.js': '.cjs' },
  // Node compiles the whole file at once, and minifying halves the time that takes.
  minifyWhitespace: true,
  minifySyntax: true,
  format: 'cjs',
  banner: { js: "const moduleUrl = require('node:url').pathToFileURL(__filename).href;" },
  define: { 'import.meta.url': 'moduleUrl' },
});

for (const entry of ENTRIES) {
  const values = await import(`../build/esm/${entry}.js`);
  const source = `'../src/${entry}.js' with { 'resolution-mode': 'import' }`;
  const declared = Object.entries(values).flatMap(([name, value]) => [
    `export declare const ${name}: typeof module.${name};`,
    // A class also needs a type export.
    ...(/^class\b/.test(String(value)) ? [`export type ${name} = module.${name};`] : []),
  ]);
  const lines = [`import type * as module from ${source};`, `export type * from ${source};`, ...declared];
  writeFileSync(join(root, `build/commonjs/${entry}.d.cts`), `${lines.join('\n')}\n`);
}
