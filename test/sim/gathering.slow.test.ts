/** Tests that simulated trees gather their values, also beside kills, reclaims and full disks. */
import * as assert from 'uvu/assert';
import { Gathering } from '../../src/storage/tables/compaction/gathering.ts';
import { test } from '../support/suite.ts';
import { runSeed } from './harness/run.ts';

test('keeps every guarantee when values are gathered beside kills, reclaims and full disks', async () => {
  const { next } = Gathering.prototype;
  let steps = 0;
  Gathering.prototype.next = function (...given) {
    const step = next.apply(this, given);
    if (step?.reason === 'gather') steps++;
    return step;
  };
  try {
    for (const seed of [1, 2]) {
      const kinds = ['crash', 'powerCutAt', 'noSpace', 'spaceTaken'] as const;
      const run = await runSeed({ seed, ops: 2_000, parts: ['nested', 'reclaims', 'pages'], kinds });
      assert.is(run.failure?.message, undefined);
    }
  } finally {
    Gathering.prototype.next = next;
  }
  assert.ok(steps >= 2, `${steps} steps`);
});

test.run();
