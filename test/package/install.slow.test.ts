/** Installs the packed file under Node 24, into a project whose tools have native parts. */
// needs: node24
import { cpSync, existsSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { VERSION } from '../../src/foundation/version.ts';
import { requireBinaries } from '../binaries.ts';
import { PAGES, ROOT, textOf } from '../docs/blocks.ts';
import { temporaryDirectory } from '../end_to_end/processes.ts';
import { test } from '../suite.ts';
import { INSTALL_LINE, installLineFor, UserShell } from './user_shell.ts';

const SOURCES = [
  'assembly',
  'scripts',
  'src',
  'transports',
  'package.json',
  'package-lock.json',
  'tsconfig.json',
];
const BUILT = ['src', 'transports', 'steps', 'wasm', 'esm', 'commonjs', 'types'].map(
  (name) => `build/${name}`,
);

const programs = requireBinaries(['node24']);

test('every page installs a clone with the same line, which has no flags', () => {
  assert.match(INSTALL_LINE, /^npm install [^-\s]\S*$/);
  const lines = PAGES.flatMap((page) => textOf(page).match(/^npm install .*\.\.\/kvorum.*/gm) ?? []);
  assert.ok(lines.length > 1);
  assert.equal([...new Set(lines)], [INSTALL_LINE]);
});

test('the shell of these tests reports a compiler whose failure was ignored', async () => {
  assert.match(await new UserShell().run('g++ || true', ROOT).catch(String), 'g++ was started');
});

test("the README's line installs the packed file without a compiler, and keeps other packages whole", async () => {
  const shell = new UserShell(programs!.node24);
  // Packing edits package.json for a moment, which other tests must not see.
  const clone = temporaryDirectory();
  for (const path of [...SOURCES, ...BUILT]) cpSync(join(ROOT, path), join(clone, path), { recursive: true });
  symlinkSync(join(ROOT, 'node_modules'), join(clone, 'node_modules'));
  const project = temporaryDirectory();
  assert.match(await shell.run('node --version', project), /^v24\./);
  await shell.run(`npm init -y; npm install --save-dev typescript@7 rollup@4; npm pack ${clone}`, project);
  assert.is(readFileSync(join(clone, 'package.json'), 'utf8'), textOf('package.json'));

  await shell.run(installLineFor(`./kvorum-${VERSION}.tgz`), project);
  writeFileSync(join(project, 'tool.ts'), 'export const sum: number = 1 + 2;');
  assert.match(await shell.run('npx --no tsc tool.ts && npx --no rollup tool.js', project), 'sum = 1 + 2');
  await shell.checkReadmeProgram(project);

  assert.not.ok(existsSync(join(project, 'node_modules', 'level-rocksdb')));
  const { scripts } = JSON.parse(readFileSync(join(project, 'node_modules/kvorum/package.json'), 'utf8'));
  assert.equal(
    ['preinstall', 'install', 'postinstall', 'prepare'].filter((name) => name in scripts),
    [],
  );
});

if (programs !== undefined) test.run();
