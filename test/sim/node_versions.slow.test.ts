/**
 * Tests that a seed produces the same run on the other supported Node version, if npm can fetch that version.
 */
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';

const SCENARIO_SCRIPT = fileURLToPath(new URL('./life.js', import.meta.url));
const SEEDS = ['1', '2', '3', '4', '5', '6'];
const LIMIT_MS = 240_000;

function hashes(command: string, args: readonly string[]): string[] {
  const { status, stdout, stderr, error } = spawnSync(command, [...args, SCENARIO_SCRIPT, ...SEEDS], {
    encoding: 'utf8',
    timeout: LIMIT_MS,
  });
  assert.is(status, 0, `${error?.message ?? ''} ${stderr}`);
  return stdout.trim().split('\n');
}

function versionOf(args: readonly string[]): string | undefined {
  const { status, stdout } = spawnSync('npx', [...args, '--version'], {
    encoding: 'utf8',
    timeout: LIMIT_MS,
  });
  return status === 0 ? stdout.trim() : undefined;
}

const otherMajor = process.version.startsWith('v24.') ? '20' : '24';
const npxArgs = ['-y', '-p', `node@${otherMajor}`, 'node'];
const version = versionOf(npxArgs);

if (version === undefined || !version.startsWith(`v${otherMajor}.`)) {
  console.log(`skipped: npm can't get node@${otherMajor} here`);
} else {
  test(`the same seeds give the same traces on Node ${version} as on ${process.version}`, () => {
    assert.equal(hashes('npx', npxArgs), hashes(process.execPath, []));
  });
}

test.run();
