// Bundles each worker thread and its imports into a string in NAME_code.js, next to the compiled worker.
// Bundled applications start their threads from that string. Runs after the TypeScript build.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { bundleOptions, root } from './bundling.js';

for (const thread of ['storage/tables/jobs/job_worker', 'api/threads/reader_worker']) {
  const { outputFiles } = await build({
    ...bundleOptions,
    // A worker started from a string can resolve no package.
    external: [],
    entryPoints: [`build/src/${thread}.js`],
    minify: true,
    keepNames: true,
    write: false,
    // A worker started from a string evaluates it as a script, not as a module.
    format: 'cjs',
    define: { 'import.meta.url': 'undefined' },
  });
  writeFileSync(
    join(root, `build/src/${thread}_code.js`),
    `export const code = ${JSON.stringify(outputFiles[0].text)};\n`,
  );
}
