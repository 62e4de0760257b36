/** Tests the turns of writes, with timers that the test fires. */

import * as assert from 'uvu/assert';
import { Clearing, MAX_SWEPT_KEYS } from '../../src/client/transactions/clearing.ts';
import { Line } from '../../src/client/transactions/line.ts';
import { Ticket } from '../../src/client/transactions/ticket.ts';
import { WriteOrder } from '../../src/client/transactions/write_order.ts';
import { PLAIN } from '../../src/client/transactions/write_scope.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { pending, turns } from '../support/waiting.ts';

const A = { keys: ['a'] };

function setUp() {
  const time = { nowMs: 0 };
  const timers = new Set<() => void>();
  const after = (_: number, run: () => void) => {
    timers.add(run);
    return { cancel: () => void timers.delete(run) };
  };
  const clock = { wallMs: () => time.nowMs, monotonicMs: () => time.nowMs };
  const holdTimers = { ...realPorts().timers, afterRealTime: after };
  const order = new WriteOrder({ ...realPorts(), clock, timers: holdTimers }, 5_000);
  let release = (): void => undefined;
  const gate = new Promise<void>((resolve) => (release = resolve));
  const update = (key: string, change: () => Promise<unknown>) =>
    order.run({ keys: [key], awaits: 'function' }, {}, (_, turn) => order.functions.callOut(turn, change));
  return { order, time, timers, gate, release, update };
}

for (const count of [1, 64, 1_000])
  test(`waits for an earlier plain write when the ${count} after it have failed`, async () => {
    const { order, gate, release } = setUp();
    order.notePlainWrite(gate);
    for (let left = count; left > 0; left--) {
      const refused = Promise.reject(new KvError('RATE_LIMITED', 'no'));
      order.notePlainWrite(refused);
      await codeOf(refused);
    }
    assert.not(await order.hasEnded(order.lastPlainWrite!));
    const waiting = order.afterPlainWrites();
    assert.ok(await pending(waiting));
    release();
    await waiting;
  });

test('holds up only its own keys, and keeps nothing when many calls give up', async () => {
  const { order, gate, release, timers, update } = setUp();
  const controller = new AbortController();
  const { signal } = controller;
  const first = update('a', () => gate);
  const aborted = Array.from({ length: 10_000 }, (_, n) =>
    codeOf(order.run(n % 2 ? A : { ranges: [{ start: 'a', end: 'b' }] }, { signal }, () => n)),
  );
  const last = order.run(A, {}, () => 'last');
  assert.is(order.size, 3);
  controller.abort();
  assert.equal([...new Set(await Promise.all(aborted))], ['CANCELLED']);
  await order.run({ keys: ['b'] }, {}, () => 'other');
  assert.ok(await pending(last));
  release();
  await Promise.all([first, last]);
  assert.equal([order.size, order.isIdle, timers.size], [0, true, 0]);
});

test('pipelines plain writes, and starts the next call when all have ended', async () => {
  const { order, gate, release } = setUp();
  void order.run(A, {}, () => turns(1));
  void order.run({ ...A, group: PLAIN }, {}, () => gate);
  await order.run({ ...A, group: PLAIN }, {}, () => undefined);
  const last = order.run(A, {}, () => undefined);
  assert.ok(await pending(last));
  release();
  await last;
});

test('pipelines increments that may be retried, also behind a plain write that waits', async () => {
  const { order, gate, release, update } = setUp();
  const group = {};
  const started: string[] = [];
  const increment = (key: string) =>
    order.run({ keys: [key], group, kind: 'retried' }, {}, () => {
      started.push(key);
      return gate;
    });
  const calls = [update('a', () => turns(1)), order.run({ ...A, group: PLAIN }, {}, () => started.push('a'))];
  calls.push(increment('b'), increment('c'));
  await turns(5);
  calls.push(
    increment('d'),
    order.run({ keys: ['e'], group: PLAIN }, {}, () => started.push('e')),
  );
  await turns(5);
  assert.equal(started, ['a', 'b', 'c', 'd']);
  release();
  await Promise.all(calls);
  assert.equal([started.at(-1), order.size], ['e', 0]);
});

test('checks each call of a long line once', () => {
  let checks = 0;
  const line = new Line<Ticket>('key', () => ++checks < 0);
  const tickets = Array.from({ length: 10_000 }, (_, at) => new Ticket(A, at, undefined));
  for (const ticket of tickets) {
    line.wait(ticket);
    line.hold(ticket);
  }
  for (const [at, ticket] of tickets.entries()) {
    assert.equal([ticket.blockers, tickets[at + 1]?.blockers ?? 1], [0, 1]);
    ticket.releasePlaces();
  }
  assert.equal([checks, line.first], [9_999, undefined]);
});

test('needs no timer for functions that write their own or each other’s keys', async () => {
  const { order, timers, update } = setUp();
  const nesting = (key: string, other: string) =>
    update(key, () => turns(1).then(() => update(other, async () => undefined)));
  await update('a', () => update('a', async () => undefined));
  await Promise.all([nesting('a', 'b'), nesting('b', 'c'), nesting('c', 'a'), nesting('d', 'd')]);
  assert.equal([order.size, order.isIdle, timers.size], [0, true, 0]);
});

test('lets calls for further keys wait for a clear that remembers its most keys', async () => {
  const { order, gate, release } = setUp();
  const swept: number[] = [];
  const steps = { sweep: async (keys: readonly string[]) => swept.push(keys.length), batches: () => gate };
  const cleared = order.clear(new Clearing([{ start: 'a', end: 'b' }], steps), {});
  await order.run({ keys: Array.from({ length: MAX_SWEPT_KEYS }, (_, n) => `a${n}`) }, {}, () => undefined);
  await order.run({ keys: ['a0'] }, {}, () => undefined);
  const further = order.run(A, {}, () => undefined);
  assert.ok(await pending(further));
  release();
  await Promise.all([cleared, further]);
  assert.equal([swept, order.size, order.isIdle], [[MAX_SWEPT_KEYS], 0, true]);
});

test('fails a clear whose sweep has failed, and runs the later call', async () => {
  const { order } = setUp();
  const sweep = () => Promise.reject(new KvError('NO_LEADER', 'none'));
  const clearing = new Clearing([{ start: 'a', end: 'b' }], { sweep, batches: async () => undefined });
  const calls = [order.clear(clearing, {}), order.run(A, {}, () => undefined)];
  assert.equal(await Promise.all(calls.map((call) => codeOf(call))), ['NO_LEADER', 'fine']);
});

test('fails the calls that have waited a whole timeout when the store is unreachable', async () => {
  const { order, time, gate, release } = setUp();
  const write = () => codeOf(order.run(A, {}, () => undefined));
  const failing = () => gate.then(() => Promise.reject(new KvError('UNAVAILABLE', 'no node answers')));
  const calls = [codeOf(order.run(A, {}, failing)), write(), write()];
  time.nowMs = 5_000;
  calls.push(write());
  release();
  assert.equal(await Promise.all(calls), ['UNAVAILABLE', 'UNAVAILABLE', 'UNAVAILABLE', 'fine']);
});

test('fails a line of updates together when the store is unreachable', async () => {
  const { time, gate, release, update } = setUp();
  const failing = () => gate.then(() => Promise.reject(new KvError('UNAVAILABLE', 'no node answers')));
  const calls = [failing, async () => 1, async () => 2].map((change) => codeOf(update('a', change)));
  time.nowMs = 5_000;
  release();
  assert.equal(await Promise.all(calls), ['UNAVAILABLE', 'UNAVAILABLE', 'UNAVAILABLE']);
});

test.run();
