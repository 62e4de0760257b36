/** Tests the build's cache and its removal of stale outputs, in a temporary project. */
import { spawn } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { withBuildLock } from '../../../scripts/build_lock.ts';
import { removeStaleOutputs, stripTypes } from '../../../scripts/modules.ts';
import { filesBelow, runIfChanged, type Step } from '../../../scripts/step.ts';
import { test } from '../../support/suite.ts';

const start = process.cwd();

function write(path: string, content = ''): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content);
}

const copy: Step = {
  name: 'copy',
  inputs: () => filesBelow('src'),
  outputs: () => ['build/copy'],
  async run() {
    write('build/copy', readFileSync('src/a', 'utf8'));
    return ['imported'];
  },
};

test.before.each(() => {
  process.chdir(mkdtempSync(join(tmpdir(), 'kvorum-build-')));
  write('src/a', 'one');
  write('imported', 'one');
});

test.after.each(() => {
  const project = process.cwd();
  process.chdir(start);
  rmSync(project, { recursive: true });
});

test('skips a build step when only unrelated files or modification times have changed', async () => {
  assert.is(await runIfChanged(copy), true);
  write('other');
  utimesSync('src/a', 1, 1);
  assert.is(await runIfChanged(copy), false);
});

test('reruns a build step once when an input, an import or an output has changed', async () => {
  await runIfChanged(copy);
  const changes = [
    () => write('src/a', 'two'),
    () => write('src/deep/b'),
    () => rmSync('src/deep/b'),
    () => write('imported', 'two'),
    () => write('build/copy', 'six'),
    () => rmSync('build/copy'),
  ];
  for (const change of changes) {
    change();
    assert.equal([await runIfChanged(copy), await runIfChanged(copy)], [true, false], String(change));
  }
});

test('reruns a build step when its last run failed', async () => {
  await runIfChanged(copy);
  write('src/a', 'two');
  const failing: Step = { ...copy, run: () => Promise.reject(new Error('broken')) };
  assert.is(await runIfChanged(failing).catch(String), 'Error: broken');
  write('src/a', 'one');
  assert.is(await runIfChanged(copy), true);
});

test('reruns a build step when an input was edited during its run', async () => {
  await runIfChanged({ ...copy, run: () => copy.run().finally(() => write('src/a', 'two')) });
  assert.is(await runIfChanged(copy), true);
});

test('deletes the build outputs of a removed source file, and keeps generated modules', () => {
  write('tsconfig.json', '{ "include": ["src", "test", "absent"] }');
  for (const source of ['src/kept.ts', 'src/wasm_code.d.ts']) write(source);
  const kept = ['src/kept.d.ts', 'src/kept.js', 'src/kept.js.map', 'src/wasm_code.js', 'wasm/kvorum.wasm'];
  const stale = ['src/gone.js', 'src/gone.d.ts', 'src/moved/kept.js', 'test/gone.test.js'];
  for (const path of [...kept, ...stale]) write(`build/${path}`);
  removeStaleOutputs();
  assert.equal(
    filesBelow('build').sort(),
    kept.map((path) => `build/${path}`),
  );
  assert.not.ok(existsSync('build/src/moved'));
});

test('strips the types only of sources that were edited or have lost their module', async () => {
  for (const name of ['a', 'b', 'c']) write(`src/${name}.ts`, 'export const n: number = 1;');
  assert.is((await stripTypes(['src'])).length, 3);
  write('src/a.ts', 'export const n: number = 22;');
  rmSync('build/src/c.js');
  assert.equal(await stripTypes(['src']), ['src/a.ts', 'src/c.ts']);
  assert.match(readFileSync('build/src/a.js', 'utf8'), 'const n = 22;');
  assert.equal(await stripTypes(['src']), []);
});

test('fails every build while a source has a syntax error', async () => {
  write('src/a.ts', 'const = 1;');
  for (let i = 0; i < 2; i++) assert.match(String(await stripTypes(['src']).catch(String)), 'src/a.ts:1:6');
});

test('rewrites the extension of every form of import, and of no other string', async () => {
  const imports = [
    "import './a.ts'",
    "import {\nb\n} from '../b.ts'",
    "export * from './c.ts'",
    "import('./d.ts')",
  ];
  write('src/main.ts', [...imports, "b('./e.ts', `\nimport './f.ts'`)"].join(';\n'));
  await stripTypes(['src']);
  const names = readFileSync('build/src/main.js', 'utf8').match(/\b\w\.[jt]s/g);
  assert.is(names?.join(' '), 'a.js b.js c.js d.js e.ts f.ts');
});

test('waits for another build, and goes on when that one is killed', async () => {
  const other = spawn(process.execPath, ['--eval', 'process.stdin.resume()']);
  write(`build/running/${other.pid}`);
  await withBuildLock(
    async () => assert.ok(other.killed),
    () => other.kill('SIGKILL'),
  ).finally(() => other.kill('SIGKILL'));
  assert.equal(filesBelow('build/running'), []);
});

test.run();
