/** Tests that the benchmark comparison tells a difference between two versions from noise. */
import * as assert from 'uvu/assert';
import { compareRounds } from '../../../bench/harness/compare.ts';
import { pairedRatio } from '../../../bench/harness/paired_ratio.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';

const rounds = (rates: number[], name = 'put', peer = 'kvorum') =>
  rates.map((opsPerSecond) => ({ peer, case: name, opsPerSecond }));
const verdict = (before: number[], now: number[]) => compareRounds(rounds(before), rounds(now))[0]?.verdict;

test('reports a benchmark change only when it is significant and at least 5%', () => {
  assert.is(verdict([100, 110, 105, 95], [80, 90, 85, 75]), 'slower');
  assert.is(verdict([80, 90, 85, 75], [100, 110, 105, 95]), 'faster');
  assert.is(verdict([100, 110, 105], [80, 101, 85]), 'within the noise');
  assert.is(verdict([100, 100, 100], [99, 99, 99]), 'within the noise');
  assert.is(verdict([100], [50]), 'within the noise');
});

test('detects a benchmark regression despite a slowdown that affects both versions', () => {
  assert.is(verdict([100, 50, 200, 70, 140], [85, 42, 171, 60, 118]), 'slower');
});

test('computes the confidence interval by a paired t-test on logarithms', () => {
  const { ratio, low, high } = pairedRatio([Math.E, Math.E ** 2, Math.E ** 3], [1, 1, 1]);
  // The mean is 2, its standard error 1 / sqrt(3), and t is 9.925.
  assert.equal(
    [ratio, low, high].map((value) => Math.log(value).toFixed(2)),
    ['2.00', '-3.73', '7.73'],
  );
});

test('detects a 20% regression in 12 rounds with 10% noise, with few false positives', () => {
  const random = seeded(1);
  const rates = (mean: number) => Array.from({ length: 12 }, () => mean * (0.83 + 0.34 * random()));
  const slower = (mean: number) =>
    Array.from({ length: 500 }, () => verdict(rates(100), rates(mean))).filter((v) => v === 'slower').length;
  assert.ok(slower(80) > 475);
  assert.ok(slower(100) < 10);
});

test('excludes other databases and cases of only one version from a benchmark comparison', () => {
  const now = [...rounds([3, 1, 2]), ...rounds([9], 'new'), ...rounds([50, 60], 'put', 'lmdb')];
  const compared = compareRounds(rounds([6, 2, 4]), now);
  assert.equal(
    compared.map((row) => [row.case, row.before, row.now, row.verdict]),
    [['put', 4, 2, 'slower']],
  );
});

test('compares the median memory of two versions, and omits a figure that one lacks', () => {
  const using = (sizes: number[]) => sizes.map((rssMb) => ({ ...rounds([1])[0]!, rssMb }));
  const [row] = compareRounds(
    using([9, 7, 8]),
    using([1, 3, 2]).map((one) => ({ ...one, cpuMs: 1 })),
  );
  assert.equal([row?.rssMb, row?.cpuMs], [[8, 2], undefined]);
});

test.run();
