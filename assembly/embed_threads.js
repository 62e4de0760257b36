// Puts the code of each thread into one text beside it (build/src/**/NAME_code.js), with all that it imports: a program that was bundled starts its threads from there.
// Runs after TypeScript has been compiled.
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
    // A thread that is started from a text takes it for a script, not for a module.
    format: 'cjs',
    define: { 'import.meta.url': 'undefined' },
    logLevel: 'warning',
  });
  writeFileSync(
    join(root, `build/src/${thread}_code.js`),
    `export const code = ${JSON.stringify(outputFiles[0].text)};\n`,
  );
}
