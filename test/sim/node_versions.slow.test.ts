/** Tests Kvorum on the other supported version of Node: 26, or 20 if this is 26. */
// needs: node20, node26
import { spawnSync } from 'node:child_process';
import { delimiter, dirname } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../support/binaries.ts';
import { test } from '../support/suite.ts';

const SCENARIO_SCRIPT = fileURLToPath(new URL('./life.js', import.meta.url));
const RUNNER = fileURLToPath(new URL('../support/runner/main.js', import.meta.url));
const SEEDS = ['1', '2', '3', '4', '5', '6'];
const LIMIT_MS = 240_000;

/** Returns the output of a script. `node` means the same version in its child processes. */
function run(node: string, ...args: string[]): string {
  const env = { ...process.env, PATH: `${dirname(node)}${delimiter}${process.env['PATH']}` };
  const { status, stdout, stderr, error } = spawnSync(node, args, {
    env,
    encoding: 'utf8',
    timeout: LIMIT_MS,
  });
  assert.is(status, 0, `${error?.message ?? ''} ${stdout} ${stderr}`);
  return stdout;
}

const major = process.version.startsWith('v26.') ? '20' : '26';
const other = requireBinaries([`node${major}`])?.[`node${major}`];

if (other !== undefined) {
  test(`simulations give the same traces on Node ${major} as on ${process.version}`, () => {
    assert.match(run(other, '--version'), `v${major}.`);
    assert.is(run(other, SCENARIO_SCRIPT, ...SEEDS), run(process.execPath, SCENARIO_SCRIPT, ...SEEDS));
  });

  // Releases of Node differ in their buffers, files, threads and sockets.
  test(`passes the quick tests of threads, embedded stores and the log when run on Node ${major}`, () => {
    run(other, RUNNER, '--quick', '--no-skips', 'threads', 'embedded', 'storage/log');
    run(other, RUNNER, '--no-skips', 'embedded.slow', 'readers_stress_short');
  });
}

test.run();
