/**
 * Tests appends that wait for preallocation on a nearly full disk, where the log never writes past the
 * preallocated zeros. A large append must not get its space a kilobyte at a time: a follower with a small
 * `preallocateBytes` would lag for minutes. An append queued behind a reset must not stall until the next
 * append.
 */

import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { test } from '../../support/suite.ts';
import { TestTime } from '../../support/test_time.ts';
import { entry, openLog, settle, VirtualPorts } from './log_fixture.ts';

const MIB = 1024 * 1024;
const HARD_STATE = { term: 1, vote: 1, commit: 0 };

for (const segmentSizeBytes of [64 * 1024, 4 * MIB]) {
  test(`preallocates for a large append in a few writes when segments have ${segmentSizeBytes} bytes`, async () => {
    const disk = new MemoryDisk({ capacityBytes: 16 * MIB });
    const log = await openLog(disk, { segmentSizeBytes, preallocateBytes: 4096 });
    await log.append(HARD_STATE, [entry(1, 1)], true);
    await settle();
    const before = disk.operations;
    await log.append(undefined, [entry(2, 1, 600_000)], true);
    const operations = disk.operations - before;
    assert.ok(operations < 40, `${operations} operations of the disk`);
    await log.close();
  });
}

test('writes an append queued after a log reset on a full disk as soon as space is free', async () => {
  const disk = new MemoryDisk({ capacityBytes: 9000 });
  const ports = new VirtualPorts();
  const log = await openLog(disk, { ports, segmentSizeBytes: 8192, preallocateBytes: 4096 });
  await log.append(HARD_STATE, [entry(1, 1)], true);
  const givenUp = log.append(undefined, [entry(2, 1, 20_000)], true);
  await settle();
  await log.reset(50, 1);
  await givenUp;
  const waiting = Promise.resolve(log.append(undefined, [entry(51, 1, 20_000)], true));
  let written = false;
  waiting.then(() => {
    written = true;
  });
  await ports.advance(3_000);
  assert.is(written, false);
  disk.capacityBytes = MIB;
  await ports.advance(3_000);
  assert.is(written, true);
  await log.close();
});

test('retries a log append on a full disk when the retry timer fires early', async () => {
  const disk = new MemoryDisk({ capacityBytes: 9000 });
  const time = new TestTime();
  const ports = time.ports();
  // Node's timers may fire up to a millisecond before the monotonic clock reaches their time.
  const clock = { ...ports.clock, monotonicMs: () => time.nowMs * 0.999 };
  const log = await openLog(disk, {
    ports: { ...ports, clock },
    segmentSizeBytes: 8192,
    preallocateBytes: 4096,
  });
  await log.append(HARD_STATE, [entry(1, 1)], true);
  let written = false;
  void Promise.resolve(log.append(undefined, [entry(2, 1, 20_000)], true)).then(() => {
    written = true;
  });
  await settle();
  assert.is(written, false);
  disk.capacityBytes = MIB;
  await time.advance(3_000);
  await settle();
  assert.is(written, true);
  await log.close();
});

test.run();
