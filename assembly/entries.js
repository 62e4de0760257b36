// Makes the entries of the package: build/esm/ for programs that `import` it, build/commonjs/ for those that `require` it. Each is bundled, because Node takes longer to find hundreds of
// modules than to run them. zod is bundled as well: it alone has eighty files. So is the command `kvorum`, in build/esm/cli/: a node starts with half the work then.
// Runs after the threads' code has been put into texts.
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

// The parts of older builds have other names.
rmSync(join(root, 'build/esm'), { recursive: true, force: true });
await build({
  ...common,
  // A module of its own: bundlers leave it out, with pino, where nobody uses it. pino and the library of NATS can't be bundled into an ES module.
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
      'commander',
      'jsonc-parser',
      'yaml',
      './data_program.js',
      './full_program.js',
    ],
    minifyWhitespace: true,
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
  // Node compiles such a file as a whole: without comments and spaces in half the time.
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
    // A class is a type as well.
    ...(/^class\b/.test(String(value)) ? [`export type ${name} = module.${name};`] : []),
  ]);
  const lines = [`import type * as module from ${source};`, `export type * from ${source};`, ...declared];
  writeFileSync(join(root, `build/commonjs/${entry}.d.cts`), `${lines.join('\n')}\n`);
}
