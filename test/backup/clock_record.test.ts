/** Tests the archive's record of a wrong store clock, and the restore times that it rejects. */
import * as assert from 'uvu/assert';
import { coverageOf } from '../../src/backup/archive/coverage.ts';
import { assertReliableTime, ClockRecorder } from '../../src/backup/clock_record.ts';
import { clockMetrics } from '../../src/wire/messages/clock_status.ts';
import type { NodeStatus } from '../../src/wire/messages/messages.ts';
import { codeOf } from '../support/outcomes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { testPorts } from '../support/virtual_time.ts';
import { MemoryTarget } from './archive_lab.ts';

const REJECTED = 'INVALID_ARGUMENT';
const COPIES = ['clock.json', 'clock.2.json'];

function setUp() {
  const target = new MemoryTarget();
  const state = {
    nowMs: 1_000_000,
    clusterId: '1',
    generation: '1',
    storeAheadMs: 0,
    isOff: false,
    reliableFromMs: 0,
  };
  const clock = { wallMs: () => state.nowMs, monotonicMs: () => state.nowMs };
  const statuses = async (): Promise<NodeStatus[]> => {
    const metrics = clockMetrics({ ...state, timeMs: state.nowMs + state.storeAheadMs, offsetMs: 0 });
    return [{ role: 'leader', clusterId: state.clusterId, metrics } as NodeStatus];
  };
  const provenGeneration = async (): Promise<string> => state.generation;
  const logger = new RecordedLogger();
  const recorder = new ClockRecorder({
    target,
    ports: { ...testPorts, clock },
    logger,
    statuses,
    provenGeneration,
  });
  /** Updates the record, and returns the outcomes of restores at the given times. */
  const outcomes = async (changes: Partial<typeof state>, ...times: number[]): Promise<string[]> => {
    Object.assign(state, changes);
    await recorder.update();
    return Promise.all(times.map((timeMs) => codeOf(assertReliableTime(target, coverageOf([]), timeMs))));
  };
  return { target, outcomes };
}

test("rejects restores by time during a leader's clock offset, and later only for earlier times", async () => {
  const { target, outcomes } = setUp();
  assert.equal(await outcomes({}, 5), ['fine']);
  assert.is(await target.get('clock.json'), undefined);
  assert.equal(await outcomes({ isOff: true }, 5, 2_000_000), [REJECTED, REJECTED]);
  assert.equal(await outcomes({ isOff: false, reliableFromMs: 500 }, 499, 500), [REJECTED, 'fine']);
  assert.equal(await outcomes({ reliableFromMs: 0 }, 499), [REJECTED], 'a new leader knows less');
});

test("rejects restores by time while the cluster clock differs from the archiver's clock", async () => {
  const { outcomes } = setUp();
  assert.equal(await outcomes({ storeAheadMs: -60_000 }, 5), [REJECTED]);
  assert.equal(await outcomes({ storeAheadMs: 1_000 }, 5), ['fine']);
});

test('keeps rejecting restores by time for a cluster replaced while its clock was wrong', async () => {
  const { outcomes } = setUp();
  await outcomes({ isOff: true });
  assert.equal(await outcomes({ isOff: false, clusterId: '2', generation: '2' }, 999_999, 1_000_000), [
    REJECTED,
    'fine',
  ]);
});

test('rejects restores by time for a backup generation rolled back while its clock was wrong', async () => {
  const { target, outcomes } = setUp();
  await outcomes({ isOff: true });
  assert.equal(await outcomes({ isOff: false, generation: '2' }, 999_999), [REJECTED]);
  const later = (generation: string) =>
    codeOf(assertReliableTime(target, coverageOf([]), 2_000_000, generation));
  assert.equal([await later('1'), await later('2')], [REJECTED, 'fine']);
});

test('keeps rejecting restores by time when one copy of the clock offset record is removed', async () => {
  const { target, outcomes } = setUp();
  await outcomes({ isOff: true });
  await target.delete('clock.json');
  assert.equal(await outcomes({}, 5), [REJECTED]);
  await outcomes({ nowMs: 2_000_000 });
  assert.ok(await target.get('clock.json'));
});

test("rewrites the backup's clock offset record when it is removed or corrupt", async () => {
  const { target, outcomes } = setUp();
  await outcomes({ reliableFromMs: 500 });
  for (const name of COPIES) await target.delete(name);
  assert.equal(await outcomes({ nowMs: 2_000_000 }, 499, 500), [REJECTED, 'fine']);
  for (const name of COPIES) await target.put(name, Buffer.from('{'));
  assert.equal(await outcomes({}, 3_000_000), [REJECTED]);
  assert.equal(await outcomes({ nowMs: 3_000_000 }, 2_999_999, 3_000_000), [REJECTED, 'fine']);
});

test.run();
