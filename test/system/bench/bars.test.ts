/**
 * Tests that a performance target is evaluated from a single run, and only if that run measured both sides.
 */

import * as assert from 'uvu/assert';
import { BARS, type Bar, evaluateBar } from '../../../bench/harness/bars.ts';
import { test } from '../../support/suite.ts';

const put = (peer: string, opsPerSecond: number) => ({ peer, case: 'put', opsPerSecond });
const ratio: Bar = {
  of: { peer: 'kvorum', case: 'put' },
  over: { peer: 'etcd', case: 'put' },
  metric: 'opsPerSecond',
  is: 'at least',
  required: 3,
};

test('a benchmark ratio passes at or above its target, and fails below it', () => {
  const met = evaluateBar(ratio, [put('kvorum', 3_000), put('etcd', 1_000)]);
  assert.is(met?.met, true);
  assert.is(met?.text, 'put: kvorum / etcd, throughput: 3.00x (wanted: at least 3.00x)');
  assert.is(evaluateBar(ratio, [put('kvorum', 2_999), put('etcd', 1_000)])?.met, false);
});

test('a fixed benchmark target can be an upper limit', () => {
  const bar: Bar = { of: { peer: 'kvorum', case: 'm' }, metric: 'rssMb', is: 'at most', required: 1_024 };
  assert.is(evaluateBar(bar, [{ peer: 'kvorum', case: 'm', rssMb: 1_025 }])?.met, false);
  const met = evaluateBar(bar, [{ peer: 'kvorum', case: 'm', rssMb: 512 }]);
  assert.is(met?.met, true);
  assert.is(met?.text, 'm: kvorum, memory: 512 MiB (wanted: at most 1,024 MiB)');
});

test('compares a benchmark with the best competitor, and ignores unmeasured ones', () => {
  const best: Bar = { ...ratio, over: ['etcd', 'lmdb', 'js-map'].map((peer) => ({ peer, case: 'put' })) };
  const rows = [put('kvorum', 3_000), put('etcd', 500), put('lmdb', 1_500)];
  const verdict = evaluateBar(best, rows);
  assert.is(verdict?.value, 2);
  assert.is(verdict?.met, false);
  assert.match(verdict!.text, 'put: kvorum / lmdb (best of etcd, lmdb), throughput: 2.00x');
  assert.is(evaluateBar(best, [put('kvorum', 3_000)]), undefined);
});

test('describes every benchmark target with its case name and no undefined field', () => {
  for (const bar of BARS) {
    const over = bar.over === undefined ? [] : 'peer' in bar.over ? [bar.over] : bar.over;
    const rows = [bar.of, ...over].map((which) => ({ ...which, [bar.metric]: bar.required }));
    const text = evaluateBar(bar, rows)?.text ?? '';
    assert.match(text, bar.of.case);
    assert.not.match(text, 'undefined');
  }
});

test('gives no benchmark verdict when either side is unmeasured', () => {
  assert.is(evaluateBar(ratio, [put('kvorum', 3_000)]), undefined);
  assert.is(evaluateBar(ratio, [put('etcd', 3_000)]), undefined);
  for (const bar of BARS) assert.is(evaluateBar(bar, []), undefined);
});

test.run();
