// Builds the package entry points: build/esm/ for `import`, build/commonjs/ for `require`. Runs after
// embed_threads.js.
//
// Each entry point is bundled, because Node takes longer to resolve hundreds of modules than to run them. The
// bundles include zod, which has eighty files.
//
// pino is required on first use. Only CommonJS can do that in a way that bundlers follow. A bundle that is
// an ES module cannot require an external pino, so `imports` in package.json gives bundlers a static import.
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { bundleOptions, commonJsOptions, replaceModule, root } from './bundling.js';

const ENTRIES = ['index', 'client', 'otel', 'readers'];
const entryPoints = ENTRIES.map((entry) => ({ in: `build/src/${entry}.js`, out: entry }));

// Remove stale chunks, whose names differ between builds.
rmSync(join(root, 'build/esm'), { recursive: true, force: true });
await build({
  ...bundleOptions,
  // The pino logger is a separate module, so bundlers can drop it and pino when unused. Neither pino nor the
  // NATS library can be bundled into an ES module.
  entryPoints: [
    ...entryPoints,
    { in: 'build/src/foundation/observability/pino_logger.js', out: 'pino_logger' },
  ],
  external: [...bundleOptions.external, '#load_pino'],
  plugins: [replaceModule('load_pino.js', "export { loadPino } from '#load_pino';")],
  outdir: 'build/esm',
  format: 'esm',
  splitting: true,
});
writeFileSync(join(root, 'build/esm/load_pino.cjs'), "exports.loadPino = () => require('pino');\n");
await build({
  ...bundleOptions,
  ...commonJsOptions,
  entryPoints,
  plugins: [replaceModule('load_pino.js', "export const loadPino = () => require('pino');")],
  outdir: 'build/commonjs',
  outExtension: { '.js': '.cjs' },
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
