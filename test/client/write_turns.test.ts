/** Tests the turns of writes, with timers that never fire. */

import * as assert from 'uvu/assert';
import { WriteOrder } from '../../src/client/transactions/write_order.ts';
import { PLAIN } from '../../src/client/transactions/write_scope.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { pending, turns } from '../support/waiting.ts';

const A = { keys: ['a'] };

function setUp() {
  const timers = new Set<() => void>();
  const after = (_: number, run: () => void) => {
    timers.add(run);
    return { cancel: () => void timers.delete(run) };
  };
  const ports = realPorts();
  const order = new WriteOrder({ ...ports, timers: { ...ports.timers, after } }, 5_000);
  let release = (): void => undefined;
  const gate = new Promise<void>((resolve) => (release = resolve));
  const started: string[] = [];
  const starts = (name: string) => () => {
    started.push(name);
    return gate;
  };
  return { order, timers, gate, release, started, starts };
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
  const { order, gate, release, timers } = setUp();
  const controller = new AbortController();
  const { signal } = controller;
  const first = order.run(A, {}, () => gate);
  const aborted = Array.from({ length: 10_000 }, (_, n) =>
    codeOf(order.run(n % 2 ? A : { ranges: [{ start: 'a', end: 'b' }] }, { signal }, () => n)),
  );
  const last = order.run(A, {}, () => 'last');
  controller.abort();
  assert.equal([...new Set(await Promise.all(aborted))], ['CANCELLED']);
  assert.equal([order.size, timers.size], [1, 1]);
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

test('starts the plain writes of a run in order, without waiting for their ends', async () => {
  const { order, release, started, starts } = setUp();
  const put = (key: string) => order.run({ keys: [key], group: PLAIN }, {}, starts(key));
  const calls = [order.run(A, {}, () => turns(1)), put('a'), put('b'), put('c')];
  assert.equal(started, []);
  await turns(3);
  assert.equal(started, ['a', 'b', 'c']);
  release();
  await Promise.all(calls);
  assert.is(order.size, 0);
});

test('orders ranges that overlap, and the keys within them', async () => {
  const { order, release, started, starts } = setUp();
  const onRange = (start: string, end: string) =>
    order.run({ ranges: [{ start, end }] }, {}, starts(start + end));
  const calls = [onRange('c', 'f'), onRange('a', 'd'), onRange('e', 'g'), onRange('g', 'h')];
  for (const key of ['b', 'h']) calls.push(order.run({ keys: [key] }, {}, starts(key)));
  await turns(1);
  assert.equal(started, ['cf', 'gh', 'h']);
  release();
  await Promise.all(calls);
  assert.equal([started.slice(3), order.size], [['ad', 'eg', 'b'], 0]);
});

test.run();
