/** Tests that the benchmark comparison reports a difference between two versions only if all rounds agree. */
import * as assert from 'uvu/assert';
import { compareRounds } from '../../bench/compare.ts';
import { test } from '../suite.ts';

const rounds = (rates: number[], name = 'put', peer = 'kvorum') =>
  rates.map((opsPerSecond) => ({ peer, case: name, opsPerSecond }));
const verdict = (before: number[], now: number[]) => compareRounds(rounds(before), rounds(now))[0]?.verdict;

test('a verdict needs three rounds that do not overlap, and a difference of five per cent', () => {
  assert.is(verdict([100, 110, 105], [80, 90, 85]), 'slower');
  assert.is(verdict([80, 90, 85], [100, 110, 105]), 'faster');
  assert.is(verdict([100, 110, 105], [80, 101, 85]), 'within the noise');
  assert.is(verdict([100, 100, 100], [99, 99, 99]), 'within the noise');
  assert.is(verdict([100], [50]), 'within the noise');
});

test('rows of other peers and cases of only one version are left out', () => {
  const now = [...rounds([3, 1, 2]), ...rounds([9], 'new'), ...rounds([50, 60], 'put', 'lmdb')];
  assert.equal(compareRounds(rounds([4, 6, 5]), now), [
    { case: 'put', before: 5, now: 2, verdict: 'slower' },
  ]);
});

test.run();
