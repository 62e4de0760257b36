/**
 * Compares point reads on tables with a reference model. Covers levels, past revisions, keys that span
 * blocks, all cache sizes and both builds.
 */

import * as assert from 'uvu/assert';
import { compareRecords, type StoredRecord } from '../../../src/foundation/record.ts';
import type { TableSet } from '../../../src/storage/tables/lookup/table_set.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { formatRecord } from '../record_model.ts';
import { SteppedPorts } from '../stepped_ports.ts';
import {
  type BuiltLevels,
  buildLevels,
  keyName,
  Model,
  makeDisk,
  makeSet,
  openAll,
  recordOf,
  SlowDisk,
  writeTable,
} from './set_lab.ts';
import { edgeCaseRecords } from './table_kit.ts';

const KIB = 1024;

/** Reads random present and absent keys at random revisions and compares the results with the model. */
async function compareWithModel(set: TableSet, built: BuiltLevels, random: () => number, rounds: number) {
  const model = new Model(built.records);
  const newest = built.records.reduce((most, { modRevision }) => Math.max(most, modRevision), 0);
  for (let i = 0; i < rounds; i++) {
    const kind = random();
    let key = built.keys[Math.floor(random() * built.keys.length)]!;
    if (kind < 0.1) key = Buffer.concat([key, Buffer.of(Math.floor(random() * 256))]);
    else if (kind < 0.2) key = key.subarray(0, Math.max(1, key.length - 1));
    const revision = random() < 0.4 ? newest : Math.floor(random() * (newest + 2));
    const expected = model.get(key, revision);
    const got = random() < 0.5 ? set.getNow(key, revision) : await set.get(key, revision);
    assert.is(formatRecord(got), formatRecord(expected), `at ${revision}`);
    if (expected !== undefined) assert.ok(set.mayContain(key));
  }
}

test('table lookups match a model with any cache size and block size', async () => {
  const random = seeded(11);
  const disk = await makeDisk();
  const built = await buildLevels(disk, 'tables', random, {
    keys: 400,
    revisions: 3000,
    newest: 3,
    deeper: [2, 5],
    valueBytes: 200,
    hot: 0.1,
  });
  for (const cacheBytes of [0, 4 * KIB, 20 * KIB, 100 * KIB, 4096 * KIB]) {
    const set = makeSet(disk, { cacheBytes });
    await openAll(set, built);
    await compareWithModel(set, built, random, 1500);
    const stats = set.stats();
    assert.ok(stats.cacheBytes <= cacheBytes, `${stats.cacheBytes} of ${cacheBytes}`);
    assert.is(stats.openTables, built.tables.length);
    if (cacheBytes === 0) assert.is(stats.cacheHits, 0);
    await set.close();
  }
});

test('looks up keys in tiny and compressed blocks, in the debug and release builds', async () => {
  const random = seeded(12);
  for (const build of ['release', 'debug'] as const) {
    for (const options of [
      { blockSizeBytes: 64 },
      { blockSizeBytes: 16384 },
      { compression: 'lz4' as const },
    ]) {
      const disk = await makeDisk();
      const built = await buildLevels(disk, 'tables', random, {
        keys: 100,
        revisions: 1200,
        newest: 1,
        deeper: [1, 3],
        valueBytes: 150,
        hot: 0.4,
        options,
      });
      const set = makeSet(disk, { build, cacheBytes: 64 * KIB });
      await openAll(set, built);
      await compareWithModel(set, built, random, 800);
      await set.close();
    }
  }
});

test('looks up keys with shared prefixes, long keys and keys with extreme byte values', async () => {
  for (const seed of [1, 2, 3]) {
    const random = seeded(seed);
    const disk = await makeDisk();
    const records = edgeCaseRecords(random, { keys: 300, versions: 6, valueBytes: 400 });
    const info = await writeTable(disk, 'tables', 1, records, { blockSizeBytes: 512 });
    const set = makeSet(disk, { cacheBytes: 64 * KIB });
    const keys = [...new Map(records.map(({ key }) => [Buffer.from(key).toString('hex'), key])).values()];
    const built = { records, tables: [info], levels: [[], [1]], keys };
    await openAll(set, built);
    await compareWithModel(set, built, random, 1500);
    for (const { key, modRevision } of records) {
      assert.is(set.getNow(key, modRevision)?.modRevision, modRevision);
    }
    await set.close();
  }
});

test('finds an old version of a key without reading the blocks of its newer versions', async () => {
  const disk = await makeDisk();
  const value = new Uint8Array(300).fill(7);
  const records: StoredRecord[] = [recordOf('a', 1, value), recordOf('z', 2, value)];
  for (let revision = 10; revision < 1010; revision++) records.push(recordOf('key', revision, value));
  records.sort(compareRecords);
  const info = await writeTable(disk, 'tables', 1, records);
  assert.ok(info.blockCount > 50);
  const set = makeSet(disk, { cacheBytes: 0 });
  await openAll(set, { records, tables: [info], levels: [[1]], keys: [] });
  for (const revision of [10, 11, 500, 777, 1009, 5000]) {
    const before = set.stats().readsNow;
    const got = set.getNow(Buffer.from('key'), revision);
    assert.is(got?.modRevision, Math.min(revision, 1009));
    assert.ok(set.stats().readsNow - before <= 2, `${set.stats().readsNow - before} blocks were read`);
  }
  assert.is(set.getNow(Buffer.from('key'), 9), undefined);
  assert.is(set.getNow(Buffer.from('z'), 9)?.modRevision, 2);
  await set.close();
});

test('answers lookups of absent keys from key bounds and Bloom filters alone', async () => {
  const random = seeded(14);
  const disk = await makeDisk();
  const built = await buildLevels(disk, 'tables', random, {
    keys: 2000,
    revisions: 4000,
    newest: 2,
    deeper: [4],
    valueBytes: 20,
  });
  const set = makeSet(disk);
  await openAll(set, built);
  let maybe = 0;
  for (let i = 0; i < 2000; i++) {
    const key = Buffer.from(`${keyName(i)}-absent`);
    assert.is(set.getNow(key, 5000), undefined);
    if (set.mayContain(key)) maybe++;
  }
  assert.ok(maybe < 120, `${maybe} of 2000 absent keys may be there`);
  assert.ok(set.stats().readsNow < 150, `${set.stats().readsNow} blocks read for absent keys`);
  // No table has a revision this old, so the lookup does not even check a filter.
  const reads = set.stats().readsNow;
  assert.is(set.getNow(built.keys[0]!, 0), undefined);
  assert.is(set.stats().readsNow, reads);
  const tooLong = new Uint8Array(70_000);
  assert.is(set.mayContain(tooLong), false);
  assert.is(set.getNow(tooLong, 1), undefined);
  assert.is(await set.get(tooLong, 1), undefined);
  await set.close();
});

test('keeps the block cache within its limit when keys and values are large', async () => {
  for (const compression of ['none', 'lz4'] as const) {
    const disk = await makeDisk();
    const random = seeded(15);
    const sizes = [0, 1, 4096, 5000, 60_000, 90_000, 200_000, 300_000, 3_000_000];
    const records = sizes.map((size, i) => {
      const value = new Uint8Array(size);
      for (let at = 0; at < size; at++) value[at] = at % 5 === 0 ? Math.floor(random() * 256) : 66;
      return recordOf(i === 4 ? Buffer.alloc(65_537, 'k') : `key-${i}`, i + 1, value);
    });
    const info = await writeTable(disk, 'tables', 1, [...records].sort(compareRecords), { compression });
    for (const cacheBytes of [0, 300 * KIB, 16_000 * KIB]) {
      const set = makeSet(disk, { cacheBytes });
      await openAll(set, { records, tables: [info], levels: [[1]], keys: [] });
      for (let round = 0; round < 3; round++) {
        for (const record of records) {
          const got = set.getNow(record.key, 100);
          assert.is(formatRecord(got), formatRecord(record));
          assert.is(Buffer.compare(got!.value, record.value), 0);
        }
      }
      const { memoryBytes, metaBytes } = set.stats();
      assert.ok(set.stats().cacheBytes <= cacheBytes);
      assert.ok(memoryBytes < cacheBytes + metaBytes + 16_000 * KIB, `${memoryBytes} bytes of memory`);
      await set.close();
    }
  }
});

test('returns a private copy of the value from a table lookup', async () => {
  const disk = await makeDisk();
  const records = [
    recordOf('a', 1, new Uint8Array(100).fill(1)),
    recordOf('b', 2, new Uint8Array(9000).fill(2)),
  ];
  const info = await writeTable(disk, 'tables', 1, records);
  const set = makeSet(disk);
  await openAll(set, { records, tables: [info], levels: [[1]], keys: [] });
  for (const record of records) {
    const first = set.getNow(record.key, 10)!;
    first.value.fill(0xee);
    assert.is(formatRecord(set.getNow(record.key, 10)), formatRecord(record));
    assert.is(first.key, record.key);
  }
  await set.close();
});

test('finds the table block for a key when a cursor seeks', async () => {
  const random = seeded(17);
  const disk = await makeDisk();
  const records = edgeCaseRecords(random, { keys: 300, versions: 4, valueBytes: 200 });
  const info = await writeTable(disk, 'tables', 5, records, { blockSizeBytes: 256 });
  const set = makeSet(disk);
  await openAll(set, { records, tables: [info], levels: [[5]], keys: [] });
  const index = set.index(5);
  assert.is(index.count, info.blockCount);
  const linear = (key: Uint8Array): number => {
    for (let block = 0; block < index.count; block++)
      if (Buffer.compare(index.separator(block), key) >= 0) return block;
    return index.count;
  };
  const largest = Buffer.from(info.largestKey);
  for (const { key } of records) {
    for (const probe of [key, Buffer.concat([key, Buffer.of(0)]), key.subarray(0, key.length - 1)]) {
      const expected = Buffer.compare(probe, largest) > 0 ? index.count : linear(probe);
      assert.is(set.seekBlock(5, probe), expected);
    }
  }
  assert.is(set.seekBlock(5, new Uint8Array(0)), 0);
  assert.is(set.seekBlock(5, new Uint8Array(70_000).fill(0xff)), index.count);
  assert.is(set.file(5).sizeBytes(), info.fileBytes);
  await set.close();
});

test('returns correct results from lookups that wait for the disk during other reads and changes', async () => {
  const random = seeded(18);
  const inner = await makeDisk();
  const built = await buildLevels(inner, 'tables', random, {
    keys: 300,
    revisions: 3000,
    newest: 2,
    deeper: [3, 3],
    valueBytes: 300,
    hot: 0.1,
  });
  const model = new Model(built.records);
  for (const cacheBytes of [0, 40 * KIB, 4096 * KIB]) {
    const ports = new SteppedPorts();
    const disk = new SlowDisk(inner, ports);
    const set = makeSet(disk.asDisk(), { cacheBytes, ports });
    await openAll(set, built);
    disk.readMs = 10;
    set.getNow(built.keys[0]!, 3000);
    assert.is(set.budget.warm, false);
    const asked: Promise<void>[] = [];
    let waited = 0;
    for (let i = 0; i < 1200; i++) {
      const key = built.keys[Math.floor(random() * built.keys.length)]!;
      const mine = new Uint8Array(key);
      const revision = Math.floor(random() * 3100);
      const answer = set.get(mine, revision);
      if (answer instanceof Promise) {
        waited++;
        // The caller may overwrite its key buffer while the read is pending.
        mine.fill(0xee);
        asked.push(
          answer.then((got) => assert.is(formatRecord(got), formatRecord(model.get(key, revision)))),
        );
      } else {
        assert.is(formatRecord(answer), formatRecord(model.get(key, revision)));
      }
      if (i % 100 === 50) set.publish(built.levels);
      if (i % 50 === 0) await new Promise((resolve) => setImmediate(resolve));
    }
    await Promise.all(asked);
    assert.ok(waited > 50, `${waited} waited`);
    assert.ok(set.stats().readsLater > 0);
    await set.close();
    assert.is(disk.openFiles, 0);
  }
});

test.run();
