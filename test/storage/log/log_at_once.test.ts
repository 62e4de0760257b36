/** Tests `tryAppendSync`, which appends an entry synchronously from a buffer that the caller reuses. */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { ENTRY_COMMAND, type Entry } from '../../../src/raft/types.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { test } from '../../support/suite.ts';
import { contents, entries, entry, openLog, settle } from './log_fixture.ts';

const OPTIONS = { durability: 'os' as const, segmentSizeBytes: 8192, preallocateBytes: 2048 };
const HARD_STATE = { term: 1, vote: 1, commit: 0 };

/** Returns a factory for the fixture's entries that reuses one buffer for all of them. */
function sharedBufferEntries(): (index: number, term: number, sizeBytes?: number) => Entry {
  const scratch = new Uint8Array(8192);
  return (index, term, sizeBytes = 20) => {
    scratch.fill(0xee);
    scratch.set(entry(index, term, sizeBytes).data);
    return { index, term, kind: ENTRY_COMMAND, data: scratch.subarray(0, sizeBytes) };
  };
}

test('keeps synchronous and asynchronous appends in one log across truncation and restart', async () => {
  const disk = new MemoryDisk();
  const log = await openLog(disk, OPTIONS);
  const made = sharedBufferEntries();
  await log.append(HARD_STATE, [], true);
  let refused = 0;
  for (let i = 1; i <= 400; i++) {
    const size = (i * 37) % 300;
    if (i % 5 === 0) await log.append(undefined, [entry(i, 1, size)], true);
    else if (!log.tryAppendSync(made(i, 1, size))) {
      // No space is preallocated yet. The log is unchanged, and the asynchronous append waits for space.
      refused++;
      assert.is(log.lastIndex(), i - 1);
      await log.append(undefined, [entry(i, 1, size)], true);
    }
    if (i === 200) await log.cut(150);
    if (i % 20 === 0) await settle();
  }
  assert.ok(refused < 200, `${refused} refused`);
  assert.equal([log.lastIndex(), log.term(400)], [400, 1]);
  const before = contents(log);
  assert.ok(before.first > 1);
  assert.equal(
    before.entries,
    Array.from({ length: 401 - before.first }, (_, k) => {
      const i = before.first + k;
      return `${i}:1:0:${Buffer.from(entry(i, 1, (i * 37) % 300).data).toString('hex')}`;
    }),
  );
  // A process crash loses nothing, because the data is in the OS page cache.
  disk.crash('none', Math.random);
  const again = await openLog(disk, OPTIONS);
  assert.equal(contents(again), before);
  // A later leader overwrites synchronously appended entries.
  await again.append({ term: 2, vote: 1, commit: 0 }, [entry(390, 2)], true);
  assert.is(again.tryAppendSync(made(391, 2)), true);
  assert.equal([again.term(390), again.lastIndex()], [2, 391]);
  await again.close();
});

test('declines a synchronous append when fsync is required, an append waits, or the log is closed', async () => {
  const synced = await openLog(new MemoryDisk(), { ...OPTIONS, durability: 'fsync' });
  assert.is(synced.tryAppendSync(entry(1, 1)), false);
  assert.is(synced.lastIndex(), 0);
  await synced.close();
  const log = await openLog(new MemoryDisk({ capacityBytes: 20_000 }), OPTIONS);
  const large = log.append(HARD_STATE, entries(1, 30, 1, 1000), true);
  assert.is(log.tryAppendSync(entry(31, 1)), false, 'the large one waits for room');
  const closing = log.close();
  assert.is(log.tryAppendSync(entry(31, 1)), false);
  await closing;
  await Promise.resolve(large).catch((error: unknown) => assert.instance(error, KvError));
});

test('copies a synchronous append and persists it on close with durability "relaxed"', async () => {
  const disk = new MemoryDisk();
  const options = { ...OPTIONS, durability: 'relaxed' as const };
  const log = await openLog(disk, options);
  const made = sharedBufferEntries();
  await log.append(HARD_STATE, [], true);
  let taken = 0;
  for (let i = 1; i <= 100; i++) {
    if (log.tryAppendSync(made(i, 1, 50 + i))) taken++;
    else await log.append(undefined, [entry(i, 1, 50 + i)], true);
    if (i % 10 === 0) await settle();
  }
  assert.ok(taken > 50, `${taken} taken`);
  const before = contents(log);
  assert.is(before.entries[99], `100:1:0:${Buffer.from(entry(100, 1, 150).data).toString('hex')}`);
  await log.close();
  assert.equal(contents(await openLog(disk, options)), before);
  const broken = await openLog(disk, options);
  disk.failWrite(1);
  const failures: KvError[] = [];
  broken.onFailure = (error) => failures.push(error);
  assert.is(broken.tryAppendSync(made(101, 1)), true, 'the failure comes later');
  await broken.sync().catch((error: unknown) => assert.instance(error, KvError));
  assert.is(failures.length, 1);
  assert.throws(
    () => broken.tryAppendSync(made(102, 1)),
    (error: unknown) => error instanceof KvError && error.code === 'STORAGE_FAILED',
  );
  await broken.close();
});

test('rejects an out-of-sequence synchronous append, and fails the log when a write fails', async () => {
  const disk = new MemoryDisk();
  const log = await openLog(disk, OPTIONS);
  await log.append(HARD_STATE, [entry(1, 1)], true);
  for (const wrong of [entry(1, 1), entry(3, 1), entry(2, 0)]) {
    assert.throws(
      () => log.tryAppendSync(wrong),
      (error: unknown) => error instanceof KvError && error.code === 'INTERNAL',
    );
  }
  const failures: KvError[] = [];
  log.onFailure = (error) => failures.push(error);
  disk.failWrite(1);
  for (let i = 0; i < 2; i++) {
    assert.throws(
      () => log.tryAppendSync(entry(2, 1)),
      (error: unknown) => error instanceof KvError && error.code === 'STORAGE_FAILED',
    );
  }
  assert.equal([failures.length, log.lastIndex()], [1, 1]);
  await log.close();
});

test('continues large appends while the next log segment is being prepared', async () => {
  let directorySync: Promise<void> | undefined;
  let finishSync = () => {};
  const disk = new MemoryDisk({
    delay: (operation) => (operation === 'syncDirectory' ? directorySync : undefined),
  });
  const sizes = { segmentSizeBytes: 8 * 1024 * 1024, preallocateBytes: 512 * 1024 };
  const log = await openLog(disk, { ...sizes, durability: 'os' });
  await log.append(HARD_STATE, [entry(1, 1)], true);
  await settle();
  directorySync = new Promise((resolve) => (finishSync = resolve));
  for (let index = 2; index <= 180; index++) {
    assert.ok(log.tryAppendSync(entry(index, 1, 50_000)), `entry ${index}`);
    if (index === 164) finishSync();
    await settle();
  }
  const before = contents(log);
  await log.close();
  assert.equal(contents(await openLog(disk, sizes)), before);
});

test.run();
