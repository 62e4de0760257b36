/**
 * Starts the build (build.ts) with this program's arguments. It needs no package, because npm packs or links a
 * clone without installing any.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));

/** Marks an installation that has not finished. */
const INSTALLING = 'build/installing';

if (!existsSync('node_modules/esbuild') || existsSync(INSTALLING)) {
  mkdirSync('build', { recursive: true });
  writeFileSync(INSTALLING, '');
  console.error('kvorum: installing the build tools with npm ci');
  // The flags override the settings that the calling npm passes on in the environment.
  const flags = '--global=false --dry-run=false --include=dev --include=optional --ignore-scripts';
  // npm also passes on `allow-scripts` from an .npmrc, but rejects it in the environment. No script runs here.
  const env = Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^npm_config_allow[_-]scripts$/i.test(name)),
  );
  const { status } = spawnSync(`npm ci ${flags}`, { env, shell: true, stdio: ['ignore', 2, 2] });
  if (status !== 0) process.exit(1);
  rmSync(INSTALLING);
}

await import('./build.ts');
