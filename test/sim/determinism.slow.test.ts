/** Tests that a seed produces the same run in this process, in another process, and after other runs. */
import { execFileSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { scenarioHash } from './life.ts';

const SCENARIO_SCRIPT = fileURLToPath(new URL('./life.js', import.meta.url));

/** Computes the trace hashes of the seeds in a child process. */
function hashesInChildProcess(seeds: readonly number[]): string[] {
  return execFileSync(process.execPath, [SCENARIO_SCRIPT, ...seeds.map(String)], { encoding: 'utf8' })
    .trim()
    .split('\n');
}

test('a simulation gives the same trace for the same seed, within and across processes', async () => {
  const first = await scenarioHash(1);
  const other = await scenarioHash(2);
  assert.is.not(first, other, 'another seed is another run');
  assert.is(await scenarioHash(1), first);
  assert.is(await scenarioHash(2), other);
  assert.equal(hashesInChildProcess([2, 1]), [other, first]);
});

test('recording a trace does not change a simulation', async () => {
  assert.is(await scenarioHash(3, { record: true }), await scenarioHash(3));
});

test.run();
