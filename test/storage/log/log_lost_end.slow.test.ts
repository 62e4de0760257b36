/**
 * Tests a log that loses its tail or a whole segment while it is closed. The durable mark reveals the loss,
 * so both startup and verification reject the log and report the location. Legitimate losses (torn writes,
 * replaced entries, compacted segments, a reset) do not count as corruption.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import type { DiskFile } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { verifyLog } from '../../../src/storage/log/recovery/verify.ts';
import type { SegmentedLog } from '../../../src/storage/log/segmented_log.ts';
import { HEADER_BYTES, RECORD_HEADER_BYTES } from '../../../src/storage/log/segments/format.ts';
import type { Durability } from '../../../src/storage/log/writer/segment_space.ts';
import { test } from '../../support/suite.ts';
import { contents, entries, entry, LOG_PATH, openLog, settle, VirtualPorts } from './log_fixture.ts';

const HARD_STATE = { term: 1, vote: 1, commit: 0 };
const OPTIONS = { segmentSizeBytes: 1024, preallocateBytes: 512 };
const DURABLE_MARK_PATH = `${LOG_PATH}.durable`;

/** Opens a log and appends 30 entries that span several segments. */
async function openFilledLog(disk: MemoryDisk, durability: Durability = 'fsync'): Promise<SegmentedLog> {
  const log = await openLog(disk, { ...OPTIONS, durability });
  for (let i = 1; i <= 30; i++) await log.append(i === 1 ? HARD_STATE : undefined, [entry(i, 1, 30)], true);
  return log;
}

async function diskWithClosedLog(durability: Durability = 'fsync'): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  await (await openFilledLog(disk, durability)).close();
  return disk;
}

/** Returns the paths of the segments that contain data, oldest first. */
async function usedFiles(disk: MemoryDisk): Promise<string[]> {
  const used: string[] = [];
  for (const name of await disk.list(LOG_PATH)) {
    const path = `${LOG_PATH}/${name}`;
    if ((await disk.readFile(path)).some((byte) => byte !== 0)) used.push(path);
  }
  return used;
}

/** Returns the end offsets of a segment's header and of each of its records. */
async function recordEnds(disk: MemoryDisk, path: string): Promise<number[]> {
  const bytes = await disk.readFile(path);
  const view = new DataView(bytes.buffer, bytes.byteOffset);
  const ends = [HEADER_BYTES];
  for (let at = HEADER_BYTES; at + RECORD_HEADER_BYTES <= bytes.length && view.getUint32(at + 8, true) > 0;) {
    at += RECORD_HEADER_BYTES + Math.ceil(view.getUint32(at + 4, true) / 8) * 8;
    ends.push(at);
  }
  return ends;
}

async function assertRejected(disk: MemoryDisk, file: string, context: string): Promise<KvError> {
  const found = await verifyLog(disk, LOG_PATH);
  assert.ok(
    found.some((damage) => damage.severity === 'damage' && damage.file === file),
    `${context}: the check says ${JSON.stringify(found)}`,
  );
  const opened = await openLog(disk, OPTIONS).catch((error: unknown) => error);
  assert.ok(opened instanceof KvError && opened.code === 'CORRUPT', `${context}: ${String(opened)}`);
  assert.is(opened.details['file'], file, context);
  assert.is(typeof opened.details['offset'], 'number', context);
  return opened;
}

for (const durability of ['fsync', 'os', 'relaxed'] as const) {
  test(`detects any missing log file after a clean close (durability ${durability})`, async () => {
    const whole = await diskWithClosedLog(durability);
    const files = await usedFiles(whole);
    assert.ok(files.length >= 2);
    for (const [at, path] of files.entries()) {
      const disk = whole.fork();
      await disk.remove(path);
      // The error for a gap names the segment before the gap.
      const told = at === files.length - 1 ? path : files[at === 0 ? 1 : at - 1]!;
      await assertRejected(disk, told, `without ${path}`);
    }
    const disk = whole.fork();
    for (const name of await disk.list(LOG_PATH)) await disk.remove(`${LOG_PATH}/${name}`);
    const refused = await openLog(disk, OPTIONS).catch((error: unknown) => error);
    assert.ok(
      refused instanceof KvError && refused.code === 'CORRUPT',
      `without any file: ${String(refused)}`,
    );
  });

  test(`detects a newest log file that is emptied or truncated between records (${durability})`, async () => {
    const whole = await diskWithClosedLog(durability);
    const newest = (await usedFiles(whole)).at(-1)!;
    const ends = await recordEnds(whole, newest);
    assert.ok(ends.length > 2);
    for (const end of [0, ...ends.slice(0, -1)]) {
      const disk = whole.fork();
      disk.cutShort(newest, end);
      const { details } = await assertRejected(disk, newest, `cut to ${end}`);
      assert.is(details['offset'], end);
    }
    const disk = whole.fork();
    disk.cutShort(newest, ends.at(-1)!);
    assert.is((await openLog(disk, OPTIONS)).lastIndex(), 30, 'zeros behind the last record may go');
  });
}

test('refuses to open the log when two of its files were swapped', async () => {
  const swap = async (disk: MemoryDisk, a: string, b: string): Promise<void> => {
    await disk.rename(a, '/data/between');
    await disk.rename(b, a);
    await disk.rename('/data/between', b);
  };
  const whole = await diskWithClosedLog();
  const files = await usedFiles(whole);
  await swap(whole, files.at(-1)!, files.at(-2)!);
  await assertRejected(whole, files.at(-2)!, 'the two newest');
  const small = new MemoryDisk();
  const log = await openLog(small);
  await log.append(HARD_STATE, entries(1, 5, 1), true);
  await log.close();
  const [used] = await usedFiles(small);
  const spare = `${LOG_PATH}/0000000000000002-00000000.log`;
  await (await small.open(spare, 'create')).close();
  await swap(small, used!, spare);
  await assertRejected(small, used!, 'the only one');
});

test('detects a missing newest log file after a power cut when the file was not brand new', async () => {
  const newestLost = async (disk: MemoryDisk, context: string): Promise<void> => {
    disk.crash('none', () => 0);
    const newest = (await usedFiles(disk)).at(-1)!;
    await disk.remove(newest);
    await assertRejected(disk, newest, context);
  };
  const begun = new MemoryDisk();
  const log = await openFilledLog(begun);
  await settle();
  await newestLost(begun, 'since the segment was begun');
  assert.is(log.lastIndex(), 30);

  const voted = new MemoryDisk();
  const voter = await openLog(voted);
  await voter.append({ term: 7, vote: 2, commit: 0 }, [], true);
  await settle();
  voted.crash('none', () => 0);
  const [file] = await usedFiles(voted);
  voted.cutShort(file!, HEADER_BYTES);
  await assertRejected(voted, file!, 'since the vote');

  const idle = new MemoryDisk();
  const ports = new VirtualPorts();
  const quiet = await openLog(idle, { ports });
  await quiet.append(undefined, entries(1, 3, 0), true);
  await ports.advance(3000);
  idle.crash('none', () => 0);
  const [only] = await usedFiles(idle);
  idle.cutShort(only!, HEADER_BYTES);
  await assertRejected(idle, only!, 'since it was idle');
});

test('reports no lost entries when the log was shortened, truncated or reset by a snapshot', async () => {
  for (const how of ['replaced', 'cut', 'reset'] as const) {
    for (const crash of [false, true]) {
      const disk = await diskWithClosedLog();
      const log = await openLog(disk, OPTIONS);
      if (how === 'replaced') await log.append({ term: 2, vote: 0, commit: 0 }, [entry(3, 2)], true);
      if (how === 'cut') await log.cut(25);
      if (how === 'reset') await log.reset(12, 1);
      const before = contents(log);
      if (crash) disk.crash('all', () => 0);
      else await log.close();
      assert.equal(await verifyLog(disk, LOG_PATH), [], `${how}, crash: ${crash}`);
      assert.equal(contents(await openLog(disk, OPTIONS)), before, `${how}, crash: ${crash}`);
    }
  }
});

/** A disk whose syncs do not cover writes made while the sync is in flight. */
class SlowSyncDisk extends MemoryDisk {
  override async open(path: string, mode: 'read' | 'create' | 'open'): Promise<DiskFile> {
    const file = await super.open(path, mode);
    file.sync = async () => {
      file.syncSync();
      await new Promise((resolve) => setImmediate(resolve));
    };
    return file;
  }
}

test('opens the log after a power cut because its recorded end never exceeds the synced data', async () => {
  for (const durability of ['fsync', 'os', 'relaxed'] as const) {
    for (let cut = 1; cut <= 60; cut++) {
      const disk = new SlowSyncDisk();
      const ports = new VirtualPorts(cut);
      const log = await openLog(disk, { ...OPTIONS, durability, ports });
      for (let i = 1; i <= cut; i++) {
        const hardState = i % 9 === 0 ? { term: i, vote: 1, commit: 0 } : undefined;
        // Appends in flight at the power cut are expected to reject.
        log.append(hardState, [entry(i, i - (i % 9), 60)], true)?.catch(() => undefined);
        if (i % 3 === 0) await new Promise((resolve) => setImmediate(resolve));
        if (i % 17 === 0) await ports.advance(2500);
      }
      disk.crash('all', () => 0);
      const again = await openLog(disk, OPTIONS).catch((error: unknown) => error);
      assert.ok(!(again instanceof Error), `${durability}, cut after ${cut}: ${String(again)}`);
    }
  }
});

test('opens the log when the record of its synced position is corrupt, truncated or missing', async () => {
  const whole = await diskWithClosedLog();
  const newest = (await usedFiles(whole)).at(-1)!;
  for (let offset = 0; offset < 1024; offset++) {
    const disk = whole.fork();
    disk.damage(DURABLE_MARK_PATH, offset, 1 << (offset % 8));
    assert.is((await openLog(disk, OPTIONS)).lastIndex(), 30, `flip at ${offset}`);
  }
  for (const sizeBytes of [0, 20, 512, 540]) {
    const disk = whole.fork();
    disk.cutShort(DURABLE_MARK_PATH, sizeBytes);
    const log = await openLog(disk, OPTIONS);
    assert.is(log.lastIndex(), 30, `cut to ${sizeBytes}`);
    await log.close();
    await disk.remove(newest);
    await assertRejected(disk, newest, 'the next start has made it whole');
  }
  // Simulate a log written by an older release that has no durable mark.
  await whole.remove(DURABLE_MARK_PATH);
  const log = await openLog(whole, OPTIONS);
  assert.is(log.lastIndex(), 30);
});

test("keeps the old record of the log's synced position when the disk is full", async () => {
  const disk = new MemoryDisk();
  const log = await openLog(disk, { segmentSizeBytes: 1 << 16, preallocateBytes: 1 << 14 });
  await disk.remove(DURABLE_MARK_PATH);
  disk.takeSpace();
  await log.append(HARD_STATE, entries(1, 5, 1), true);
  await log.close();
  assert.is((await openLog(disk)).lastIndex(), 5);
});

test.run();
