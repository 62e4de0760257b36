/** Tests the verdicts on a benchmark's results, which need both sides from the same run. */

import * as assert from 'uvu/assert';
import { BARS, type Bar, evaluateBar, standings } from '../../../bench/harness/bars.ts';
import { test } from '../../support/suite.ts';

const put = (peer: string, opsPerSecond: number) => ({ peer, case: 'put', opsPerSecond });
const memory = (peer: string, rssMb: number, name = 'put') => ({ peer, case: name, rssMb });
const of = { peer: 'kvorum', case: 'put' };
const besideEtcd: Bar = { of, over: { peer: 'etcd', case: 'put' }, metric: 'rssMb' };

test('calls a rate ahead of a peer only when it is higher', () => {
  const rows = [put('kvorum', 990), put('etcd', 495), put('redis', 1_000), memory('lmdb', 1)];
  assert.equal(standings([...rows, { ...put('kvorum', 1), case: 'alone' }]), [
    'put: ahead of etcd (2.00x), behind redis (0.99x)',
  ]);
});

test('calls a cost ahead of a peer only when it is lower', () => {
  const beside = (rssMb: number) => evaluateBar(besideEtcd, [memory('kvorum', rssMb), memory('etcd', 100)]);
  assert.is(beside(99), 'put, memory of kvorum: ahead of etcd (0.99x)');
  assert.is(beside(101), 'put, memory of kvorum: behind etcd (1.01x)');
});

test('meets a fixed target at its value, and misses it beyond', () => {
  const limit: Bar = { of, over: 1_024, metric: 'rssMb' };
  assert.match(evaluateBar(limit, [memory('kvorum', 1_024)])!, '1,024 MiB, meets the target of 1,024');
  assert.match(evaluateBar(limit, [memory('kvorum', 1_025)])!, 'misses');
  const rate: Bar = { of, over: 1_000, metric: 'opsPerSecond' };
  assert.match(evaluateBar(rate, [put('kvorum', 1_000)])!, 'meets');
  assert.match(evaluateBar(rate, [put('kvorum', 999)])!, 'misses');
});

test('gives only the ratio between two cases of one system', () => {
  const bar: Bar = { ...besideEtcd, over: { peer: 'kvorum', case: 'get' } };
  const rows = [memory('kvorum', 30), memory('kvorum', 20, 'get')];
  assert.is(evaluateBar(bar, rows), 'put, memory of kvorum: 1.50x that of "get"');
});

test('gives no benchmark verdict when either side is unmeasured', () => {
  assert.is(evaluateBar(besideEtcd, [memory('kvorum', 1)]), undefined);
  assert.is(evaluateBar(besideEtcd, [memory('etcd', 1)]), undefined);
  for (const bar of BARS) assert.is(evaluateBar(bar, []), undefined);
});

test.run();
