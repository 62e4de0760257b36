/** Checks that `npm run sim`, `chaos` and the other tools print help and name an invalid option. */
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';

const TOOLS = [
  'test/sim/harness',
  'test/system/chaos',
  'test/system/mutants',
  'test/system/operator',
  'bench',
];

function run(tool: string, option: string) {
  const main = fileURLToPath(new URL(`../../${tool}/main.js`, import.meta.url));
  return spawnSync(process.execPath, [main, option], { encoding: 'utf8' });
}

for (const tool of TOOLS) {
  test(`${tool} prints usage for --help, and exits with 2 on an unknown option`, () => {
    const { status, stdout, stderr } = run(tool, '--help');
    assert.equal([status, stderr], [0, '']);
    assert.match(stdout, /^usage: npm run \w+ -- .*\n[\s\S]+\n {2}--[\s\S]+\nExample: npm run /);
    const wrong = run(tool, '--colour');
    assert.is(wrong.status, 2);
    assert.match(wrong.stderr, /--colour/);
    assert.not.match(wrong.stderr, /\n {4}at /);
  });
}

test.run();
