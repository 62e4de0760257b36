/**
 * Checks that the store's worker threads start regardless of the program's Node flags and current directory.
 * They may start days after the store was opened.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const INDEX = new URL('../../../src/index.js', import.meta.url).href;
const PACKED_INDEX = new URL('../../../esm/index.js', import.meta.url).href;

/** Writes more than a memtable holds, so that tables are written, and reads from another thread. */
const PROGRAM = `
const { open } = await import(${JSON.stringify(INDEX)});
const store = await open({ path: 'data', readers: 1, config: { storage: { durability: 'os', memtableSizeBytes: 1 << 20 } } });
process.chdir('elsewhere');
for (let i = 0; i < 3000; i++) await store.put('k' + i, 'v'.repeat(500));
const found = await store.readers[0].run("data:text/javascript,export default (reader) => reader.get('k7').length");
await store.close();
console.log('read', found, 'bytes');
`;

interface LaunchCase {
  readonly what: string;
  readonly flags?: readonly string[];
  readonly nodeOptions?: string;
}

const LAUNCH_CASES: readonly LaunchCase[] = [
  { what: 'from its standard input', flags: ['--input-type=module', '-'] },
  { what: 'with --eval', flags: ['--input-type=module', '--eval', PROGRAM] },
  {
    what: 'the package with --eval',
    flags: ['--input-type=module', '-e', PROGRAM.replace(INDEX, PACKED_INDEX)],
  },
  {
    what: 'with flags in NODE_OPTIONS',
    flags: ['-'],
    nodeOptions: '--input-type=module --max-old-space-size=500',
  },
];

for (const { what, flags = [], nodeOptions } of LAUNCH_CASES) {
  test(`an embedded store works in a program that runs ${what} and changes its directory`, () => {
    const cwd = temporaryDirectory();
    mkdirSync(join(cwd, 'elsewhere'));
    const env = { ...process.env, ...(nodeOptions === undefined ? {} : { NODE_OPTIONS: nodeOptions }) };
    const { stdout, stderr } = spawnSync(process.execPath, flags, {
      cwd,
      env,
      input: PROGRAM,
      encoding: 'utf8',
    });
    assert.is(stderr, '');
    assert.is(stdout, 'read 500 bytes\n');
  });
}

test('the SSTable writer thread ignores a module that the program preloads by relative path', () => {
  const cwd = temporaryDirectory();
  mkdirSync(join(cwd, 'elsewhere'));
  writeFileSync(join(cwd, 'preloaded.cjs'), '');
  const program = join(cwd, 'program.mjs');
  writeFileSync(program, PROGRAM.replace(/const found.*/, 'const found = 500;'));
  const flags = ['--require', './preloaded.cjs', program];
  const { stdout, stderr } = spawnSync(process.execPath, flags, { cwd, encoding: 'utf8' });
  assert.is(stderr, '');
  assert.is(stdout, 'read 500 bytes\n');
});

test.after(killAll);

test.run();
