/** Tests the test runner on generated test files: failures, retries and summary lines. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from './suite.ts';

const RUNNER = fileURLToPath(new URL('./run.js', import.meta.url));

/**
 * Returns the source of a file that prints the result of one test. `fails` is an expression over `life`, the
 * number of times the file has run.
 */
const testSource = (fails: string): string => `
  import { appendFileSync, readFileSync } from 'node:fs';
  const lives = new URL(import.meta.url + '.lives');
  appendFileSync(lives, '.');
  const life = readFileSync(lives, 'utf8').length;
  const failed = ${fails};
  console.log('life ' + life + ' of it');
  console.log('  Total:     1\\n  Passed:    ' + (failed ? 0 : 1));
  process.exitCode = failed ? 1 : 0;
`;

function run(files: Readonly<Record<string, string>>): { status: number | null; lines: string[] } {
  const root = mkdtempSync(join(tmpdir(), 'kvorum-runner-'));
  try {
    for (const [name, fails] of Object.entries(files)) writeFileSync(join(root, name), testSource(fails));
    writeFileSync(join(root, 'package.json'), '{"type":"module"}');
    const env = { ...process.env, KVORUM_TEST_ROOT: root, NODE_V8_COVERAGE: undefined };
    const { status, stdout } = spawnSync(process.execPath, [RUNNER], { env, encoding: 'utf8' });
    return { status, lines: stdout.trim().split('\n') };
  } finally {
    rmSync(root, { recursive: true });
  }
}

test('a slow test that fails once passes by its second run, and both are shown', () => {
  const { status, lines } = run({ 'a.test.js': 'false', 'b.slow.test.js': 'life === 1' });
  assert.is(status, 0);
  assert.equal(lines.slice(-2), ['retried: 1', '2 passed, 0 failed']);
  assert.ok(lines.includes('life 1 of it'), 'what the first run printed');
  assert.ok(lines.some((line) => line.startsWith('ok   b.slow.test.js')));
});

test('a slow test that fails twice fails', () => {
  const { status, lines } = run({ 'b.slow.test.js': 'true' });
  assert.is(status, 1);
  assert.equal(lines.slice(-3), ['failed: b.slow.test.js', 'retried: 1', '0 passed, 1 failed']);
  assert.ok(lines.includes('life 1 of it') && lines.includes('life 2 of it'));
});

test('a quick test has one chance', () => {
  const { status, lines } = run({ 'a.test.js': 'life === 1' });
  assert.is(status, 1);
  assert.equal(lines.slice(-2), ['failed: a.test.js', '0 passed, 1 failed']);
});

test.run();
