/** Tests that the chart is well-formed XML for any input and that bar lengths match the values. */

import * as assert from 'uvu/assert';
import { drawChart, escapeXml, LogScale, shortNumber } from '../../../bench/cases/engine/chart.ts';
import type { BenchResult } from '../../../bench/harness/result.ts';
import { test } from '../../support/suite.ts';
import { assertWellFormed } from './well_formed.ts';

const row = (peer: string, name: string, opsPerSecond: number): BenchResult => ({
  peer,
  case: name,
  opsPerSecond,
});
const widths = (svg: string): number[] =>
  [...svg.matchAll(/<rect [^>]*width="([\d.]+)" height="13"/g)].map((match) => Number(match[1]));

test('draws one log-scale bar per engine and case in the benchmark chart', () => {
  const svg = drawChart(
    [
      row('kvorum', 'embedded first get 100k', 100_000),
      row('lmdb', 'embedded first get 100k', 10_000),
      row('kvorum', 'embedded put os', 1_000_000),
      row('kvorum', 'cluster put 1', 5),
    ],
    'a machine',
  );
  assertWellFormed(svg);
  const [put, get, lmdb, ...more] = widths(svg);
  assert.equal(more, []);
  assert.ok(Math.abs(get! / put! - 2 / 3) < 0.01, `${get} is two thirds of ${put}`);
  assert.ok(Math.abs(lmdb! / put! - 1 / 3) < 0.01, `${lmdb} is a third of ${put}`);
  assert.match(svg, '>1.00 M/s<');
  assert.match(svg, 'a machine');
  assert.not.match(svg, 'cluster');
});

test('escapes names in the benchmark chart, and shows byte counts when known', () => {
  const odd: BenchResult = { ...row('a<b>&"c"', 'embedded scan', 2e6), mbPerSecond: 2_080 };
  const svg = drawChart([odd], 'x < y & "z"');
  assertWellFormed(svg);
  assert.match(svg, 'a&lt;b&gt;&amp;&quot;c&quot;');
  assert.match(svg, '2.00 M/s  (2080 MB/s)');
  assert.is(escapeXml(`<&>"`), '&lt;&amp;&gt;&quot;');
});

test('omits rows without a rate from the benchmark chart, and draws no bars without data', () => {
  for (const results of [
    [],
    [{ peer: 'kvorum', case: 'embedded scan' }],
    [row('kvorum', 'embedded scan', 0)],
  ]) {
    const svg = drawChart(results, '');
    assertWellFormed(svg);
    assert.equal(widths(svg), []);
  }
});

test("the benchmark chart is self-contained and follows the page's color scheme", () => {
  const svg = drawChart([row('kvorum', 'embedded scan', 1e6)], '');
  assert.match(svg, 'prefers-color-scheme: dark');
  assert.not.match(svg.replace('http://www.w3.org/2000/svg', ''), /https?:|@import|@font-face|<script|href/);
});

test('abbreviates numbers in the benchmark chart', () => {
  const cases: [number, string][] = [
    [0.5, '0.50'],
    [999, '999'],
    [999.7, '1.00 K'],
    [10_000, '10.0 K'],
    [412_300, '412 K'],
    [999_900, '1.00 M'],
    [12_345_678, '12.3 M'],
  ];
  for (const [value, expected] of cases) assert.is(shortNumber(value), expected);
});

test('starts a chart axis at a power of ten below the values and ends it at the maximum', () => {
  const scale = new LogScale([2_000, 400_000]);
  assert.equal(scale.decades, [1_000, 10_000, 100_000]);
  assert.is(scale.at(1_000), 0);
  assert.ok(Math.abs(scale.at(400_000) - 1) < 1e-9);
  assert.equal(new LogScale([1_200]).decades, [100, 1_000], 'the least value has a bar to be seen');
});

test.run();
