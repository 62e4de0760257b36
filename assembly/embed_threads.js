// Bundles each worker thread and its imports into a string in NAME_code.js, next to the compiled worker.
// Bundled applications start their threads from that string. Runs after the TypeScript build.
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const root = join(dirname(fileURLToPath(import.meta.url)), '..');

for (const thread of ['storage/tables/jobs/job_worker', 'threads/reader_worker']) {
  const { outputFiles } = await build({
    absWorkingDir: root,
    entryPoints: [`build/src/${thread}.js`],
    bundle: true,
    minify: true,
    keepNames: true,
    write: false,
    platform: 'node',
    target: 'node20',
    // A worker started from a string evaluates it as a script, not as a module.
    format: 'cjs',
    define: { 'import.meta.url': 'undefined' },
    logLevel: 'warning',
  });
  writeFileSync(
    join(root, `build/src/${thread}_code.js`),
    `export const code = ${JSON.stringify(outputFiles[0].text)};\n`,
  );
}
