/** Tests the client call statistics that a node reports in its status. */
import * as assert from 'uvu/assert';
import { activityCount, activityLatencyMs, CallActivity } from '../../src/service/call_activity.ts';
import type { ServiceCall } from '../../src/service/pipeline.ts';
import type { Service, WatchSink } from '../../src/service/service.ts';
import type { NodeStatus } from '../../src/wire/messages/messages.ts';
import { test } from '../support/suite.ts';

function createActivity() {
  const time = { nowMs: 50_000 };
  const activity = new CallActivity({ monotonicMs: () => time.nowMs, wallMs: () => 0 });
  const call = (operation: string, tookMs: number, error?: unknown): void =>
    activity.end({ operation, startedMs: time.nowMs - tookMs } as ServiceCall, tookMs, error);
  const status = (): NodeStatus => ({ metrics: activity.metrics() }) as unknown as NodeStatus;
  return { activity, call, status, time };
}

test('counts calls by kind and records the latency of successful ones', () => {
  const { call, status } = createActivity();
  for (let i = 0; i < 98; i++) call('get', 1);
  call('scan', 200);
  call('rangePage', 200);
  call('write', 10);
  call('write', 5_000, new Error('late'));
  call('members', 3);
  assert.is(activityCount(status(), 'reads'), 100);
  assert.is(activityCount(status(), 'writes'), 1);
  assert.is(activityCount(status(), 'failures'), 1);
  const near = (ms: number | undefined, wanted: number): void =>
    assert.ok(ms! >= wanted && ms! < 1.2 * wanted, `${ms} for ${wanted}`);
  near(activityLatencyMs(status(), 'reads', 0.5), 1);
  near(activityLatencyMs(status(), 'reads', 0.99), 200);
  near(activityLatencyMs(status(), 'writes', 0.99), 10);
});

test('records both zero and extremely long latencies in the histogram', () => {
  const { call, status } = createActivity();
  call('get', 0);
  assert.is(activityLatencyMs(status(), 'reads', 0.99), 0.01);
  call('write', 1e9);
  assert.ok(activityLatencyMs(status(), 'writes', 0.5)! > 60_000);
});

test('reports latencies for the last seconds and call counts since the start', () => {
  const { call, status, time } = createActivity();
  call('get', 100);
  time.nowMs += 10_000;
  call('get', 1);
  assert.ok(activityLatencyMs(status(), 'reads', 0.99)! >= 100);
  time.nowMs += 10_000;
  assert.ok(activityLatencyMs(status(), 'reads', 0.99)! < 2);
  time.nowMs += 60_000;
  assert.is(activityLatencyMs(status(), 'reads', 0.99), undefined);
  assert.is(activityCount(status(), 'reads'), 2);
});

test('counts watch events as they are delivered to the client', async () => {
  const { activity, status } = createActivity();
  let told: WatchSink | undefined;
  const service = {
    watch: async (_request: unknown, sink: WatchSink) => {
      told = sink;
    },
  } as unknown as Service;
  const got: unknown[] = [];
  const sink: WatchSink = {
    deliver: (batch) => got.push(batch) < 2,
    end: (error) => void got.push(error.message),
  };
  await activity.wrapService(service).watch({} as never, sink);
  assert.is(told!.deliver({ revision: 1, events: [{}, {}] as never }), true);
  assert.is(told!.deliver({ revision: 2, events: [{}] as never }), false);
  told!.end(new Error('over'));
  assert.is(activityCount(status(), 'watchEvents'), 3);
  assert.is(got.length, 3);
});

test.run();
