/** Tests that logs of release 0.2.0 open whole, although their reused files hold stale records. */
import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { verifyLog } from '../../../src/storage/log/recovery/verify.ts';
import type { SegmentedLog } from '../../../src/storage/log/segmented_log.ts';
import { seeded } from '../../seeded.ts';
import { test } from '../../suite.ts';
import { contents, entry, LOG_PATH, openLog, settle, VirtualPorts } from './log_fixture.ts';
import { recycleSegments } from './recycled_segments.ts';

const OPTIONS = { segmentSizeBytes: 12_000, preallocateBytes: 512 };

async function append(log: SegmentedLog, count: number, sizeBytes = 2000): Promise<void> {
  for (let i = 0; i < count; i++)
    await log.append(undefined, [entry(log.lastIndex() + 1, 1, sizeBytes)], true);
  await settle();
}

async function names(disk: MemoryDisk, ending: string): Promise<string[]> {
  return (await disk.list(LOG_PATH)).filter((name) => name.endsWith(ending));
}

/** Opens a log, fills more than six segments and cuts them off. */
async function cutLog(disk: MemoryDisk) {
  const ports = new VirtualPorts();
  const log = await openLog(disk, { ...OPTIONS, ports });
  await append(log, 40);
  await log.cut(log.lastIndex());
  return { log, ports };
}

test('truncates stale records and removes kept files when it opens a recycled log after a crash', async () => {
  const disk = new MemoryDisk();
  const recycling = recycleSegments(disk);
  const { log } = await cutLog(disk);
  await append(log, 13);
  assert.ok(recycling.reused >= 2);
  const kept = await disk.open(`${LOG_PATH}/${(await names(disk, '.log'))[0]}.recycled`, 'create');
  kept.writeSync([recycling.kept[0]!], 0);
  await kept.sync();
  await disk.syncDirectory(LOG_PATH);
  const written = contents(log);
  disk.crash('all', seeded(1));
  const found = await verifyLog(disk, LOG_PATH);
  assert.equal(
    found.map(({ severity }) => severity),
    ['tornTail'],
  );
  assert.is((await names(disk, '.recycled')).length, 1);
  const reopened = await openLog(disk, OPTIONS);
  assert.equal(contents(reopened), written);
  assert.equal(await names(disk, '.recycled'), []);
  await reopened.close();
  assert.equal(await verifyLog(disk, LOG_PATH), []);
});

test('damage in a recycled segment is refused, and is all that a check reports', async () => {
  const disk = new MemoryDisk();
  const recycling = recycleSegments(disk);
  const { log } = await cutLog(disk);
  // Larger entries than before end each segment earlier, in the middle of a stale record.
  await append(log, 14, 3100);
  assert.ok(recycling.reused >= 3);
  const path = `${LOG_PATH}/${(await names(disk, '.log')).at(-3)}`;
  // An orderly close left no stale records in the last segments.
  recycling.kept.length = 0;
  await append(log, 8, 3100);
  await log.close();
  const file = await disk.open(path, 'open');
  file.writeSync([new Uint8Array(8).fill(255)], 1000);
  await file.close();
  const found = await verifyLog(disk, LOG_PATH);
  assert.equal(found, [{ file: path, offset: 128, problem: 'checksum mismatch', severity: 'damage' }]);
  assert.is(await openLog(disk, OPTIONS).catch((error) => error.code), 'CORRUPT');
});

test('a copy-on-write disk that fills up at any step after a cut delays appends, and loses none', async () => {
  for (let step = 1; step <= 30; step++) {
    const disk = new MemoryDisk();
    const { log, ports } = await cutLog(disk);
    disk.copyOnWrite = true;
    let operations = 0;
    disk.observer = {
      operation() {
        if (++operations === step) disk.capacityBytes = 0;
      },
    };
    const last = log.lastIndex() + 15;
    const appended = append(log, 15);
    await settle();
    assert.ok(operations >= step);
    disk.capacityBytes = Number.POSITIVE_INFINITY;
    await ports.advance(3_000);
    await appended;
    const written = contents(log);
    await log.close();
    const reopened = await openLog(disk, OPTIONS);
    assert.is(reopened.lastIndex(), last);
    assert.equal(contents(reopened), written);
    await reopened.close();
  }
});

test.run();
