/**
 * Tests that a measurement interval stops at its limit for every kind of operation, and that result rows
 * report medians.
 */

import * as assert from 'uvu/assert';
import { overlapMs } from '../../../bench/cases/engine/gc.ts';
import {
  type Operation,
  scaleRate,
  type TimedRun,
  timeOperations,
  toResult,
  toTimedRun,
} from '../../../bench/cases/engine/timed_run.ts';
import { LatencyHistogram } from '../../../bench/harness/latency.ts';
import { test } from '../../support/suite.ts';

const NO_TIME_LIMIT = Number.POSITIVE_INFINITY;

function operations(seen: number[]): Operation[] {
  return [
    { kind: 'now', run: (n) => seen.push(n) },
    { kind: 'promise', run: async (n) => seen.push(n) },
    { kind: 'read', run: async (n) => Uint8Array.of(n), check: (n, answer) => seen.push(n, answer![0]!) },
  ];
}

test('runs the requested number of benchmark operations in sequence', async () => {
  const [now, promise, read] = operations([]).map(({ kind }) => kind);
  assert.equal([now, promise, read], ['now', 'promise', 'read']);
  for (const [i, expected] of [
    [7, 8, 9],
    [7, 8, 9],
    [7, 7, 8, 8, 9, 9],
  ].entries()) {
    const seen: number[] = [];
    const limit = { operations: 3, seconds: NO_TIME_LIMIT };
    const stretch = await timeOperations(operations(seen)[i]!, 7, limit);
    assert.equal(seen, expected);
    assert.is(stretch.operations, 3);
    assert.is(stretch.latency.count, 3);
    assert.ok(stretch.endedMs >= stretch.startedMs);
  }
});

test('ends a benchmark run when its time limit is reached', async () => {
  for (const operation of operations([])) {
    const stretch = await timeOperations(operation, 0, { operations: 1e9, seconds: 0.002 });
    assert.ok(stretch.operations > 0);
    assert.ok(stretch.endedMs - stretch.startedMs >= 2);
  }
});

test('aborts a benchmark run when an operation fails or returns a wrong result', async () => {
  const wrong = (): never => {
    throw new Error('wrong');
  };
  const failing: Operation[] = [
    { kind: 'now', run: wrong },
    { kind: 'promise', run: async () => wrong() },
    { kind: 'read', run: async () => undefined, check: wrong },
  ];
  for (const operation of failing) {
    let message = '';
    try {
      await timeOperations(operation, 0, { operations: 1, seconds: 1 });
    } catch (error) {
      message = String(error);
    }
    assert.is(message, 'Error: wrong');
  }
});

test('reports medians, bytes per second and GC share in a benchmark result', () => {
  const stretches: TimedRun[] = [1_000, 4_000, 2_000].map((count, i) => ({
    ...toTimedRun(count, 0, 1_000),
    gcPercent: i,
  }));
  const row = toResult('kvorum', 'a case', stretches, { note: 'n', bytesPerOperation: 1_040, rssMb: 7 });
  assert.is(row.opsPerSecond, 2_000);
  assert.is(row.mbPerSecond, 2.08);
  assert.is(row.gcPercent, 1);
  assert.is(row.rssMb, 7);
  assert.is(row.p99Us, undefined, 'no samples, no percentiles');
  assert.is(scaleRate(stretches[0]!, 10).opsPerSecond, 10_000);
});

test('reports percentiles when a benchmark run has latency samples', () => {
  const latency = new LatencyHistogram();
  latency.recordMs(1);
  const row = toResult('kvorum', 'a case', [toTimedRun(1, 0, 1, latency)], { note: '' });
  assert.ok(Math.abs(row.p50Us! - 1_000) < 16);
  assert.not.ok('mbPerSecond' in row);
  assert.not.ok('gcPercent' in row);
});

test('counts only the GC time that overlaps the measured interval', () => {
  const span = (startTime: number, duration: number) => ({ startTime, duration });
  const spans = [span(0, 5), span(8, 4), span(15, 1), span(18, 10), span(40, 1)];
  assert.is(overlapMs(spans, 10, 20), 2 + 1 + 2);
  assert.is(overlapMs([], 10, 20), 0);
});

test.run();
