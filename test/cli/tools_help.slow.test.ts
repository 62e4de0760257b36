/** Checks that `npm run harness` and `npm run bench` print help and name an invalid option. */
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';

const HARNESS = '../system/harness.js';

function run(program: string, ...words: string[]) {
  const main = fileURLToPath(new URL(program, import.meta.url));
  return spawnSync(process.execPath, [main, ...words], { encoding: 'utf8' });
}

test('the harness lists its programs without a name, and starts each by its name', () => {
  const list = run(HARNESS);
  assert.equal([list.status, list.stderr], [0, '']);
  const names: string[] = list.stdout.match(/(?<=^ {2})\w+/gm) ?? [];
  assert.ok(names.includes('sim'), list.stdout);
  for (const name of names) {
    const { status, stdout, stderr } = run(HARNESS, name, '--help');
    assert.equal([status, stderr], [0, ''], name);
    assert.ok(stdout.startsWith(`usage: npm run harness -- ${name} `), stdout);
  }
});

const TOOLS: [program: string, ...words: string[]][] = [
  [HARNESS],
  [HARNESS, 'sim'],
  [HARNESS, 'chaos'],
  [HARNESS, 'mutants'],
  [HARNESS, 'operator'],
  ['../../bench/main.js'],
];

for (const tool of TOOLS) {
  test(`${tool.join(' ')} prints usage for --help, and exits with 2 on an unknown option`, () => {
    const { status, stdout, stderr } = run(...tool, '--help');
    assert.equal([status, stderr], [0, '']);
    assert.match(stdout, /^usage: npm run \w+ -- .*\n[\s\S]+\n {2}\S[\s\S]+\nExample: npm run /);
    const wrong = run(...tool, '--colour');
    assert.is(wrong.status, 2);
    assert.match(wrong.stderr, /--colour/);
    assert.not.match(wrong.stderr, /\n {4}at /);
  });
}

test.run();
