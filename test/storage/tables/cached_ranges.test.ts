/** Ranges whose head is read through the block cache: their answers, and what they read from the disk. */
import * as assert from 'uvu/assert';
import { compareRecords, keyAfter, type ScanRequest } from '../../../src/foundation/record.ts';
import { RunPins } from '../../../src/storage/tables/merge/open_scan.ts';
import { TableScanner } from '../../../src/storage/tables/merge/scan.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { formatRecords, RecordModel } from '../record_model.ts';
import { SteppedPorts } from '../stepped_ports.ts';
import {
  type BuiltLevels,
  buildLevels,
  keyName,
  makeDisk,
  makeSet,
  openAll,
  recordOf,
  SlowDisk,
  writeTable,
} from './set_lab.ts';

const KIB = 1024;
const ALL: ScanRequest = {
  start: new Uint8Array(0),
  end: undefined,
  revision: 1e9,
  reverse: false,
  limit: 1e6,
  maxBytes: 1e9,
  keysOnly: false,
};
const key = (number: number) => Buffer.from(keyName(number));

type Disk = Awaited<ReturnType<typeof makeDisk>>;

async function openScanner(disk: Disk, built: BuiltLevels, cacheBytes: number) {
  const ports = new SteppedPorts();
  const slow = new SlowDisk(disk, ports);
  const set = makeSet(slow.asDisk(), { ports, cacheBytes });
  await openAll(set, built);
  const scanner = new TableScanner({ tables: new RunPins(set), ports, build: 'debug' });
  const model = new RecordModel();
  for (const record of built.records.toSorted((a, b) => a.modRevision - b.modRevision)) model.add(record);
  const check = (request: ScanRequest, page = scanner.scanNow(request)) => {
    const expected = model.scan(request);
    assert.equal(formatRecords(page.records), formatRecords(expected.records), JSON.stringify(request));
    assert.is(page.more, expected.more, JSON.stringify(request));
    return page;
  };
  return { set, slow, scanner, check };
}

async function oneTable(disk: Disk, records: BuiltLevels['records']): Promise<BuiltLevels> {
  const info = await writeTable(disk, 'tables', 1, records.sort(compareRecords));
  return { records, tables: [info], levels: [[1]], keys: [] };
}

const filled = (count: number, valueBytes: number) =>
  Array.from({ length: count }, (_, i) =>
    recordOf(key(3 * i), i + 1, new Uint8Array(valueBytes).fill(i + 1)),
  );

for (const [cacheBytes, compression, valueBytes] of [
  [0, 'none', 100],
  [8 * KIB, 'lz4', 100],
  [32 * KIB, 'none', 2_000],
  [4096 * KIB, 'none', 60],
] as const) {
  test(`random range reads match a model (cache ${cacheBytes} B, ${compression}, values up to ${valueBytes} B)`, async () => {
    const disk = await makeDisk();
    const random = seeded(cacheBytes + 1);
    const below = (count: number) => Math.floor(random() * count);
    const options = { blockSizeBytes: 512, compression };
    const shape = { keys: 450, revisions: 1_500, newest: 3, deeper: [2, 5], valueBytes, hot: 0.3, options };
    const { check, set } = await openScanner(
      disk,
      await buildLevels(disk, 'tables', random, shape),
      cacheBytes,
    );
    const bound = () => (random() < 0.5 ? key(below(450)) : keyAfter(key(random() < 0.2 ? 1 : below(450))));
    for (let i = 0; i < 150; i++) {
      check({
        start: random() < 0.3 ? ALL.start : bound(),
        end: random() < 0.4 ? undefined : bound(),
        revision: random() < 0.5 ? 1e9 : below(1_500),
        reverse: random() < 0.5,
        limit: [1, 1 + below(20), 255 + below(3), 1_000][below(4)]!,
        maxBytes: random() < 0.7 ? 1e9 : 1 + below(valueBytes * 100),
        keysOnly: random() < 0.2,
        tombstones: random() < 0.5,
      });
    }
    assert.is(set.stats().cacheHits > 0, cacheBytes > 0);
    assert.is(set.memory.retiredBytes, 0);
  });
}

test('caches all blocks of a short range read but only the first blocks of a long one', async () => {
  const disk = await makeDisk();
  const { check, slow, set } = await openScanner(
    disk,
    await oneTable(disk, filled(3_000, KIB)),
    16_384 * KIB,
  );
  const short = { ...ALL, start: key(600), limit: 20 };
  check(short);
  const { reads } = slow;
  check(short);
  check({ ...ALL, end: key(630), limit: 5, reverse: true });
  assert.is(slow.reads, reads);
  check(ALL);
  assert.ok(set.stats().cacheBytes < 256 * KIB, `${set.stats().cacheBytes} bytes are cached`);
});

test('skips the old versions of a key without reading them during a range read', async () => {
  const disk = await makeDisk();
  const versions = Array.from({ length: 3_000 }, (_, i) =>
    recordOf(key(1_201), 1_000 + i, new Uint8Array(KIB)),
  );
  const built = await oneTable(disk, [
    ...filled(400, 10),
    recordOf(key(1_204), 500, Uint8Array.of(1)),
    ...versions,
  ]);
  const { check, slow } = await openScanner(disk, built, 0);
  const readsOf = (request: ScanRequest) => {
    const before = slow.reads;
    check(request);
    return slow.reads - before;
  };
  for (const reverse of [false, true]) assert.ok(readsOf({ ...ALL, start: key(1_198), reverse }) <= 4);
  // 3 MB of versions would take at least twelve windows.
  assert.ok(readsOf(ALL) <= 8);
  check({ ...ALL, revision: 2_000 });
  check({ ...ALL, revision: 2_000, reverse: true });
});

test('hands a range read to the asynchronous scanner when blocks are large or files are cold', async () => {
  const disk = await makeDisk();
  const large = recordOf(key(31), 999, new Uint8Array(200 * KIB).fill(7));
  const { check, slow, scanner, set } = await openScanner(
    disk,
    await oneTable(disk, [...filled(200, 500), large]),
    1024 * KIB,
  );
  check({ ...ALL, start: key(570) });
  check({ ...ALL, reverse: true, limit: 3 });
  slow.readMs = 20;
  for (const number of [90, 150, 210, 270]) set.getNow(key(number), 1e9);
  assert.is(set.budget.warm, false);
  const { readsNow } = set.stats();
  const request = { ...ALL, start: key(90), limit: 50 };
  const page = scanner.scan(request);
  assert.instance(page, Promise);
  check(request, await page);
  assert.is(set.stats().readsNow, readsNow);
});

test('keeps later scan pages intact when the caller modifies a returned page', async () => {
  const disk = await makeDisk();
  const { check } = await openScanner(disk, await oneTable(disk, filled(1_000, 50)), 1024 * KIB);
  for (const request of [{ ...ALL, limit: 600 }, ...Array(3).fill({ ...ALL, start: key(3 * 595), limit: 3 })])
    for (const { value } of check(request).records) value.fill(0);
});

test.run();
