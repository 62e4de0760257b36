/** Tests the detection of TTLs that expire early or late, with accurate and skewed clocks. */

import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { ClockBounds } from '../harness/events/clock_bounds.ts';
import { checkTtlPeriods, type TtlPeriod } from '../harness/guarantees/lease_check.ts';

const ACCURATE_CLOCKS = new ClockBounds([1, 2, 3], []);

function ttlPeriod(changes: Partial<TtlPeriod>): TtlPeriod {
  return {
    name: 'lease 1',
    ttlMs: 1_000,
    beganFromMs: 100,
    beganToMs: 150,
    expiresAtMs: undefined,
    seenExpiredMs: undefined,
    seenAliveMs: undefined,
    ...changes,
  };
}

function messages(
  one: TtlPeriod,
  clocks = ACCURATE_CLOCKS,
  disturbances: { fromMs: number; toMs: number }[] = [],
): string[] {
  return checkTtlPeriods([one], { clocks, graceMs: 500, disturbances }).map(({ message }) => message);
}

test('the TTL checker accepts an expiry between the deadline and the grace limit', () => {
  assert.equal(messages(ttlPeriod({ seenExpiredMs: 1_101 })), []);
  assert.equal(messages(ttlPeriod({ seenExpiredMs: 9_000, seenAliveMs: 1_600 })), []);
});

test('the TTL checker rejects an early expiry', () => {
  assert.equal(
    messages(ttlPeriod({ seenExpiredMs: 1_091 })),
    [],
    "a store's time that is behind catches up by one part in a hundred",
  );
  assert.match(messages(ttlPeriod({ seenExpiredMs: 1_080 }))[0] ?? '', /expired 11 ms early/);
  assert.match(messages(ttlPeriod({ seenExpiredMs: 1_100, expiresAtMs: 1_130 }))[0] ?? '', /30 ms early/);
});

test('the TTL checker detects a renewal lost or a TTL reset during an election', () => {
  assert.is(messages(ttlPeriod({ beganFromMs: 5_000, beganToMs: 5_010, seenExpiredMs: 5_600 })).length, 1);
  assert.is(messages(ttlPeriod({ seenAliveMs: 1_700 })).length, 1);
});

test('the TTL checker rejects a late expiry unless a fault overlapped the grace period', () => {
  assert.match(messages(ttlPeriod({ seenAliveMs: 1_652 }))[0] ?? '', /outlived its TTL/);
  assert.equal(
    messages(ttlPeriod({ seenAliveMs: 1_652 }), ACCURATE_CLOCKS, [{ fromMs: 0, toMs: 1_200 }]),
    [],
  );
  assert.is(
    messages(ttlPeriod({ seenAliveMs: 1_652 }), ACCURATE_CLOCKS, [{ fromMs: 0, toMs: 1_100 }]).length,
    1,
  );
  assert.equal(
    messages(ttlPeriod({ seenAliveMs: 9_000 }), ACCURATE_CLOCKS, [{ fromMs: 8_600, toMs: 8_700 }]),
    [],
  );
});

test('the TTL checker allows an early expiry from wall clock skew only around a node start', () => {
  const ahead = new ClockBounds([1, 2, 3], [{ node: 2, fromMs: 400, offsetMs: 3_000, rate: 1 }]);
  assert.equal(
    messages(ttlPeriod({ seenExpiredMs: 1_095 }), ahead),
    [],
    'the store may run one part in a hundred fast',
  );
  assert.match(messages(ttlPeriod({ seenExpiredMs: 800 }), ahead)[0] ?? '', /early/);
  const options = { clocks: ahead, graceMs: 500, disturbances: [] };
  const early = ttlPeriod({ seenExpiredMs: 800 });
  assert.is(checkTtlPeriods([early], { ...options, starts: [500] }).length, 0);
  assert.is(checkTtlPeriods([early], { ...options, starts: [-901, 900] }).length, 1);
});

test('the TTL checker rejects a late expiry even when the wall clock is skewed', () => {
  const behind = new ClockBounds([1, 2, 3], [{ node: 3, fromMs: 0, offsetMs: -400, rate: 1 }]);
  assert.equal(messages(ttlPeriod({ seenAliveMs: 1_660 }), behind), []);
  assert.is(messages(ttlPeriod({ seenAliveMs: 1_670 }), behind).length, 1);
  assert.equal(messages(ttlPeriod({ seenAliveMs: 1_670 }), behind, [{ fromMs: 200, toMs: 300 }]), []);
});

test('the TTL checker allows early or late expiry in proportion to clock drift', () => {
  const drifting = new ClockBounds([1, 2], [{ node: 1, fromMs: 0, offsetMs: 0, rate: 1.25 }]);
  assert.equal(
    messages(ttlPeriod({ seenExpiredMs: 520 }), drifting),
    [],
    'heard up to 2.5 s ago of one that lost a fifth',
  );
  assert.is(messages(ttlPeriod({ seenExpiredMs: 480 }), drifting).length, 1);
  const slow = new ClockBounds([1, 2], [{ node: 1, fromMs: 0, offsetMs: 0, rate: 0.8 }]);
  assert.equal(messages(ttlPeriod({ seenAliveMs: 1_900 }), slow), []);
  assert.is(messages(ttlPeriod({ seenAliveMs: 1_930 }), slow).length, 1);
});

test('the TTL checker tracks the drift of node clocks', () => {
  const fast = new ClockBounds([1], [{ node: 1, fromMs: 1_000, offsetMs: 50, rate: 1.5 }]);
  assert.is(fast.highest(1_000), 1_050);
  assert.is(fast.highest(3_000), 4_050);
  assert.is(fast.lowest(500, 3_000), 500);
  assert.is(fast.lowest(1_000, 3_000), 1_000);
  assert.is(fast.lowest(1_500, 3_000), 1_800);
});

test.run();
