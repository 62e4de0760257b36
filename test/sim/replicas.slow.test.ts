/** The part `replicas` does real work under faults, passes its checkers, and is deterministic. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { type RunOptions, runSeed } from './harness/run.ts';

const OPTIONS: RunOptions = {
  seed: 1,
  ops: 1_500,
  nodes: 3,
  parts: ['replicas'],
  kinds: ['moveLeader'],
  config: { storage: { segmentSizeBytes: 64 * 1024, logRetainBytes: 0 } },
};
const run = await runSeed(OPTIONS);

test('passes with replicas that join, resume, fall behind the log and refuse reads when faults occur', () => {
  assert.is(run.failure, undefined);
  const counts = run.stats.replicas ?? {};
  const kinds = ['joins', 'resumed copies', 'snapshots installed while open', 'STALE refusals'];
  for (const kind of [...kinds, 'successful calls', 'compared at the end'])
    assert.ok((counts[kind] ?? 0) > 0, `no ${kind}: ${JSON.stringify(counts)}`);
});

test('gives the same trace when a run with replicas is repeated', async () => {
  const again = await runSeed(OPTIONS);
  assert.is(again.hash, run.hash);
  assert.equal(again.stats, run.stats);
});

test.run();
