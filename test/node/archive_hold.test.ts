/** Tests how long a node retains its log for continuous backups. */
import * as assert from 'uvu/assert';
import { ArchiveHold, HOLD_MS } from '../../src/node/calls/reads/log_pages.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { test } from '../support/suite.ts';

async function setUp(disk = new MemoryDisk()) {
  const state = { nowMs: 0, logBytes: 10, spareBytes: 1_000, warnings: [] as string[] };
  await disk.makeDirectory('node');
  const hold = new ArchiveHold({
    ...{ disk, path: 'node', maxBytes: 100 },
    clock: { wallMs: () => 0, monotonicMs: () => state.nowMs },
    logBytes: () => state.logBytes,
    spareBytes: () => state.spareBytes,
    warn: (message) => state.warnings.push(message),
  });
  await hold.load();
  /** Runs one housekeeping round and waits for its disk writes. */
  const round = async (): Promise<number | undefined> => {
    const needed = hold.retainAfterIndex();
    for (let turn = 0; turn < 10; turn++) await new Promise((resolve) => setImmediate(resolve));
    return needed;
  };
  return { disk, hold, state, round };
}

test('retains log entries for the slowest backup until it has been silent for too long', async () => {
  const { hold, state, round } = await setUp();
  assert.is(await round(), undefined);
  hold.recordProgress('a', 7);
  hold.recordProgress('b', 5);
  assert.is(await round(), 5);
  state.nowMs = HOLD_MS - 1;
  hold.recordProgress('a', 9);
  assert.is(await round(), 5);
  state.nowMs = HOLD_MS;
  assert.is(await round(), 9);
  state.nowMs = 2 * HOLD_MS;
  assert.is(await round(), undefined);
});

test('truncates the log and warns once when a backup has let it grow too long', async () => {
  const { hold, state, round } = await setUp();
  hold.recordProgress('a', 7);
  await round();
  state.logBytes = 101;
  assert.equal([await round(), await round()], [undefined, undefined]);
  assert.equal(state.warnings, [
    'truncating log entries that are not archived yet: the continuous backup will have a gap',
  ]);
  state.logBytes = 100;
  assert.is(await round(), 7);
});

test('stops retaining the log for a backup when it exceeds the spare disk space', async () => {
  const { hold, state, round } = await setUp();
  hold.recordProgress('a', 7);
  await round();
  state.spareBytes = 10;
  assert.is(await round(), 7);
  state.spareBytes = 9;
  assert.is(await round(), undefined);
  assert.is(state.warnings.length, 1);
});

test('retains the log after a restart until the backup has reconnected', async () => {
  const { disk, hold, round } = await setUp();
  await round();
  hold.recordProgress('a', 7);
  await round();
  assert.ok(await disk.exists('node/log.archived'));
  const again = await setUp(disk);
  assert.equal([await again.round(), await again.round()], [0, 0]);
  again.state.nowMs = HOLD_MS;
  again.hold.recordProgress('a', 8);
  assert.is(await again.round(), 8);
  again.state.nowMs = 3 * HOLD_MS;
  assert.is(await again.round(), undefined);
  assert.not(await disk.exists('node/log.archived'));
});

test('ends the hold of a restart once every backup from before it has reconnected', async () => {
  const { disk, hold, round } = await setUp();
  hold.recordProgress('a', 7);
  hold.recordProgress('b', 7);
  await round();
  const again = await setUp(disk);
  again.hold.recordProgress('a', 9);
  assert.is(await again.round(), 0);
  again.hold.recordProgress('b', 8);
  assert.is(await again.round(), 8);
});

test.run();
