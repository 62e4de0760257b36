/** The part `tenants` does real work under crashes, passes its checkers, and is deterministic. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { type RunOptions, runSeed } from './harness/run.ts';
import { runWithOtherStacks } from './other_stacks.ts';

const OPTIONS: RunOptions = {
  seed: 3,
  ops: 300,
  nodes: 3,
  parts: ['tenants'],
  kinds: ['crash', 'moveLeader'],
};
const run = await runSeed(OPTIONS);

test('passes with work for every checker when nodes crash', () => {
  assert.is(run.failure, undefined);
  const counts = run.stats.tenants ?? {};
  assert.is(counts['final checks'], 1);
  for (const kind of [
    'claims in groups',
    'full rate windows',
    'results',
    'waits',
    'log pages',
    'consumed entries',
    'trimmed entries',
    'overtaken readers',
    'ended cache entries',
    'keys beside a cache',
    'cache hits',
    'joined calls',
    'jobs claimed ahead',
    'seats handed over',
    'dropped queue caches',
  ])
    assert.ok((counts[kind] ?? 0) >= 3, `${kind}: ${counts[kind]}`);
});

test('gives the same trace when a run with tenants is repeated with other stacks', async () => {
  assert.is((await runWithOtherStacks(OPTIONS)).hash, run.hash);
});

test.run();
