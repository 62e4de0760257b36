/**
 * Runs the scripts in scenarios/ and compares their output with the golden files. `REWRITE=1 node
 * build/test/raft/scenarios.test.js` regenerates the files. Review the diff before committing.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { runScenario } from './scenario.ts';

const folder = join(process.cwd(), 'test', 'raft', 'scenarios');
const files = readdirSync(folder).filter((name) => name.endsWith('.txt'));
assert.ok(files.length > 0, `no scenario in ${folder}`);

for (const name of files) {
  test(`produces the expected Raft behavior for the scenario script ${name}`, () => {
    const file = join(folder, name);
    const golden = readFileSync(file, 'utf8');
    const now = runScenario(golden);
    if (process.env['REWRITE'] === '1') writeFileSync(file, now);
    else assert.fixture(now, golden);
  });
}

test('fails a Raft scenario script that has an unknown command', () => {
  assert.throws(() => runScenario('start 1\nfly 1'), /unknown command fly/);
});

test.run();
