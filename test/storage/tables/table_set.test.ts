/**
 * Tests the `TableSet` lifecycle: publishing, pins, closing with pending reads, corruption in every part of a
 * file and disk failures.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { compareRecords, type StoredRecord } from '../../../src/foundation/record.ts';
import { DiskError } from '../../../src/storage/disk/disk.ts';
import type { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import {
  decodeFooter,
  FOOTER_BYTES,
  type TableInfo,
  tablePath,
} from '../../../src/storage/tables/format/format.ts';
import { LookupScratch } from '../../../src/storage/tables/lookup/lookup_scratch.ts';
import type { TableDamage } from '../../../src/storage/tables/lookup/open_table.ts';
import { TableViews } from '../../../src/storage/tables/lookup/table_memory.ts';
import type { TableSet } from '../../../src/storage/tables/lookup/table_set.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { turns } from '../../support/waiting.ts';
import { formatRecord } from '../record_model.ts';
import { SteppedPorts } from '../stepped_ports.ts';
import { keyName, Model, makeDisk, makeSet, OPTIONS, recordOf, SlowDisk, writeTable } from './set_lab.ts';
import { unwrap } from './table_kit.ts';

const KIB = 1024;
const FILE_1 = tablePath('tables', 1);

function someRecords(first: number, count: number, revision: number, valueBytes = 100): StoredRecord[] {
  return Array.from({ length: count }, (_, i) =>
    recordOf(keyName(first + i), revision + i, new Uint8Array(valueBytes).fill(revision + i)),
  ).sort(compareRecords);
}

/** Returns the code of the KvError or DiskError that `run` throws, because uvu cannot print these errors. */
async function codeOf(run: () => unknown): Promise<string> {
  try {
    await run();
  } catch (error) {
    if (error instanceof KvError || error instanceof DiskError) return error.code;
    return String(error);
  }
  return 'none';
}

/** Returns a set that a slow synchronous read has marked as cold. */
async function coldSet(disk: MemoryDisk, tables: TableInfo[], levels: number[][], cacheBytes = 1024 * KIB) {
  const ports = new SteppedPorts();
  const slow = new SlowDisk(disk, ports);
  const set = makeSet(slow.asDisk(), { ports, cacheBytes });
  for (const info of tables) await set.openTable(info);
  set.publish(levels);
  slow.readMs = 20;
  assert.is(set.budget.warm, true);
  assert.ok(set.getNow(tables[0]!.largestKey, 1e9));
  assert.is(set.budget.warm, false);
  slow.held = true;
  return { set, slow, ports };
}

test('shows newly published LSM levels at once and closes the tables they no longer list', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 50, 100));
  const b = await writeTable(disk, 'tables', 2, someRecords(25, 50, 500));
  const set = makeSet(disk);
  const closed: number[] = [];
  set.onClosed = (fileNumber) => closed.push(fileNumber);
  assert.is(set.getNow(a.smallestKey, 1e9), undefined, 'nothing was published');
  await set.openTable(a);
  assert.is(set.mayContain(a.smallestKey), false);
  set.publish([[1]]);
  assert.is(set.getNow(Buffer.from(keyName(30)), 1e9)?.modRevision, 130);
  await set.openTable(b);
  set.publish([[2, 1]]);
  assert.is(set.getNow(Buffer.from(keyName(30)), 1e9)?.modRevision, 505);
  assert.is(set.getNow(Buffer.from(keyName(30)), 400)?.modRevision, 130);
  set.publish([[], [2]]);
  assert.is(set.getNow(Buffer.from(keyName(30)), 400), undefined);
  await turns(1);
  assert.equal(closed, [1]);
  assert.is(set.stats().openTables, 1);
  assert.is(await codeOf(() => set.file(1)), 'INTERNAL');
  assert.is(await codeOf(() => set.publish([[1]])), 'INTERNAL');
  assert.is(
    set.getNow(Buffer.from(keyName(30)), 1e9)?.modRevision,
    505,
    'a refused publication changes nothing',
  );
  await set.close();
  assert.equal(closed, [1, 2]);
});

test('rejects LSM levels whose tables are out of order', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 3, 100));
  const b = await writeTable(disk, 'tables', 2, someRecords(3, 3, 500));
  const set = makeSet(disk);
  await set.openTable(a);
  await set.openTable(b);
  const [first, second] = Buffer.compare(a.smallestKey, b.smallestKey) < 0 ? [1, 2] : [2, 1];
  // The keys cycle through three prefixes, so the two tables overlap.
  assert.is(await codeOf(() => set.publish([[], [first, second]])), 'INTERNAL');
  assert.is(await codeOf(() => set.publish([[], [1, 1]])), 'INTERNAL');
  set.publish([[first, second]]);
  await set.close();
});

test('keeps pinned table files readable and ignores a second release of the pin', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 50, 100));
  const set = makeSet(disk);
  const closed: number[] = [];
  set.onClosed = (fileNumber) => closed.push(fileNumber);
  await set.openTable(a);
  set.publish([[1]]);
  const pinned = set.pin();
  const second = set.pin();
  assert.equal(
    pinned.levels.map((level) => level.map((info) => info.fileNumber)),
    [[1]],
  );
  set.publish([[]]);
  await turns(1);
  assert.equal(closed, []);
  assert.is(set.file(1).readSync(new Uint8Array(10), 0), 10);
  assert.is(set.index(1).count, a.blockCount);
  pinned.release();
  pinned.release();
  await turns(1);
  assert.equal(closed, []);
  second.release();
  await turns(1);
  assert.equal(closed, [1]);
  // Closing waits until all pins are released.
  await set.openTable(a);
  set.publish([[1]]);
  const last = set.pin();
  let over = false;
  const closing = set.close().then(() => {
    over = true;
  });
  const again = set.close();
  await turns(1);
  assert.is(over, false);
  assert.is(set.file(1).readSync(new Uint8Array(10), 0), 10);
  last.release();
  await closing;
  await again;
  assert.equal(closed, [1, 1]);
  await set.close();
});

test('discards a table that was opened but never published', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 5, 100));
  const set = makeSet(disk);
  await set.openTable(a);
  assert.is(await codeOf(() => set.openTable(a)), 'INTERNAL', 'twice');
  set.discard(1);
  assert.is(set.stats().metaBytes, 0);
  await set.openTable(a);
  set.publish([[1]]);
  assert.is(await codeOf(() => set.discard(1)), 'INTERNAL', 'in use');
  await set.close();
});

test('rejects calls when the table set is closed', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 5, 100));
  const set = makeSet(disk);
  await set.openTable(a);
  await set.close();
  const key = a.smallestKey;
  for (const run of [
    () => set.get(key, 1),
    () => set.getNow(key, 1),
    () => set.mayContain(key),
    () => set.pin(),
    () => set.publish([]),
    () => set.openTable(a),
  ])
    assert.is(await codeOf(run), 'CLOSED');
});

test('closes a table file that is still being opened when the table set closes', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 5, 100));
  const slow = new SlowDisk(disk, new SteppedPorts());
  const set = makeSet(slow.asDisk());
  slow.held = true;
  const opening = codeOf(() => set.openTable(a));
  while (slow.waiting === 0) await turns(1);
  const closing = set.close();
  slow.releaseReads();
  assert.is(await opening, 'CLOSED');
  await closing;
  assert.is(slow.openFiles, 0);
});

test('keeps a table open for pending reads and answers them from the version they began in', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 200, 100));
  const { set, slow } = await coldSet(disk, [a], [[1]], 0);
  const closed: number[] = [];
  set.onClosed = (fileNumber) => closed.push(fileNumber);
  const key = Buffer.from(keyName(0));
  const answer = set.get(key, 1e9);
  assert.instance(answer, Promise);
  set.publish([]);
  const closing = set.close();
  await turns(1);
  assert.equal(closed, []);
  slow.releaseReads();
  const record = await answer;
  assert.is(record?.modRevision, 100);
  await closing;
  assert.equal(closed, [1]);
  assert.is(slow.openFiles, 0);
});

test('shares one disk read among concurrent reads of the same block', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 200, 100));
  for (const cacheBytes of [0, 1024 * KIB]) {
    const { set, slow } = await coldSet(disk, [a], [[1]], cacheBytes);
    const before = slow.reads;
    const keys = [keyName(0), keyName(3), keyName(6)].map((name) => Buffer.from(name));
    const answers = keys.map((key) => set.get(key, 1e9));
    slow.releaseReads();
    const records = await Promise.all(answers);
    assert.equal(
      records.map((record) => record?.modRevision),
      [100, 103, 106],
    );
    assert.is(slow.reads - before, 1);
    assert.is(set.stats().readsLater, 1);
    await set.close();
  }
});

test('reads through the thread pool while the disk is slow, and inline once it is fast again', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 500, 100));
  const { set, slow, ports } = await coldSet(disk, [a], [[1]], 0);
  slow.held = false;
  assert.instance(set.get(Buffer.from(keyName(100)), 1e9), Promise);
  slow.readMs = 0;
  ports.nowMs += 1000;
  assert.is(set.budget.warm, true);
  const record = set.get(Buffer.from(keyName(100)), 1e9);
  assert.not.instance(record, Promise);
  // A cached block is always read synchronously.
  await set.close();
});

test('reports a failed block read to all its waiters and retries on the next read', async () => {
  const disk = await makeDisk();
  const a = await writeTable(disk, 'tables', 1, someRecords(0, 200, 100));
  const { set, slow } = await coldSet(disk, [a], [[1]], 1024 * KIB);
  const key = Buffer.from(keyName(0));
  const both = [codeOf(() => set.get(key, 1e9)), codeOf(() => set.get(key, 1e9))];
  slow.failures = 1;
  slow.releaseReads();
  assert.equal(await Promise.all(both), ['CORRUPT', 'CORRUPT']);
  slow.failures = 1;
  assert.is(await codeOf(() => set.getNow(key, 1e9)), 'CORRUPT');
  assert.is(set.getNow(key, 1e9)?.modRevision, 100);
  await set.close();
  assert.is(slow.openFiles, 0);
});

/** Reads every record, synchronously and asynchronously, and counts wrong results and CORRUPT errors. */
async function checkAllReads(
  set: TableSet,
  records: readonly StoredRecord[],
): Promise<{ wrong: number; corrupt: number }> {
  const model = new Model(records);
  let wrong = 0;
  let corrupt = 0;
  for (const { key, modRevision } of records) {
    for (const revision of [modRevision, 1e9]) {
      try {
        const got = revision === modRevision ? set.getNow(key, revision) : await set.get(key, revision);
        if (formatRecord(got) !== formatRecord(model.get(key, revision))) wrong++;
      } catch (error) {
        if (!(error instanceof KvError) || error.code !== 'CORRUPT') throw error;
        corrupt++;
      }
    }
  }
  return { wrong, corrupt };
}

test('never returns a wrong result when any byte of a table is flipped', async () => {
  for (const compression of ['none', 'lz4'] as const) {
    const disk = await makeDisk();
    const records = someRecords(0, 60, 100, 30);
    const info = await writeTable(disk, 'tables', 1, records, { compression, blockSizeBytes: 512 });
    const file = await disk.readFile(FILE_1);
    const footer = unwrap(decodeFooter(file.subarray(file.length - FOOTER_BYTES), file.length));
    const found: TableDamage[] = [];
    const set = makeSet(disk, { cacheBytes: 0 });
    set.onDamage = (damage) => found.push(damage);
    for (let offset = footer.filterOffset; offset < info.fileBytes; offset++) {
      disk.damage(FILE_1, offset, 1 << (offset % 8));
      assert.is(await codeOf(() => set.openTable(info)), 'CORRUPT', `offset ${offset}`);
      disk.damage(FILE_1, offset, 1 << (offset % 8));
    }
    assert.is(found.length, info.fileBytes - footer.filterOffset);
    await set.openTable(info);
    set.publish([[1]]);
    const index = set.index(1);
    for (let block = 0; block < index.count; block++) {
      const inBlock = records.filter(({ key }) => set.seekBlock(1, key) === block);
      const start = index.offset(block);
      for (let offset = start; offset < start + index.length(block); offset++) {
        found.length = 0;
        disk.damage(FILE_1, offset, 1 << (offset % 8));
        assert.equal(
          await checkAllReads(set, inBlock),
          { wrong: 0, corrupt: 2 * inBlock.length },
          `offset ${offset}`,
        );
        assert.is(found.length, 2 * inBlock.length);
        assert.is(found[0]!.offset, start, 'the offset is that of the block');
        assert.ok(found[0]!.file === FILE_1 && found[0]!.fileNumber === 1);
        disk.damage(FILE_1, offset, 1 << (offset % 8));
      }
    }
    const { wrong, corrupt } = await checkAllReads(set, records);
    assert.equal({ wrong, corrupt }, { wrong: 0, corrupt: 0 });
    await set.close();
  }
});

test('rejects a table file that is truncated, swapped or at odds with the manifest', async () => {
  const disk = await makeDisk();
  const records = someRecords(0, 60, 100);
  const info = await writeTable(disk, 'tables', 1, records);
  const refused = async (wrong: Partial<TableInfo>, why: RegExp): Promise<void> => {
    const set = makeSet(disk);
    const found: TableDamage[] = [];
    set.onDamage = (damage) => found.push(damage);
    assert.is(await codeOf(() => set.openTable({ ...info, ...wrong })), 'CORRUPT');
    assert.match(found[0]!.problem, why);
    assert.is(set.stats().metaBytes, 0);
    assert.is(set.memory.arenaBytes - set.memory.freeBytes <= 320 * KIB, true, 'its memory is free again');
    await set.close();
  };
  await refused({ fileBytes: info.fileBytes - 1 }, /the manifest says/);
  await refused({ smallestKey: Buffer.from('a') }, /smallest key/);
  await refused({ largestKey: Buffer.from('z') }, /largest key/);
  await refused({ smallestRevision: 1 }, /smallest revision/);
  await refused({ largestRevision: 1e6 }, /largest revision/);
  await refused({ recordCount: 1 }, /number of records/);
  // Give the table another table's file name.
  await disk.rename(FILE_1, tablePath('tables', 9));
  await refused({ fileNumber: 9 }, /the footer says table 1/);
  await disk.rename(tablePath('tables', 9), FILE_1);
  const short = await disk.open(FILE_1, 'open');
  await short.truncate(20);
  await short.close();
  await refused({ fileBytes: 20 }, /truncated footer/);
  const set = makeSet(disk);
  assert.is(await codeOf(() => set.openTable({ ...info, fileNumber: 77 })), 'NOT_FOUND');
  await set.close();
});

test('detects a stale or misdirected table block despite its valid checksum', async () => {
  const disk = await makeDisk();
  // Values of equal length produce blocks of equal length.
  const records = someRecords(0, 300, 1000, 64);
  const info = await writeTable(disk, 'tables', 1, records, { blockSizeBytes: 1024 });
  const set = makeSet(disk, { cacheBytes: 0 });
  await set.openTable(info);
  set.publish([[1]]);
  const index = set.index(1);
  let from = 0;
  let to = 0;
  for (let a = 0; a < index.count && to === 0; a++)
    for (let b = a + 1; b < index.count && to === 0; b++)
      if (index.length(a) === index.length(b)) [from, to] = [a, b];
  assert.ok(to > 0, 'two blocks of one length');
  const file = await disk.readFile(FILE_1);
  const writer = await disk.open(FILE_1, 'open');
  const block = file.subarray(index.offset(from), index.offset(from) + index.length(from));
  writer.writeSync([block], index.offset(to));
  const found: TableDamage[] = [];
  set.onDamage = (damage) => found.push(damage);
  const { wrong, corrupt } = await checkAllReads(set, records);
  assert.is(wrong, 0);
  assert.ok(corrupt > 0);
  assert.match(found[0]!.problem, /checksum does not match the index/);
  assert.is(found[0]!.offset, index.offset(to));
  // Truncate the file while it is open.
  await writer.truncate(index.offset(1) + 3);
  found.length = 0;
  assert.ok((await checkAllReads(set, records)).corrupt > 0);
  assert.ok(found.some(({ problem }) => /truncated block/.test(problem)));
  await writer.close();
  await set.close();
});

test('reads tables from another thread with its own scratch memory', async () => {
  const disk = await makeDisk();
  const records = someRecords(0, 200, 100);
  const info = await writeTable(disk, 'tables', 1, records);
  const set = makeSet(disk);
  await set.openTable(info);
  set.publish([[1]]);
  for (const { key } of records) set.getNow(key, 1e9);
  const place = set.memory.addReader();
  const views = new TableViews(set.memory.memory, 'debug');
  const scratch = new LookupScratch(views, place.scratch);
  views.epochOf(place.reader).enter();
  const read = (record: StoredRecord): string => {
    scratch.stage(record.key);
    assert.is(scratch.lookup(views.publishedVersion(), record.key.length, 1e9), 1);
    return formatRecord(scratch.record(record.key));
  };
  for (const record of records) assert.is(read(record), formatRecord(record));
  // Unpublish the tables while the reader still uses the old version, then overwrite free memory as new
  // tables would.
  const old = views.publishedVersion();
  const random = seeded(5);
  set.publish([]);
  for (let i = 0; i < 20; i++)
    set.memory.u8.fill(0xee, set.memory.allocate(4096 * (1 + Math.floor(random() * 20))));
  scratch.stage(records[0]!.key);
  assert.is(scratch.lookup(old, records[0]!.key.length, 1e9), 1);
  assert.is(formatRecord(scratch.record(records[0]!.key)), formatRecord(records[0]));
  views.epochOf(place.reader).leave();
  set.memory.freeRetired();
  assert.is(set.memory.retiredBytes, 0);
  set.memory.removeReader(place);
  await set.close();
});

test('reuses the memory of closed tables and evicted blocks', async () => {
  const disk = await makeDisk();
  const infos: TableInfo[] = [];
  for (let i = 1; i <= 4; i++) {
    infos.push(await writeTable(disk, 'tables', i, someRecords(i * 1000, 800, i * 10_000), OPTIONS));
  }
  const set = makeSet(disk, { cacheBytes: 100 * KIB });
  let most = 0;
  for (let round = 0; round < 30; round++) {
    const info = infos[round % 4]!;
    await set.openTable(info);
    set.publish([[info.fileNumber]]);
    for (let i = 0; i < 800; i += 7)
      assert.ok(set.getNow(Buffer.from(keyName((round % 4) * 1000 + 1000 + i)), 1e9));
    assert.ok(set.stats().cacheBytes <= 100 * KIB);
    most = Math.max(most, set.memory.arenaBytes - set.memory.freeBytes);
  }
  assert.ok(most < 1024 * KIB, `${most} bytes in use`);
  assert.is(set.stats().openTables, 1);
  set.publish([]);
  assert.is(set.stats().cacheBytes, 0);
  assert.is(set.stats().metaBytes, 0);
  await set.close();
});

test.run();
