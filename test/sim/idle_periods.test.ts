/**
 * Tests idle periods. Each starts after its number of calls, their durations add up to the total, and clients
 * pause during them.
 */

import * as assert from 'uvu/assert';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { test } from '../support/suite.ts';
import { IdlePeriods } from './harness/load/workload.ts';
import { drawPace } from './harness/run.ts';

const OPS = 200;

/** Returns the virtual time that one client needs for all calls, if only idle periods take time. */
function elapsedTime(totalMs: number, seed: number): { readonly ms: number; readonly inTheMiddle: number } {
  const lulls = new IdlePeriods(totalMs, OPS, new SeededRandom(seed));
  const random = new SeededRandom(seed).fork('client');
  let nowMs = 1_000;
  let inTheMiddle = 0;
  for (let call = 0; call < OPS; call++) {
    lulls.countCall(nowMs);
    nowMs += lulls.quietMs(nowMs, random);
    if (lulls.quietMs(nowMs, random) > 0) inTheMiddle++;
  }
  // Wait for the rest of the last idle period.
  for (let left = lulls.quietMs(nowMs, random); left > 1e-6; left = lulls.quietMs(nowMs, random))
    nowMs += left;
  return { ms: nowMs - 1_000, inTheMiddle };
}

test('simulated idle periods last their full duration, even when calls interrupt them', () => {
  let inTheMiddle = 0;
  for (let seed = 1; seed <= 50; seed++) {
    const run = elapsedTime(60_000, seed);
    assert.ok(Math.abs(run.ms - 60_000) < 1, `seed ${seed}: ${run.ms} ms`);
    inTheMiddle += run.inTheMiddle;
  }
  assert.ok(inTheMiddle > 10, 'some calls are made in the middle of a lull');
});

test('a simulated client never waits when no idle time is configured', () => {
  assert.is(elapsedTime(0, 1).ms, 0);
});

test('most simulation runs have no idle periods, and some have long ones', () => {
  const paces = Array.from({ length: 400 }, (_, seed) => drawPace(new SeededRandom(seed)));
  const long = paces.filter(({ lullMs }) => lullMs > 0).length;
  assert.ok(long > 80 && long < 160, `${long} of 400`);
  for (const { busyMs, lullMs } of paces) assert.ok(busyMs <= 8 && lullMs <= 120);
});

test.run();
