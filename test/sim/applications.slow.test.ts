/** The part `applications` does real work under faults, passes its checkers, and is deterministic. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { type RunOptions, runSeed } from './harness/run.ts';
import { runWithOtherStacks } from './other_stacks.ts';

const OPTIONS: RunOptions = {
  seed: 1,
  ops: 1_200,
  nodes: 3,
  parts: ['applications'],
  kinds: ['crash', 'moveLeader'],
};
const run = await runSeed(OPTIONS);

test('passes with work for every checker when applications run under faults', () => {
  assert.is(run.failure, undefined);
  assert.ok(run.stats.starts > 3, 'a node was restarted');
  const counts = run.stats.applications ?? {};
  for (const kind of [
    'commits',
    'record writes',
    'index entries',
    'acknowledged jobs',
    'counted jobs',
    'mirror states',
  ])
    assert.ok((counts[kind] ?? 0) >= 10, `${kind}: ${counts[kind]}`);
});

test('gives the same trace when a run with applications is repeated with other stacks', async () => {
  const again = await runWithOtherStacks(OPTIONS);
  assert.is(again.hash, run.hash);
  assert.equal(again.stats, run.stats);
});

test('works off the queues when clients may not nest transactions', async () => {
  const config = { limits: { maxTxnDepth: 0 } };
  const { failure, stats } = await runSeed({ ...OPTIONS, ops: 300, config });
  assert.is(failure, undefined);
  assert.ok((stats.applications?.['acknowledged jobs'] ?? 0) > 0);
});

test.run();
