/** Tests the store clock, which carries monotonic time from leader to leader regardless of wall clocks. */

import * as assert from 'uvu/assert';
import { SLEW, StoreClock } from '../../src/node/replication/store_clock.ts';
import { test } from '../support/suite.ts';

/** A fake host whose clocks the test advances. */
class FakeHost {
  wall = 1_000_000;
  monotonic: number;
  applied = 0;
  readonly clock: StoreClock;

  constructor(bootedMs: number) {
    this.monotonic = bootedMs;
    this.clock = new StoreClock(
      { wallMs: () => this.wall, monotonicMs: () => this.monotonic },
      () => this.applied,
      () => false,
    );
  }
  advance(ms: number): void {
    this.wall += ms;
    this.monotonic += ms;
  }
}

/** Advances time by `ms` and adjusts the clock every 200 ms, like a leader's periodic task. */
function runAsLeader(machine: FakeHost, ms: number, tell?: (timeMs: number) => void): void {
  for (let at = 0; at < ms; at += 200) {
    machine.advance(200);
    machine.clock.adjust();
    tell?.(machine.clock.nowMs());
  }
}

test("starts the cluster clock at the first leader's wall clock, or the stored time if later", () => {
  const first = new FakeHost(5);
  assert.is(first.clock.estimateMs(), 1_000_000);
  assert.not(first.clock.known, 'who only looks decides nothing');
  assert.is(first.clock.nowMs(), 1_000_000);
  assert.ok(first.clock.known);
  const behind = new FakeHost(5);
  behind.applied = 3_000_000;
  assert.is(behind.clock.nowMs(), 3_000_000);
  behind.advance(10);
  assert.is(behind.clock.nowMs(), 3_000_010, 'time goes on from there');
});

test("slews the cluster clock by 1% when the leader's wall clock jumps", () => {
  for (const jump of [3_600_000, -3_600_000]) {
    const leader = new FakeHost(77);
    leader.clock.nowMs();
    leader.wall += jump;
    runAsLeader(leader, 10_000);
    const passed = leader.clock.nowMs() - 1_000_000;
    assert.ok(Math.abs(passed - 10_000 * (1 + Math.sign(jump) * SLEW)) < 10, `${passed}`);
  }
});

test("converges the cluster clock to the leader's wall clock when the offset is small", () => {
  const leader = new FakeHost(77);
  leader.clock.nowMs();
  leader.wall += 40;
  runAsLeader(leader, 20_000);
  assert.ok(Math.abs(leader.clock.nowMs() - leader.wall) <= 1);
});

test("keeps a follower's clock from running ahead while the leader slews its clock back", () => {
  const leader = new FakeHost(3);
  const next = new FakeHost(9_999);
  leader.clock.nowMs();
  leader.wall -= 60_000;
  runAsLeader(leader, 12_000, (timeMs) => {
    next.advance(200);
    next.clock.onLeaderTime(timeMs, 1);
    const aheadMs = next.clock.nowMs() - leader.clock.nowMs();
    assert.ok(aheadMs <= 0, `${aheadMs} ms ahead: a lease would end so much early`);
  });
});

test("adopts a new leader's clock at once when it is behind that of the previous leader", () => {
  const node = new FakeHost(3);
  node.clock.onLeaderTime(500_000, 1);
  node.advance(200);
  node.clock.onLeaderTime(500_200 - 160, 2);
  assert.is(node.clock.nowMs(), 500_040);
  node.advance(200);
  node.clock.onLeaderTime(500_200, 2);
  assert.is(
    node.clock.nowMs(),
    500_238,
    'among those of one leader the fastest message counts, less what the leader may have leant back since',
  );
});

test('does not overshoot the wall clock when the leader is paused while slewing its clock', () => {
  for (const error of [5, -5]) {
    const leader = new FakeHost(3);
    leader.clock.nowMs();
    leader.wall += error;
    runAsLeader(leader, 200);
    leader.advance(60_000);
    assert.ok(Math.abs(leader.clock.nowMs() - leader.wall) <= 1, `${leader.clock.nowMs() - leader.wall}`);
  }
});

test('continues the cluster clock after a leader change when the new leader is a day ahead', () => {
  const leader = new FakeHost(3);
  const next = new FakeHost(9_999);
  next.wall += 86_400_000;
  leader.clock.nowMs();
  let told = 0;
  runAsLeader(leader, 10_000, (timeMs) => {
    // Every third time update is delayed.
    next.advance(200);
    if (told++ % 3 === 0) next.clock.onLeaderTime(timeMs - 150, 1);
    else next.clock.onLeaderTime(timeMs - 2, 1);
  });
  next.advance(700);
  const expected = leader.clock.nowMs() + 700;
  assert.ok(
    next.clock.nowMs() <= expected && next.clock.nowMs() >= expected - 3,
    `${next.clock.nowMs() - expected}`,
  );
});

test("keeps a follower's cluster clock near the leader's when its own clock runs fast", () => {
  const leader = new FakeHost(3);
  const fast = new FakeHost(3);
  leader.clock.nowMs();
  runAsLeader(leader, 600_000, (timeMs) => {
    fast.advance(200 * 1.01);
    fast.clock.onLeaderTime(timeMs, 1);
  });
  const ahead = fast.clock.nowMs() - leader.clock.nowMs();
  assert.ok(ahead >= 0 && ahead <= 110, `${ahead}`);
});

test('accepts a time hint only when the node does not yet know the cluster time', () => {
  const fresh = new FakeHost(1);
  fresh.wall += 86_400_000;
  fresh.clock.hint(1_000_500);
  assert.is(fresh.clock.nowMs(), 1_000_500);
  fresh.clock.hint(9_000_000);
  assert.is(fresh.clock.nowMs(), 1_000_500);
});

test('advances the cluster clock to the timestamp of an applied entry from an unseen leader', () => {
  const follower = new FakeHost(1);
  follower.clock.onLeaderTime(1_000_000, 1);
  follower.applied = 1_000_800;
  assert.is(follower.clock.nowMs(), 1_000_800);
  follower.advance(5);
  assert.is(follower.clock.nowMs(), 1_000_805);
});

test("never moves the leader's cluster clock backwards", () => {
  const leader = new FakeHost(50);
  let before = leader.clock.nowMs();
  for (let i = 0; i < 5_000; i++) {
    leader.advance(i % 7);
    if (i % 3 === 0) leader.wall += ((i * 7_919) % 20_000) - 10_000;
    if (i % 11 === 0) leader.clock.adjust();
    const nowMs = leader.clock.nowMs();
    assert.ok(nowMs >= before);
    before = nowMs;
  }
});

test.run();
