/**
 * Tests the log when another program fills the disk, even after the log has checked the free space. The log
 * retries the failed write at the same offset once space is free, and acknowledges nothing before that. Only
 * a failed sync, whatever its cause, stops the log.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { DiskError } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { verifyLog } from '../../../src/storage/log/recovery/verify.ts';
import type { SegmentedLog } from '../../../src/storage/log/segmented_log.ts';
import type { Durability } from '../../../src/storage/log/writer/segment_space.ts';
import { codeOf } from '../../support/outcomes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { contents, entries, entry, LOG_PATH, openLog, settle, VirtualPorts } from './log_fixture.ts';

const MIB = 1024 * 1024;
const HARD_STATE = { term: 1, vote: 1, commit: 0 };
/** With these options, appends extend past the preallocated zeros while free space is plentiful. */
const LARGE_SEGMENTS = { segmentSizeBytes: 4 * MIB, preallocateBytes: 4096 };

for (const durability of ['fsync', 'os'] satisfies Durability[]) {
  test(`retries a log append in order when the disk fills up unexpectedly (${durability})`, async () => {
    const disk = new MemoryDisk();
    const ports = new VirtualPorts();
    const log = await openLog(disk, { ...LARGE_SEGMENTS, durability, ports });
    const failures: KvError[] = [];
    log.onFailure = (error) => failures.push(error);
    for (let i = 1; i <= 20; i++) {
      await log.append(i === 1 ? HARD_STATE : undefined, [entry(i, 1, 9000)], true);
    }
    assert.ok(log.hasSpace(MIB), 'as far as the log knows');
    disk.takeSpace(5000);
    let done = 0;
    const count = (): void => {
      done++;
    };
    for (let i = 21; i <= 24; i++) {
      void Promise.resolve(log.append(undefined, [entry(i, 1, 9000)], true)).then(count);
    }
    await ports.advance(10_000);
    assert.is(done, 0, 'nothing is acknowledged');
    assert.is(log.hasSpace(9000), false);
    assert.is(log.diskFull, true);
    assert.is(log.entries(1, 25, 10 * MIB).length, 24, 'all can be read');
    assert.equal(failures, []);
    disk.freeSpace();
    await ports.advance(2000);
    assert.is(done, 4);
    assert.is(log.hasSpace(9000), true);
    const before = contents(log);
    await log.close();
    disk.crash('all', () => 0);
    assert.equal(await verifyLog(disk, LOG_PATH), []);
    assert.equal(contents(await openLog(disk, LARGE_SEGMENTS)), before);
  });
}

test('cuts the log and frees its space when an append waits for that space', async () => {
  const disk = new MemoryDisk();
  const ports = new VirtualPorts();
  const options = { segmentSizeBytes: 64 * 1024, preallocateBytes: 4096, ports };
  const log = await openLog(disk, options);
  for (let i = 1; i <= 20; i++) await log.append(i === 1 ? HARD_STATE : undefined, [entry(i, 1, 9000)], true);
  await log.append(undefined, [entry(21, 1, 10)], true);
  await ports.advance(2000);
  disk.takeSpace(0);
  let isWritten = false;
  void Promise.resolve(log.append(undefined, [entry(22, 1, 20_000)], true)).then(() => (isWritten = true));
  await ports.advance(2000);
  assert.not(isWritten, 'the append waits');
  void log.cut(20);
  await ports.advance(3000);
  assert.ok(isWritten);
  assert.ok(log.firstIndex() > 1);
  const before = contents(log);
  disk.crash('all', () => 0);
  assert.equal(await verifyLog(disk, LOG_PATH), []);
  assert.equal(contents(await openLog(disk, options)), before);
});

for (const durability of ['fsync', 'os', 'relaxed'] satisfies Durability[]) {
  test(`saves votes and cuts the log when the disk fills after any appends (${durability})`, async () => {
    for (let seed = 1; seed <= 40; seed++) {
      const random = seeded(seed);
      const disk = new MemoryDisk();
      const ports = new VirtualPorts(seed);
      const options = { segmentSizeBytes: 256 * 1024, preallocateBytes: 16 * 1024, durability, ports };
      let log = await openLog(disk, options);
      const largestBytes = random() < 0.5 ? 4_000 : 100_000;
      const append = async (totalBytes: number): Promise<void> => {
        for (const end = log.sizeBytes() + totalBytes; log.sizeBytes() < end; await log.sync())
          await log.append(HARD_STATE, [entry(log.lastIndex() + 1, 1, (random() * largestBytes) | 0)], true);
      };
      await append(600_000);
      // Later segments are then recycled files.
      if (random() < 0.5) await log.cut(log.lastIndex());
      await append(300_000 + random() * 300_000);

      const ending = ['running', 'crashed', 'closed'][seed % 3];
      await settle();
      // As under a lowered quota, what the log frees is not given back.
      disk.capacityBytes = 0;
      if (ending === 'closed') await log.close();
      if (ending === 'crashed') disk.crash('all', () => 0);
      disk.capacityBytes = 0;
      if (ending !== 'running') log = await openLog(disk, options);

      const [firstIndex, lastIndex] = [log.firstIndex(), log.lastIndex()];
      let isDone = false;
      void (async () => {
        for (let term = 2; term <= 20; term++) await log.append({ term, vote: 2, commit: 0 }, [], true);
        // The log may not know yet that the disk is full, and then writes these in part.
        const refused = entries(lastIndex + 1, lastIndex + 3, 20, 60_000);
        if (seed % 2 === 0) void log.append(undefined, refused, true);
        await log.cut(lastIndex);
        isDone = true;
      })();
      await ports.advance(3000);
      assert.ok(isDone && log.firstIndex() > firstIndex, `seed ${seed}, ${ending}`);
      const kept = contents(log).entries.slice(0, lastIndex - log.firstIndex() + 1);
      disk.crash('all', () => 0);
      const reopened = await openLog(disk, options);
      assert.is(reopened.hardState.term, 20);
      assert.equal(contents(reopened).entries.slice(0, kept.length), kept);
    }
  });
}

test('never restores a log entry that was rejected for lack of disk space', async () => {
  const disk = new MemoryDisk();
  const ports = new VirtualPorts();
  const log = await openLog(disk, { ...LARGE_SEGMENTS, durability: 'os', ports });
  for (let i = 1; i <= 20; i++) assert.ok(log.tryAppendSync(entry(i, 1, 9000)));
  disk.takeSpace(5000);
  // The payload is all zeros, so a partial write followed by preallocated zeros would read as a complete
  // entry.
  const refused = { ...entry(21, 1), data: new Uint8Array(9000) };
  assert.is(log.tryAppendSync(refused), false);
  disk.freeSpace();
  await ports.advance(2000);
  await settle();
  disk.crash('none', () => 0);
  assert.is((await openLog(disk, LARGE_SEGMENTS)).lastIndex(), 20);
});

test('grows the log file in steps for small unsynced appends and waits when the disk is full', async () => {
  const disk = new MemoryDisk();
  const ports = new VirtualPorts();
  const options = { segmentSizeBytes: 4 * MIB, preallocateBytes: MIB, durability: 'os', ports } as const;
  const log = await openLog(disk, options);
  for (let i = 1; i <= 500; i++) await log.append(undefined, [entry(i, 1, 1000)], true);
  const [name] = await disk.list(LOG_PATH);
  assert.is((await disk.readFile(`${LOG_PATH}/${name}`)).length, 4 * 128 * 1024);
  disk.takeSpace(5000);
  while (log.tryAppendSync(entry(log.lastIndex() + 1, 1, 1000)));
  assert.is(log.lastIndex(), 504, 'what fits into the last step');
  const waiting = log.append(undefined, [entry(505, 1, 1000)], true);
  assert.instance(waiting, Promise);
  await ports.advance(2000);
  disk.freeSpace();
  await ports.advance(2000);
  await waiting;
  await log.close();
  assert.equal(await verifyLog(disk, LOG_PATH), []);
  assert.is((await openLog(disk, options)).lastIndex(), 505);
});

test('waits for space when a full copy-on-write disk rejects a write to preallocated space', async () => {
  const disk = new MemoryDisk();
  disk.copyOnWrite = true;
  const ports = new VirtualPorts();
  const log = await openLog(disk, { ports });
  const failures: KvError[] = [];
  log.onFailure = (error) => failures.push(error);
  await log.append(HARD_STATE, entries(1, 3, 1), true);
  disk.takeSpace();
  let done = false;
  void Promise.resolve(log.append({ term: 2, vote: 0, commit: 0 }, entries(4, 6, 2), true)).then(() => {
    done = true;
  });
  await ports.advance(5000);
  assert.is(done, false);
  assert.is(log.hasSpace(10), false);
  disk.freeSpace();
  await ports.advance(1000);
  assert.is(done, true);
  assert.ok(log.hasSpace(10));
  assert.equal(failures, []);
  disk.crash('all', () => 0);
  const again = await openLog(disk);
  assert.is(again.lastIndex(), 6);
  assert.is(again.hardState.term, 2);
});

/** Runs small and large appends across several segments, a compaction and a reset. */
async function runWorkload(log: SegmentedLog): Promise<void> {
  for (let i = 1; i <= 24; i++) {
    const hardState = i % 5 === 1 ? { term: i, vote: 1, commit: 0 } : undefined;
    await log.append(hardState, [entry(i, i - ((i - 1) % 5), i % 4 === 0 ? 700 : 40)], true);
  }
  await log.cut(12);
  await resetWithRetry(log, 40, 21);
  await log.append({ term: 30, vote: 2, commit: 0 }, entries(41, 50, 30, 100), true);
}

/** Retries a reset that fails with NO_SPACE. The failed reset changes nothing. */
async function resetWithRetry(log: SegmentedLog, index: number, term: number): Promise<void> {
  for (;;) {
    try {
      return await log.reset(index, term);
    } catch (error) {
      if (!(error instanceof KvError && error.code === 'NO_SPACE')) throw error;
      await settle();
    }
  }
}

for (const copyOnWrite of [false, true]) {
  test(`loses no log entry when the disk is briefly full at any step (copy on write: ${copyOnWrite})`, async () => {
    const options = { segmentSizeBytes: 2048, preallocateBytes: 1024 };
    const run = async (at: number): Promise<number> => {
      const disk = new MemoryDisk();
      disk.copyOnWrite = copyOnWrite;
      const ports = new VirtualPorts(at);
      const log = await openLog(disk, { ...options, ports });
      const failures: KvError[] = [];
      log.onFailure = (error) => failures.push(error);
      const before = disk.operations;
      if (at > 0) disk.takeSpaceAt(at, at % 100);
      let over = false;
      const working = runWorkload(log).finally(() => {
        over = true;
      });
      for (let rounds = 0; !over; rounds++) {
        assert.ok(rounds < 500, `operation ${at}: the log is stuck`);
        await ports.advance(500);
        if (rounds % 4 === 3) disk.freeSpace();
      }
      await working;
      const operations = disk.operations - before;
      disk.freeSpace();
      await ports.advance(2000);
      const written = contents(log);
      await log.close();
      assert.equal(failures, [], `operation ${at}`);
      disk.crash('all', () => 0);
      const again = await openLog(disk, options);
      assert.equal(contents(again), written, `operation ${at}`);
      assert.is(again.lastIndex(), 50);
      assert.is(again.hardState.term, 30);
      return operations;
    };
    const total = await run(0);
    assert.ok(total > 60);
    for (let at = 1; at <= total; at++) await run(at);
  });
}

test('retries removing a log segment at the next truncation when removal fails with NO_SPACE', async () => {
  class CrampedDisk extends MemoryDisk {
    refuses = false;
    override remove(path: string): Promise<void> {
      if (this.refuses) return Promise.reject(new DiskError('NO_SPACE', path, `${path}: no space left`));
      return super.remove(path);
    }
  }
  const disk = new CrampedDisk();
  const log = await openLog(disk, { segmentSizeBytes: 1024, preallocateBytes: 512 });
  for (let i = 1; i <= 60; i++) await log.append(i === 1 ? HARD_STATE : undefined, [entry(i, 1)], true);
  const files = (await disk.list(LOG_PATH)).length;
  disk.refuses = true;
  await log.cut(20);
  assert.ok(log.firstIndex() > 1);
  assert.is((await disk.list(LOG_PATH)).length, files);
  disk.refuses = false;
  await log.cut(40);
  const first = log.firstIndex();
  assert.ok((await disk.list(LOG_PATH)).length < files - 2);
  await log.close();
  assert.is((await openLog(disk)).firstIndex(), first);
});

test('fails the log without a retry or data loss when an fsync reports a full disk', async () => {
  const run = async (nth: number): Promise<boolean> => {
    const disk = new MemoryDisk();
    const log = await openLog(disk, { segmentSizeBytes: 2048, preallocateBytes: 1024 });
    let acknowledged = 0;
    let ended: KvError | undefined;
    log.onFailure = (error) => {
      ended = error;
    };
    disk.failSync(nth, 'NO_SPACE');
    try {
      for (let i = 1; i <= 30; i++) {
        await log.append(i === 1 ? HARD_STATE : undefined, [entry(i, 1, 100)], true);
        acknowledged = i;
      }
    } catch (error) {
      assert.ok(error instanceof KvError && error.code === 'STORAGE_FAILED', String(error));
    }
    await settle();
    if (ended !== undefined) {
      assert.is(ended.details['diskError'], 'NO_SPACE');
      assert.match(ended.message, /Free disk space/, `sync ${nth}: ${ended.message}`);
    }
    disk.crash('all', () => 0);
    const again = await openLog(disk);
    assert.ok(again.lastIndex() >= acknowledged, `sync ${nth}: ${again.lastIndex()} of ${acknowledged}`);
    return ended !== undefined;
  };
  let ends = 0;
  for (let nth = 1; nth <= 60; nth++) if (await run(nth)) ends++;
  assert.ok(ends > 30, `${ends} syncs met`);
});

test('does not acknowledge an append whose write error went to the sync of new zeros', async () => {
  let isArmed = false;
  let fail: (() => void) | undefined;
  /** Only zeros are written asynchronously. Their sync reports its failure when the test says so. */
  class FailingDisk extends MemoryDisk {
    override async open(...args: Parameters<MemoryDisk['open']>) {
      const file = await super.open(...args);
      const [write, sync] = [file.write.bind(file), file.sync.bind(file)];
      file.write = async (parts, offset) => {
        await write(parts, offset);
        if (!isArmed || !file.path.endsWith('.log')) return;
        file.sync = () => {
          file.sync = sync;
          return new Promise((_, reject) => {
            fail = () => reject(new DiskError('IO', file.path, 'input/output error'));
          });
        };
      };
      return file;
    }
  }
  const log = await openLog(new FailingDisk(), LARGE_SEGMENTS);
  await log.append(HARD_STATE, [entry(1, 1)], true);
  const append = () =>
    codeOf(Promise.resolve(log.append(undefined, [entry(log.lastIndex() + 1, 1, 100)], true)));
  for (isArmed = true; fail === undefined; await settle()) void append();
  const during = append();
  await settle();
  fail();
  assert.is(await during, 'STORAGE_FAILED');
});

test.run();
