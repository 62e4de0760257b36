/** Tests when the log reuses the files of obsolete segments, and that their stale records stay invisible. */
import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { verifyLog } from '../../../src/storage/log/recovery/verify.ts';
import type { SegmentedLog } from '../../../src/storage/log/segmented_log.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { contents, entry, LOG_PATH, openLog, settle, VirtualPorts } from './log_fixture.ts';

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
async function cutLog(disk: MemoryDisk, sizeBytes = 2000) {
  const ports = new VirtualPorts();
  const log = await openLog(disk, { ...OPTIONS, ports });
  await append(log, 80_000 / sizeBytes, sizeBytes);
  await log.cut(log.lastIndex());
  return { log, ports };
}

test('keeps four obsolete log segments for reuse and deletes unused ones after five seconds', async () => {
  const disk = new MemoryDisk();
  const { log, ports } = await cutLog(disk);
  assert.is((await names(disk, '.recycled')).length, 4);
  await append(log, 10);
  assert.is((await names(disk, '.recycled')).length, 2);
  await ports.advance(5_000);
  assert.equal(await names(disk, '.recycled'), []);
  await log.close();
  assert.is(ports.pendingTimers, 0);
});

test('recycles no log segment when synced appends are small or disk space is low', async () => {
  for (const [disk, sizeBytes] of [
    [new MemoryDisk(), 200],
    [new MemoryDisk({ capacityBytes: 100 * 1024 * 1024 }), 2000],
  ] as const) {
    const { log } = await cutLog(disk, sizeBytes);
    assert.ok(log.firstIndex() > 30);
    assert.equal(await names(disk, '.recycled'), []);
    await log.close();
  }
});

test('recycles preallocated log segments when synced appends are 8 KiB or larger', async () => {
  for (const [sizeBytes, kept] of [
    [6000, 0],
    [10_000, 4],
  ] as const) {
    const disk = new MemoryDisk();
    const options = { segmentSizeBytes: 200_000, preallocateBytes: 65_536 };
    const log = await openLog(disk, options);
    await append(log, 200, sizeBytes);
    await log.cut(log.lastIndex());
    assert.is((await names(disk, '.recycled')).length, kept);
    await append(log, 120, sizeBytes);
    assert.equal(await names(disk, '.recycled'), []);
    const written = contents(log);
    disk.crash('none', seeded(1));
    const reopened = await openLog(disk, options);
    assert.equal(contents(reopened), written);
    await reopened.close();
  }
});

test('removes recycled log data on close, and truncates it as a torn tail after a crash', async () => {
  for (const crashes of [false, true]) {
    const disk = new MemoryDisk();
    const { log } = await cutLog(disk);
    await append(log, 13);
    const written = contents(log);
    if (crashes) disk.crash('all', seeded(1));
    else await log.close();
    const found = await verifyLog(disk, LOG_PATH);
    assert.equal(
      found.map(({ severity }) => severity),
      crashes ? ['tornTail'] : [],
    );
    assert.is((await names(disk, '.recycled')).length > 0, crashes);
    const reopened = await openLog(disk, OPTIONS);
    assert.equal(contents(reopened), written);
    assert.equal(await names(disk, '.recycled'), []);
    await reopened.close();
  }
});

test('overwrites whole pages of a recycled log segment so the kernel need not read them', async () => {
  const options = { segmentSizeBytes: 100_000, preallocateBytes: 4096 };
  const disk = new MemoryDisk();
  const log = await openLog(disk, options);
  await append(log, 60, 5000);
  await log.cut(log.lastIndex());
  const before = await names(disk, '.log');
  await append(log, 25, 5000);
  const path = `${LOG_PATH}/${(await names(disk, '.log')).find((name) => !before.includes(name))}`;
  for (const sizeBytes of [5000, 300, 400, 3000, 9000]) {
    const data = Buffer.alloc(sizeBytes, `${sizeBytes} B`);
    await log.append(undefined, [{ ...entry(log.lastIndex() + 1, 1), data }], true);
    const bytes = Buffer.from(await disk.readFile(path));
    const end = bytes.lastIndexOf(data) + sizeBytes;
    const pageEnd = Math.ceil(end / 4096) * 4096;
    assert.not.ok(bytes.subarray(end, pageEnd).some(Boolean));
    assert.ok(bytes.subarray(pageEnd, pageEnd + 64).some(Boolean), 'the next page is still stale');
  }
  await log.close();
});

test('detects corruption in a recycled log segment and does not report its stale records', async () => {
  const disk = new MemoryDisk();
  const { log } = await cutLog(disk);
  // Larger entries than before end each segment earlier, in the middle of a stale record.
  await append(log, 14, 3100);
  await log.close();
  const path = `${LOG_PATH}/${(await names(disk, '.log')).at(-3)}`;
  const file = await disk.open(path, 'open');
  file.writeSync([new Uint8Array(8).fill(255)], 1000);
  await file.close();
  const found = await verifyLog(disk, LOG_PATH);
  assert.equal(found, [{ file: path, offset: 128, problem: 'checksum mismatch', severity: 'damage' }]);
  assert.is(await openLog(disk, OPTIONS).catch((error) => error.code), 'CORRUPT');
});

test('delays appends but loses none when a copy-on-write disk fills during segment recycling', async () => {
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
