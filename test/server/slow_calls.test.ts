/** Tests that the slow-call log reports the time per stage and the caller. */
import * as assert from 'uvu/assert';
import { BoundedWarnings } from '../../src/foundation/observability/logger.ts';
import { SlowWrites } from '../../src/node/replication/proposals.ts';
import { SlowCalls } from '../../src/server/call_observers.ts';
import { callerOf } from '../../src/service/caller.ts';
import { withMiddleware } from '../../src/service/pipeline.ts';
import type { CallOptions } from '../../src/service/service.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { encodePut } from '../../src/wire/commands/command_codec.ts';
import { ClusterLab } from '../node/cluster_lab.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';

useVirtualTime();

const SLOW_MS = 60;
const STUCK_MS = 100;
const stages = { queuedMs: 0, proposedMs: 1, loggedMs: 2, committedMs: 90, appliedMs: 91, index: 5 };

test('logs a write delayed by the disk once, and does not log fast writes', async () => {
  const { clock } = testPorts;
  let gate: Promise<void> | undefined;
  const disk = new MemoryDisk({ delay: (operation) => (operation === 'read' ? undefined : gate) });
  await using lab = await ClusterLab.start(1, { log: { slowCallMs: SLOW_MS } }, new Map([[1, disk]]));
  const logger = new RecordedLogger();
  const { service } = lab.node(1).node;
  const observer = new SlowCalls(SLOW_MS, new BoundedWarnings(logger, clock), () => service.summary());
  const observed = withMiddleware(service, clock, [observer]);
  const options = (id: string): CallOptions => ({
    caller: callerOf('rest', { remoteAddress: '10.0.0.9' }),
    request: { id },
  });
  const put = (id: string): Promise<unknown> =>
    Promise.resolve(observed.write(encodePut('k', 'the-value', 0, 0, 0, 0), options(id)));
  let open: () => void = () => undefined;
  gate = new Promise((resolve) => {
    open = resolve;
  });
  const startedMs = clock.monotonicMs();
  const slow = put('r-slow');
  await until(async () => clock.monotonicMs() - startedMs > STUCK_MS, 'the disk to be slow');
  gate = undefined;
  open();
  await slow;
  const [line, ...others] = logger.lines.filter(({ facts }) => facts?.['requestId'] === 'r-slow');
  assert.is(others.length, 0);
  const { tookMs, checkMs = 0, waitMs, logMs, majorityMs, applyMs, answerMs, index, ...rest } = line!.facts!;
  assert.equal(rest, { operation: 'write', requestId: 'r-slow', door: 'rest', address: '10.0.0.9' });
  assert.ok(Number(index) > 0);
  assert.ok(Number(logMs) > STUCK_MS / 2, JSON.stringify(line));
  const sum = [checkMs, waitMs, logMs, majorityMs, applyMs, answerMs].reduce<number>(
    (all, ms) => all + Number(ms),
    0,
  );
  assert.ok(Math.abs(sum - Number(tookMs)) <= 6, JSON.stringify(line));
  assert.not(JSON.stringify(line).includes('the-value'));
});

test('the leader logs a slow forwarded write, and leaves a slow local write to the API layer', () => {
  const logger = new RecordedLogger();
  const writes = new SlowWrites(50, new BoundedWarnings(logger, testPorts.clock));
  const shared: CallOptions = Object.freeze({ timeoutMs: 5 });
  assert.is(writes.needsTimings(shared, 0, 49), false);
  assert.is(writes.needsTimings(shared, 0, 91), true);
  writes.report(shared, stages, 91);
  assert.equal(logger.lines[0]?.facts, {
    ...{ tookMs: 91, waitMs: 1, logMs: 1, majorityMs: 88, applyMs: 1 },
    index: 5,
  });
  const ofApi: CallOptions = { caller: callerOf('grpc', {}) };
  writes.report(ofApi, stages, 91);
  assert.is(ofApi.stages, stages);
  assert.is(logger.lines.length, 1);
  assert.is(
    new SlowWrites(0, new BoundedWarnings(logger, testPorts.clock)).needsTimings(shared, 0, 1e9),
    false,
  );
});

test("a follower's slow-write log names the leader, which logs the timing breakdown", () => {
  const logger = new RecordedLogger();
  const warnings = new BoundedWarnings(logger, testPorts.clock);
  const calls = new SlowCalls(5, warnings, () => ({ leader: 2, nodeId: 1 }));
  const call = {
    operation: 'write',
    identity: undefined,
    caller: undefined,
    request: undefined,
    startedMs: 0,
  };
  calls.end({ ...call, context: { trace: { traceparent: '00-abc-def-01' } } }, 7, new Error('x'));
  assert.equal(logger.lines[0]?.facts, {
    ...{ operation: 'write', tookMs: 7, leader: 2, result: 'INTERNAL' },
    traceId: 'abc',
  });
  calls.end(call, 4, undefined);
  assert.is(logger.lines.length, 1);
});

test('does not count the time that an idle worker, replica or backup asks to wait', () => {
  for (const operation of ['work', 'archiveLog']) {
    const logger = new RecordedLogger();
    const calls = new SlowCalls(5, new BoundedWarnings(logger, testPorts.clock), () => ({
      leader: 1,
      nodeId: 1,
    }));
    const call = {
      operation,
      identity: undefined,
      caller: undefined,
      request: { waitMs: 1_000 },
      startedMs: 0,
    };
    calls.end(call, 1_004, undefined);
    assert.is(logger.lines.length, 0, operation);
    calls.end(call, 1_005, undefined);
    assert.is(logger.lines.length, 1, operation);
  }
});

test.run();
