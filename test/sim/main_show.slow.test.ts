/**
 * Tests `npm run harness -- sim --shrink --timeline FILE --html FILE`, from argument parsing to the output
 * files.
 */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import type { FaultPlan } from './harness/faults/fault_plan.ts';
import { parseSimArgs, runOne, showRun } from './harness/main.ts';

const plan: FaultPlan = {
  version: 1,
  steps: [{ kind: 'partition', id: 1, atMs: 20, durationMs: 400, minority: ['leader'] }],
};

test('the simulator shows a run as text and as HTML, and recording does not change it', async () => {
  const directory = temporaryDirectory();
  const timeline = join(directory, 't.txt');
  const html = join(directory, 't.html');
  const words = parseSimArgs([
    '--ops',
    '80',
    '--nodes',
    '3',
    '--shrink',
    '--timeline',
    timeline,
    '--html',
    html,
  ]);
  const result = await runOne(words, 11, plan);
  assert.ok(result.ok, result.failure?.message);
  const recorded = await runOne(words, 11, plan, true);
  assert.is(recorded.hash, result.hash);
  const told = await showRun(words, 11, result);
  assert.is(told, `written: ${timeline}\nwritten: ${html}\n`, 'what did not fail is not shrunk');
  const text = readFileSync(timeline, 'utf8');
  assert.match(text, /^seed 11, 80 calls, 3 nodes, 1 faults\n/);
  for (const part of ['FAULT partition', 'FAULT link to node-', 'role leader in term 1', '[ok: revision'])
    assert.ok(text.includes(part), part);
  assert.match(readFileSync(html, 'utf8'), /<title>Seed 11: nothing was violated<\/title>/);
});

test('the simulator rejects shrinking or showing more than one seed', () => {
  for (const word of [['--shrink'], ['--timeline', 'x'], ['--html', 'x']]) {
    assert.throws(
      () => parseSimArgs(['--seeds', '2', ...word]),
      (error: unknown) => error instanceof KvError && error.code === 'INVALID_ARGUMENT',
    );
  }
  assert.is(parseSimArgs(['--shrink']).shrink, true);
  assert.is(parseSimArgs(['--seeds', '2']).shrink, false);
});

test.run();
