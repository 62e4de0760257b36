/** Tests the write throttle, which replaces long write stalls with short delays. */

import * as assert from 'uvu/assert';
import { memtablePressure, WriteThrottle } from '../../src/storage/engine/write_throttle.ts';
import { test } from '../support/suite.ts';

/** Writes for `ms` as fast as the throttle allows. Returns the bytes admitted and the longest delay. */
function write(
  throttle: WriteThrottle,
  fromMs: number,
  ms: number,
  chunk: number,
): { bytes: number; longestMs: number } {
  let bytes = 0;
  let longestMs = 0;
  let nowMs = fromMs;
  while (nowMs < fromMs + ms) {
    const delayMs = throttle.delayMs(nowMs);
    if (delayMs > 0) {
      longestMs = Math.max(longestMs, delayMs);
      nowMs += Math.max(delayMs, 0.001);
      continue;
    }
    bytes += chunk;
    if (throttle.limited) throttle.spend(chunk);
    nowMs += 0.005;
  }
  return { bytes, longestMs };
}

test('does not throttle writes when there is no flush or compaction backlog', () => {
  const throttle = new WriteThrottle();
  throttle.update(0, 0);
  assert.not.ok(throttle.limited);
  assert.is(throttle.delayMs(1), 0);
});

test('throttles writes to the flush rate, lower as the backlog grows, in short waits', () => {
  let before = Number.POSITIVE_INFINITY;
  for (const pressure of [0.1, 0.5, 0.9, 1]) {
    const throttle = new WriteThrottle();
    for (let i = 0; i < 50; i++) throttle.recordFlush(50_000_000, 1000);
    throttle.update(pressure, 0);
    const { bytes, longestMs } = write(throttle, 0, 1000, 1024);
    assert.ok(bytes < before, `${bytes} bytes at pressure ${pressure}`);
    assert.ok(bytes > 3_000_000 && bytes < 80_000_000, `${bytes} bytes a second`);
    assert.ok(longestMs < 1, `a wait of ${longestMs} ms for one KiB`);
    before = bytes;
  }
});

test('admits a large write at once and throttles later writes in bounded waits', () => {
  const throttle = new WriteThrottle();
  throttle.update(0.5, 0);
  assert.is(throttle.delayMs(0), 0);
  throttle.spend(64 * 1024 * 1024);
  assert.is(throttle.delayMs(0), 20);
  assert.ok(throttle.delayMs(300) > 0);
  assert.is(throttle.delayMs(5_000), 0);
});

test('limits the throttling caused by any amount of unthrottled writes to about a second', () => {
  const throttle = new WriteThrottle();
  for (let i = 0; i < 50; i++) throttle.recordFlush(1_000_000, 1000);
  throttle.update(1, 0);
  throttle.spend(1_000_000_000);
  assert.is(throttle.delayMs(0), 20);
  assert.ok(throttle.delayMs(990) > 0);
  assert.is(throttle.delayMs(1_001), 0);
});

test('stops throttling writes as soon as the backlog is gone', () => {
  const throttle = new WriteThrottle();
  throttle.update(1, 0);
  throttle.spend(10_000_000);
  assert.ok(throttle.delayMs(1) > 0);
  throttle.update(0, 2);
  assert.is(throttle.delayMs(2), 0);
});

test('starts to throttle writes, gradually, only when more than one memtable awaits a flush', () => {
  assert.is(memtablePressure(0, 1, 3), 0);
  assert.is(memtablePressure(1, 0.5, 3), 0);
  let last = 0;
  for (let x = 1; x <= 3; x += 0.05) {
    const pressure = memtablePressure(Math.floor(x), x % 1, 3);
    assert.ok(pressure >= last && pressure - last < 0.06, `${last} -> ${pressure} at ${x}`);
    last = pressure;
  }
  assert.ok(last > 0.9);
  assert.is(memtablePressure(5, 1, 3), 1);
  assert.ok(memtablePressure(1, 0.9, 1) > 0);
});

test.run();
