/** Runs @keyv/test-suite under vitest, in a temporary project so that vitest leaves no cache behind. */
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const SUITE_TESTS = 42;

test("passes Keyv's suite when the store is embedded", () => {
  const cwd = temporaryDirectory();
  const suite = new URL('./keyv_suite.js', import.meta.url).href;
  writeFileSync(join(cwd, 'keyv.test.mjs'), `import ${JSON.stringify(suite)};`);
  // Node loads the store as it is: vitest would transform each of its modules.
  const config =
    'export default { test: { testTimeout: 30_000, server: { deps: { external: [/\\.js$/] } } } };';
  writeFileSync(join(cwd, 'vitest.config.mjs'), config);
  const vitest = fileURLToPath(new URL('vitest.mjs', import.meta.resolve('vitest/package.json')));
  const args = [vitest, 'run', '--reporter=default', '--reporter=json', '--outputFile=report.json'];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd, timeout: 120_000 });
  assert.is(status, 0, `${stdout}${stderr}`);
  const { numPassedTests, numTotalTests } = JSON.parse(readFileSync(join(cwd, 'report.json'), 'utf8'));
  assert.is(numPassedTests, numTotalTests);
  assert.ok(numPassedTests >= SUITE_TESTS, `only ${numPassedTests} tests ran`);
});

test.run();
