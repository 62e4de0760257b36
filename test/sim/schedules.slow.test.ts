/** The part `schedules` does real work under wrong clocks, passes its checkers, and is deterministic. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { type RunOptions, runSeed } from './harness/run.ts';
import { runWithOtherStacks } from './other_stacks.ts';

const OPTIONS: RunOptions = {
  seed: 1,
  ops: 60,
  nodes: 3,
  parts: ['schedules'],
  kinds: ['clockJump', 'pause'],
};
const run = await runSeed(OPTIONS);

test('passes with work for every checker when clocks step by hours', () => {
  assert.is(run.failure, undefined);
  assert.ok((run.stats.faults['clockJump'] ?? 0) >= 6);
  const counts = run.stats.schedules ?? {};
  assert.is(counts['final checks'], 1);
  for (const kind of [
    'schedule writes',
    'scheduled runs',
    'lost answers with jobs',
    'dead letters',
    'requested runs',
  ])
    assert.ok((counts[kind] ?? 0) >= 5, `${kind}: ${counts[kind]}`);
});

test('sets a clock right that has drifted, before it expects runs at their times', async () => {
  const steps = [1, 2, 3].map(
    (node) => ({ kind: 'clockDrift', id: node, atMs: 100, durationMs: 12_000, node, rate: 0.9 }) as const,
  );
  assert.is((await runSeed({ ...OPTIONS, faults: { version: 1, steps } })).failure, undefined);
});

test('gives the same trace when a run with schedules is repeated with other stacks', async () => {
  assert.is((await runWithOtherStacks(OPTIONS)).hash, run.hash);
});

test.run();
