/**
 * Tests that recovery distinguishes corruption from a torn tail. If provably durable data is unreadable,
 * opening fails with the file and offset. An unacknowledged tail is truncated. Corruption in the middle never
 * goes unnoticed.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { ENTRY_COMMAND, type Entry } from '../../../src/raft/types.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { verifyLog } from '../../../src/storage/log/recovery/verify.ts';
import type { SegmentedLog } from '../../../src/storage/log/segmented_log.ts';
import { HEADER_BYTES, recordBytes } from '../../../src/storage/log/segments/format.ts';
import { test } from '../../support/suite.ts';
import {
  contents,
  diskOf,
  entries,
  entry,
  imageOf,
  LOG_PATH,
  openLog,
  type SegmentImage,
  VirtualPorts,
} from './log_fixture.ts';

const HARD_STATE = { term: 1, vote: 1, commit: 0 };
const OPTIONS = { segmentSizeBytes: 1024, preallocateBytes: 512 };

async function tryOpen(disk: MemoryDisk): Promise<SegmentedLog | KvError> {
  return openLog(disk, OPTIONS).catch((error: unknown) => {
    assert.instance(error, KvError);
    if (error instanceof KvError) return error;
    throw error;
  });
}

/** Returns the files of a multi-segment log in which every append is acknowledged. */
async function multiSegmentLog(finish: 'crash' | 'idle' | 'close'): Promise<SegmentImage[]> {
  const disk = new MemoryDisk();
  const ports = new VirtualPorts();
  const log = await openLog(disk, { ...OPTIONS, ports });
  for (let i = 1; i <= 30; i++) await log.append(i === 1 ? HARD_STATE : undefined, [entry(i, 1, 30)], true);
  if (finish === 'idle') await ports.advance(3000);
  if (finish === 'close') await log.close();
  // Wait for background work, so that the files no longer change.
  await log.sync().catch((error: unknown) => {
    if (finish !== 'close') throw error;
  });
  return imageOf(disk);
}

function withFlip(
  images: readonly SegmentImage[],
  file: number,
  offset: number,
  mask: number,
): SegmentImage[] {
  return images.map(({ name, bytes }, i) => {
    const copy = bytes.slice();
    if (i === file) copy[offset]! ^= mask;
    return { name, bytes: copy };
  });
}

const LAST_RECORD_BYTES = recordBytes(30);

async function flipEveryByte(finish: 'crash' | 'idle' | 'close'): Promise<{ lost: number; refused: number }> {
  const images = await multiSegmentLog(finish);
  const whole = contents((await tryOpen(await diskOf(images))) as SegmentedLog);
  assert.is(whole.entries.length, 30);
  assert.ok(images.length >= 3);
  let lost = 0;
  let refused = 0;
  for (let file = 0; file < images.length; file++) {
    const { name, bytes } = images[file]!;
    for (let offset = 0; offset < bytes.length; offset++) {
      const damaged = withFlip(images, file, offset, 1 << (offset % 8));
      const opened = await tryOpen(await diskOf(damaged));
      const context = `${finish}: flip at ${offset} of ${name}`;
      if (opened instanceof KvError) {
        refused++;
        assert.ok(opened.code === 'CORRUPT', `${context}: ${opened.message}`);
        assert.is(opened.details['file'], `${LOG_PATH}/${name}`, context);
        const at = Number(opened.details['offset']);
        assert.ok(
          at <= offset && offset < at + Math.max(HEADER_BYTES, LAST_RECORD_BYTES),
          `${context}: said ${at}`,
        );
        continue;
      }
      const now = contents(opened);
      if (now.entries.length === 30) {
        assert.equal(now, whole, context);
      } else {
        lost++;
        assert.equal(now.entries, whole.entries.slice(0, 29), `${context}: more than the last batch is lost`);
      }
    }
  }
  return { lost, refused };
}

test('detects any harmful byte flip in a crashed log, except in the last append', async () => {
  const { lost, refused } = await flipEveryByte('crash');
  assert.ok(refused > 1500, `only ${refused} refused`);
  // One ambiguity remains: corruption in an acknowledged but unsealed append looks like a torn write.
  assert.ok(lost > 0 && lost <= LAST_RECORD_BYTES + HEADER_BYTES, `${lost} lost`);
});

test('never loses data silently to a byte flip when the log was idle or closed cleanly', async () => {
  for (const finish of ['idle', 'close'] as const) {
    const { lost } = await flipEveryByte(finish);
    assert.is(lost, 0, finish);
  }
});

/** Builds a log with 10 acknowledged appends, followed by a tail for the test to tear. */
async function logWithTail(): Promise<{ image: SegmentImage; start: number; tail: Entry[] }> {
  const disk = new MemoryDisk();
  const options = { segmentSizeBytes: 1 << 16, preallocateBytes: 4096 };
  const log = await openLog(disk, options);
  for (let i = 1; i <= 10; i++) await log.append(i === 1 ? HARD_STATE : undefined, [entry(i, 1, 30)], true);
  const start = HEADER_BYTES + recordBytes(8) + 10 * recordBytes(30);
  const tail = [entry(11, 1, 5), entry(12, 1, 100), entry(13, 2, 0)];
  await log.append({ term: 2, vote: 0, commit: 0 }, [], true);
  await log.append(undefined, tail, true);
  return { image: (await imageOf(disk))[0]!, start, tail };
}

test('keeps all complete records when the log tail is truncated or zeroed at any offset', async () => {
  const { image, start, tail } = await logWithTail();
  // End offsets of the hard state of term 2 and of the three entries.
  const ends = [start + recordBytes(8)];
  for (const { data } of tail) ends.push(ends.at(-1)! + recordBytes(data.length));
  for (let cut = start; cut <= ends.at(-1)!; cut++) {
    for (const how of ['truncate', 'zero'] as const) {
      const bytes = how === 'truncate' ? image.bytes.slice(0, cut) : image.bytes.slice().fill(0, cut);
      const disk = await diskOf([{ name: image.name, bytes }]);
      const opened = await tryOpen(disk);
      const context = `${how} at ${cut}`;
      if (cut < start + recordBytes(8)) {
        // Only the next batch proves that the hard state was durable. That batch is gone too, so the log must
        // open.
        assert.ok(!(opened instanceof KvError), `${context}: ${String(opened)}`);
      }
      if (opened instanceof KvError) throw new Error(`${context}: ${opened.message}`);
      // A record is complete if all its bytes except the zero padding are present.
      let whole = 10;
      tail.forEach(({ data }, i) => {
        const used = ends[i]! + 40 + data.length;
        if (how === 'truncate' ? cut >= ends[i + 1]! : cut >= used) whole = 11 + i;
      });
      assert.ok(opened.lastIndex() >= whole, `${context}: ${opened.lastIndex()} of ${whole}`);
      assert.ok(opened.lastIndex() <= 13);
      const last = opened.lastIndex();
      const before = contents(opened).entries;
      await opened.append({ term: 3, vote: 0, commit: 0 }, entries(last + 1, last + 3, 3, 64), true);
      disk.crash('all', () => 0);
      const again = await tryOpen(disk);
      if (again instanceof KvError) throw new Error(`${context}: after going on: ${again.message}`);
      assert.is(again.lastIndex(), last + 3, context);
      assert.equal(contents(again).entries.slice(0, last), before, context);
    }
  }
});

test('refuses to open the log when it can prove that acknowledged entries were truncated', async () => {
  for (const finish of ['crash', 'idle', 'close'] as const) {
    const images = await multiSegmentLog(finish);
    for (let offset = HEADER_BYTES; offset < images[0]!.bytes.length - 200; offset += 8) {
      const bytes = images[0]!.bytes.slice().fill(0, offset);
      const opened = await tryOpen(await diskOf([{ name: images[0]!.name, bytes }, ...images.slice(1)]));
      assert.ok(opened instanceof KvError && opened.code === 'CORRUPT', `${finish} zeroed from ${offset}`);
      assert.is(opened.details['file'], `${LOG_PATH}/${images[0]!.name}`);
    }
  }
});

test('refuses to open the log when its first or a middle segment is missing', async () => {
  const images = await multiSegmentLog('crash');
  for (const missing of [0, 1]) {
    const opened = await tryOpen(await diskOf(images.filter((_, i) => i !== missing)));
    assert.ok(opened instanceof KvError && opened.code === 'CORRUPT', `without segment ${missing}`);
  }
});

test('detects a missing first segment after the log prefix was truncated', async () => {
  const disk = new MemoryDisk();
  const log = await openLog(disk, OPTIONS);
  for (let i = 1; i <= 60; i++) await log.append(HARD_STATE, [entry(i, 1, 30)], true);
  await log.cut(30);
  const first = log.firstIndex();
  await log.close();
  const images = await imageOf(disk);
  assert.is(((await tryOpen(await diskOf(images))) as SegmentedLog).firstIndex(), first);
  const opened = await tryOpen(await diskOf(images.slice(1)));
  assert.ok(opened instanceof KvError && opened.code === 'CORRUPT');
  assert.match(opened.message, /missing/);
});

test('does not mistake a reset log for a new one when its header is corrupt', async () => {
  const disk = new MemoryDisk();
  const log = await openLog(disk, OPTIONS);
  await log.append(HARD_STATE, [entry(1, 1)], true);
  await log.reset(100, 1);
  const images = (await imageOf(disk)).slice(0, 1);
  for (const offset of [0, 8, 12, 20, 100]) {
    const opened = await tryOpen(await diskOf(withFlip(images, 0, offset, 1)));
    assert.ok(opened instanceof KvError && opened.code === 'CORRUPT', `offset ${offset}`);
  }
});

test('refuses to open a log and names the reason when its format is newer', async () => {
  const { crc32 } = await import('../../../src/storage/crc32.ts');
  const images = await multiSegmentLog('close');
  const { name, bytes } = images[0]!;
  const view = new DataView(bytes.buffer);
  view.setUint32(8, 99, true);
  view.setUint32(12, 0, true);
  view.setUint32(12, crc32(bytes.subarray(0, HEADER_BYTES), crc32(name)), true);
  const opened = await tryOpen(await diskOf(images));
  assert.ok(opened instanceof KvError && opened.code === 'UNSUPPORTED_VERSION');
});

test('reports CORRUPT when a log segment contains records of another segment', async () => {
  const images = await multiSegmentLog('crash');
  const [first, second] = [images[0]!, images[1]!];
  // Simulate a misdirected write: records of the second segment overwrite those of the first.
  const bytes = first.bytes.slice();
  bytes.set(second.bytes.subarray(HEADER_BYTES, HEADER_BYTES + 400), HEADER_BYTES);
  const opened = await tryOpen(await diskOf([{ name: first.name, bytes }, ...images.slice(1)]));
  assert.ok(opened instanceof KvError && opened.code === 'CORRUPT');
  assert.is(opened.details['offset'], HEADER_BYTES);
});

test('fails a read with CORRUPT and the location when an open log is corrupted on disk', async () => {
  const disk = new MemoryDisk();
  const log = await openLog(disk, { ...OPTIONS, cacheBytes: 1 });
  for (let i = 1; i <= 30; i++) await log.append(HARD_STATE, [entry(i, 1, 30)], true);
  const name = (await disk.list(LOG_PATH))[0]!;
  const offset = HEADER_BYTES + recordBytes(8) + recordBytes(30);
  disk.damage(`${LOG_PATH}/${name}`, offset + 50, 4);
  assert.is(log.entries(1, 2, 1e6).length, 1);
  assert.throws(
    () => log.entries(1, 10, 1e6),
    (error: unknown) =>
      error instanceof KvError && error.code === 'CORRUPT' && error.details['offset'] === offset,
  );
  disk.damage(`${LOG_PATH}/${name}`, offset + 16, 4);
  assert.throws(() => log.entries(2, 3, 1e6), /does not match the expected entry/);
  const file = await disk.open(`${LOG_PATH}/${name}`, 'open');
  await file.truncate(offset + 10);
  assert.throws(() => log.entries(2, 3, 1e6), /end of file in a log entry/);
});

test('verifyLog reports every corrupt location without modifying the log', async () => {
  const images = await multiSegmentLog('close');
  assert.equal(await verifyLog(await diskOf(images), LOG_PATH), []);
  const twice = withFlip(withFlip(images, 0, HEADER_BYTES + 60, 1), 0, HEADER_BYTES + 400, 1);
  const disk = await diskOf(withFlip(twice, 1, 3, 1));
  const operations = disk.operations;
  const found = await verifyLog(disk, LOG_PATH);
  assert.is(disk.operations, operations);
  const [a, b] = [`${LOG_PATH}/${images[0]!.name}`, `${LOG_PATH}/${images[1]!.name}`];
  const second = HEADER_BYTES + recordBytes(8) + 4 * recordBytes(30);
  assert.equal(
    found.map(({ file, offset, severity }) => [file, offset, severity]),
    [
      [a, HEADER_BYTES + recordBytes(8), 'damage'],
      [a, second, 'damage'],
      [b, 0, 'damage'],
    ],
  );
});

test('verifyLog identifies blank headers, missing records, missing segments and a torn tail', async () => {
  const images = await multiSegmentLog('close');
  const problems = async (changed: SegmentImage[]): Promise<string[]> =>
    (await verifyLog(await diskOf(changed), LOG_PATH)).map(
      ({ problem, severity }) => `${severity}: ${problem}`,
    );
  const change = (file: number, from: number, to: number, value: number): SegmentImage[] =>
    images.map(({ name, bytes }, i) => ({
      name,
      bytes: i === file ? bytes.slice().fill(value, from, to) : bytes,
    }));
  assert.match((await problems(change(1, 0, HEADER_BYTES, 0))).join(), /blank segment header/);
  assert.match((await problems(change(0, HEADER_BYTES, HEADER_BYTES + 48, 0))).join(), /records are missing/);
  assert.match((await problems(images.slice(1))).join(), /damage: .*missing/);
  const crashed = await multiSegmentLog('crash');
  const used = crashed.findLastIndex(({ bytes }) => bytes[0] !== 0);
  const end = crashed[used]!.bytes.findLastIndex((byte) => byte !== 0);
  const torn = crashed.map(({ name, bytes }, i) => ({
    name,
    bytes: i === used ? bytes.slice().fill(0, end - 8) : bytes,
  }));
  const found = await verifyLog(await diskOf(torn), LOG_PATH);
  assert.is(found.length, 1);
  assert.is(found[0]!.severity, 'tornTail');
  const opened = await tryOpen(await diskOf(torn));
  assert.ok(!(opened instanceof KvError) && opened.lastIndex() === 29);
});

test('clears garbage after the end of the log before appending', async () => {
  const images = await multiSegmentLog('close');
  const used = images.findLastIndex(({ bytes }) => bytes[0] !== 0);
  const garbage = images.map(({ name, bytes }, i) => {
    const copy = bytes.slice();
    if (i === used) copy.fill(0xa5, copy.length - 60);
    return { name, bytes: copy };
  });
  const disk = await diskOf(garbage);
  const log = (await tryOpen(disk)) as SegmentedLog;
  assert.is(log.lastIndex(), 30);
  const cleared = (await imageOf(disk))[used]!.bytes;
  assert.ok(cleared.subarray(cleared.length - 60).every((byte) => byte === 0));
});

test('rejects or truncates a log segment when it contains random bytes', async () => {
  const disk = new MemoryDisk();
  await disk.makeDirectory(LOG_PATH);
  const ports = new VirtualPorts(3);
  const file = await disk.open(`${LOG_PATH}/0000000000000001-00000000.log`, 'create');
  file.writeSync([ports.random.bytes(5000)], 0);
  const log = (await tryOpen(disk)) as SegmentedLog;
  assert.is(log.lastIndex(), 0, 'a first segment without a header was never in use');
  const one: Entry = { index: 1, term: 1, kind: ENTRY_COMMAND, data: new Uint8Array(3) };
  await log.append(HARD_STATE, [one], true);
  await log.close();
});

test.run();
