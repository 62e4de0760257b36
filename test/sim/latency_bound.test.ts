/** Tests the bound on a call's latency beside a slow minority. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { LatencyBound } from './harness/invariants/latency_bound.ts';

function boundAfter(...healthyMs: number[]): LatencyBound {
  const bound = new LatencyBound();
  for (const tookMs of healthyMs) bound.healthy('put', tookMs);
  return bound;
}

test('allows three times the least healthy latency and a floor when the fault is clear', () => {
  const bound = boundAfter(900, 10, 20);
  assert.is(bound.judge('put', 280, 0), undefined);
  assert.is(bound.judge('put', 281, 0), 'put takes 281 ms (10.0 ms in the healthy cluster, 280 ms allowed)');
});

test('allows each step of a call to meet the delay, but no more, when the fault is mild', () => {
  assert.is(boundAfter(10).judge('put', 1_380, 50), undefined);
  assert.match(boundAfter(10).judge('put', 1_381, 50) ?? '', '1380 ms allowed');
});

test('passes no call when its reference is missing or slow', () => {
  assert.throws(() => boundAfter(10).judge('get', 1, 2), /get was not measured/);
  assert.is(boundAfter(2_000).judge('put', 1, 2), 'put took 2000.0 ms in the healthy cluster');
});

test.run();
