/**
 * Starts the build (build.ts) with this program's arguments. It is JavaScript, because Node 20 cannot run
 * TypeScript, and it needs no package, because npm runs `prepare` in a linked clone without installing any.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, renameSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));

if (!existsSync('node_modules/esbuild')) {
  console.error('kvorum: installing the build tools with npm ci');
  // The flags override the settings that the calling npm passes on in the environment.
  const flags = '--prefix . --global=false --include=dev --include=optional --ignore-scripts';
  const { status } = spawnSync(`npm ci ${flags}`, { shell: true, stdio: ['ignore', 2, 2] });
  if (status !== 0) process.exit(1);
}

const { build } = await import('esbuild');
const outfile = `build/build.${process.pid}.mjs`;
await build({
  entryPoints: ['scripts/build.ts'],
  outfile,
  bundle: true,
  packages: 'external',
  platform: 'node',
  format: 'esm',
});
renameSync(outfile, 'build/build.mjs');
await import('../build/build.mjs');
