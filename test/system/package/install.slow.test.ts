/** Installs the packed file under Node 26, into a project whose tools have native parts. */
import { createHash } from 'node:crypto';
import { cpSync, existsSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { VERSION } from '../../../src/foundation/version.ts';
import { open } from '../../../src/index.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { PAGES, ROOT, textOf } from '../docs/blocks.ts';
import { isBroken, linksOf } from '../docs/links.ts';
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

/** Packing builds, which must not touch the files that other tests run. */
function builtClone(): string {
  const clone = temporaryDirectory();
  for (const path of [...SOURCES, ...BUILT]) cpSync(join(ROOT, path), join(clone, path), { recursive: true });
  symlinkSync(join(ROOT, 'node_modules'), join(clone, 'node_modules'));
  return clone;
}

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
  const shell = new UserShell();
  const clone = builtClone();
  const project = temporaryDirectory();
  await shell.run(`npm init -y; npm install --save-dev typescript@7 rollup@4; npm pack ${clone}`, project);
  assert.is(readFileSync(join(clone, 'package.json'), 'utf8'), textOf('package.json'));

  await shell.run(installLineFor(`./kvorum-${VERSION}.tgz`), project);
  writeFileSync(join(project, 'tool.ts'), 'export const sum: number = 1 + 2;');
  assert.match(await shell.run('npx --no tsc tool.ts && npx --no rollup tool.js', project), 'sum = 1 + 2');
  await shell.checkReadmeProgram(project);

  assert.not.ok(existsSync(join(project, 'node_modules', 'level-rocksdb')));
  const { scripts } = JSON.parse(readFileSync(join(project, 'node_modules/kvorum/package.json'), 'utf8'));
  assert.equal(
    ['preinstall', 'install', 'postinstall'].filter((name) => name in scripts),
    [],
  );
});

test('packs every file that the packed manual links to, but no internals and no store of an example', async () => {
  const clone = builtClone();
  for (const name of [
    'docs',
    'deploy',
    'examples',
    ...readdirSync(ROOT).filter((one) => /\.md$|^LICENSE$/.test(one)),
  ])
    cpSync(join(ROOT, name), join(clone, name), { recursive: true });
  await (await open({ path: join(clone, 'examples/shop/data') })).close();
  await new UserShell().run('npm pack; tar -xzf *.tgz', clone);
  const packed = join(clone, 'package');
  const pages = readdirSync(packed, { recursive: true, encoding: 'utf8' }).filter((name) =>
    name.endsWith('.md'),
  );
  assert.ok(pages.includes('docs/README.md'));
  assert.ok(pages.includes('docs/reference/binary_protocol.md'));
  assert.equal(
    pages.filter((page) => /^docs\/internals\/|^CONTRIBUTING/.test(page)),
    [],
  );
  assert.equal(
    pages.flatMap((page) => linksOf(page, packed).filter((target) => isBroken(target, packed))),
    [],
  );
  assert.not.ok(existsSync(join(packed, 'examples/shop/data')));
});

test('leaves the packed file as npm wrote it, with the checksum that npm prints', async () => {
  const clone = builtClone();
  const printed = await new UserShell().run('npm pack --json 2> /dev/null', clone);
  const packed = readFileSync(join(clone, `kvorum-${VERSION}.tgz`));
  assert.match(printed, `sha512-${createHash('sha512').update(packed).digest('base64')}`);
});

test('installs the build tools for npm pack when an .npmrc has allow-scripts', async () => {
  const clone = temporaryDirectory();
  for (const path of ['package.json', 'package-lock.json', 'scripts'])
    cpSync(join(ROOT, path), join(clone, path), { recursive: true });
  const project = temporaryDirectory();
  writeFileSync(join(project, 'package.json'), '{}');
  writeFileSync(join(project, '.npmrc'), 'allow-scripts=a-tool\n');
  // Offline and with an empty cache, the installation gets as far as its first download.
  const pack = `npm pack --offline --cache ${temporaryDirectory()} ${clone}`;
  assert.match(await new UserShell().run(pack, project).catch(String), 'ENOTCACHED');
});

test.run();
