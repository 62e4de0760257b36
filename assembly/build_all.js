// Runs the full build unless nothing has changed since the last one. npm builds a package twice when
// installing it from git, and many of this package's scripts also build first.
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = join(dirname(fileURLToPath(import.meta.url)), '..');
/** The groups run in sequence. Scripts within a group run in parallel. */
const STEPS = [['build:wasm', 'build:ts'], ['build:package']];
const SOURCES = [
  'assembly',
  'bench',
  'src',
  'test',
  'transports',
  'package.json',
  'package-lock.json',
  'tsconfig.json',
];
const BUILT = ['bench', 'commonjs', 'esm', 'src', 'test', 'transports', 'wasm'].map(
  (name) => `build/${name}`,
);
const LAST = join(root, 'build/last_build.txt');

/** Hashes file sizes and mtimes, to detect files that were changed, removed or rebuilt separately. */
function stateOf(names) {
  const hash = createHash('sha256');
  for (const path of names.flatMap((name) => filesOf(join(root, name))).sort()) {
    const { size, mtimeMs } = statSync(path);
    hash.update(`${path} ${size} ${mtimeMs}\n`);
  }
  return hash.digest('hex');
}

function filesOf(path) {
  if (!existsSync(path)) return [];
  if (statSync(path).isFile()) return [path];
  return readdirSync(path, { withFileTypes: true, recursive: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
}

/** Runs an npm script of this package and resolves to its exit code. */
function run(script) {
  const options = { cwd: root, stdio: 'inherit', shell: process.platform === 'win32' };
  return new Promise((resolve) => spawn('npm', ['run', '--silent', script], options).on('close', resolve));
}

// Hash the sources first, so that an edit during the build triggers the next build.
const sources = stateOf(SOURCES);
if (existsSync(LAST) && readFileSync(LAST, 'utf8') === `${sources} ${stateOf(BUILT)}`) process.exit();
rmSync(LAST, { force: true });
for (const steps of STEPS) {
  const codes = await Promise.all(steps.map(run));
  if (codes.some((code) => code !== 0)) process.exit(1);
}
writeFileSync(LAST, `${sources} ${stateOf(BUILT)}`);
