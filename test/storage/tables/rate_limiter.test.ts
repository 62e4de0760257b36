/** Tests the compaction rate limiter with a manually advanced clock. */

import * as assert from 'uvu/assert';
import { compactionRate, RateLimiter } from '../../../src/storage/tables/compaction/merge_rate.ts';
import { test } from '../../support/suite.ts';
import { SteppedPorts } from '../stepped_ports.ts';

/** Returns the bytes that the limiter admits per second of virtual time. */
async function throughput(limiter: RateLimiter, ports: SteppedPorts, seconds: number): Promise<number> {
  let taken = 0;
  let stopped = false;
  const taker = async (): Promise<void> => {
    while (!stopped) {
      await limiter.take(10_000);
      if (!stopped) taken += 10_000;
    }
  };
  const running = taker();
  for (let i = 0; i < seconds * 200; i++) await ports.advance(5);
  stopped = true;
  limiter.release();
  await running;
  return taken / seconds;
}

test('never delays a caller when the rate limiter has no rate', () => {
  const limiter = new RateLimiter(new SteppedPorts());
  for (let i = 0; i < 100; i++) assert.is(limiter.take(1e9), undefined);
});

test('holds the throughput to the rate limit over time', async () => {
  const ports = new SteppedPorts();
  const limiter = new RateLimiter(ports);
  limiter.setRate(1_000_000);
  const rate = await throughput(limiter, ports, 3);
  assert.ok(rate > 950_000 && rate < 1_060_000, String(rate));
});

test('serves callers of the rate limiter in order and applies a new rate at once', async () => {
  const ports = new SteppedPorts();
  const limiter = new RateLimiter(ports);
  limiter.setRate(1_000);
  const served: number[] = [];
  assert.is(limiter.take(10_000), undefined, 'the first goes into debt');
  for (let i = 0; i < 3; i++) void Promise.resolve(limiter.take(10_000)).then(() => served.push(i));
  await ports.advance(5_000);
  assert.equal(served, []);
  await ports.advance(5_000);
  assert.equal(served, [0]);
  limiter.setRate(Number.POSITIVE_INFINITY);
  await ports.advance(0);
  assert.equal(served, [0, 1, 2]);
  assert.is(ports.timerCount, 0);
  assert.is(limiter.bytesPerSecond, Number.POSITIVE_INFINITY);
});

test('allows only a short burst after the rate limiter was idle', async () => {
  const ports = new SteppedPorts();
  const limiter = new RateLimiter(ports);
  limiter.setRate(1_000_000);
  await ports.advance(60_000);
  let passed = 0;
  while (limiter.take(10_000) === undefined) passed += 10_000;
  assert.is(passed, 60_000, '50 ms of it, and one that goes into debt');
  limiter.release();
});

test('stops delaying callers when the rate limiter is released', async () => {
  const ports = new SteppedPorts();
  const limiter = new RateLimiter(ports);
  limiter.setRate(1);
  limiter.take(1_000_000);
  const waiting = limiter.take(1);
  assert.instance(waiting, Promise);
  limiter.release();
  await waiting;
  assert.is(limiter.take(1e12), undefined);
  assert.is(ports.timerCount, 0);
});

test('raises the compaction rate limit with urgency until it is unlimited', () => {
  assert.is(compactionRate(0, 100), 100);
  assert.is(compactionRate(0.25, 100), 250);
  assert.is(compactionRate(0.5, 100), Number.POSITIVE_INFINITY);
  assert.is(compactionRate(1, 100), Number.POSITIVE_INFINITY);
});

test.run();
