/**
 * Tests the log's components individually, for edge cases that take too long to reach through the whole log.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { crc32 } from '../../../src/storage/crc32.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { EntryCache } from '../../../src/storage/log/segmented_log.ts';
import {
  decodeHeader,
  encodeHeader,
  HEADER_BYTES,
  KIND_CUT,
  KIND_HARD_STATE,
  KIND_WATERMARK,
  parseSegmentName,
  RecordEncoder,
  readU64,
  type SegmentHeader,
  segmentName,
  writeU64,
} from '../../../src/storage/log/segments/format.ts';
import { EntryPositions, TermRuns } from '../../../src/storage/log/segments/segment.ts';
import { test } from '../../support/suite.ts';
import { contents, entries, entry, LOG_PATH, openLog } from './log_fixture.ts';

test('keeps the log index correct when tens of thousands of entries are added and truncated', async () => {
  const disk = new MemoryDisk();
  const options = {
    segmentSizeBytes: 1 << 18,
    preallocateBytes: 1 << 16,
    cacheBytes: 1 << 22,
    durability: 'os' as const,
  };
  const log = await openLog(disk, options);
  for (let i = 1; i <= 20_000; i += 100)
    await log.append({ term: 1, vote: 1, commit: 0 }, entries(i, i + 99, 1, 8), true);
  await log.cut(15_000);
  assert.ok(log.firstIndex() > 8_000);
  for (let i = 20_001; i <= 24_000; i += 100) await log.append(undefined, entries(i, i + 99, 1, 8), true);
  await log.append({ term: 2, vote: 1, commit: 0 }, entries(23_001, 23_500, 2, 8), true);
  const before = contents(log);
  assert.is(before.entries.length, 23_501 - log.firstIndex());
  await log.close();
  assert.equal(contents(await openLog(disk, options)), before);
});

test('keeps the file positions of log entries when their table grows after a truncation', () => {
  const table = new EntryPositions();
  table.reset(1);
  for (let i = 1; i <= 1024; i++) table.push(i * 10, i);
  table.dropBefore(1000);
  for (let i = 1025; i <= 4000; i++) table.push(i * 10, i);
  assert.equal(
    [table.first, table.next, table.position(1000), table.length(4000)],
    [1000, 4001, 10_000, 4000],
  );
  assert.equal(
    [0, 10_000, 10_001, 40_000, 40_001].map((at) => table.firstAtOrAfter(at)),
    [1000, 1000, 1001, 4000, 4001],
  );
  table.truncate(3000);
  assert.is(table.next, 3000);
  table.truncate(500);
  assert.equal([table.first, table.next], [500, 500]);
  table.dropBefore(900);
  assert.equal([table.first, table.next], [900, 900]);
});

test('the log entry cache grows, evicts the oldest entries and drops truncated ones', () => {
  const cache = new EntryCache();
  cache.reset(10);
  for (let i = 10; i < 5000; i++) cache.push(entry(i, 1, 4));
  assert.equal(
    [10, 2000, 4999].map((i) => cache.get(i)?.index),
    [10, 2000, 4999],
  );
  cache.evict(132 * 100);
  assert.is(cache.first, 4900);
  assert.is(cache.get(4899), undefined);
  cache.truncate(4950);
  assert.is(cache.get(4950), undefined);
  cache.dropBefore(4940);
  assert.is(cache.get(4939), undefined);
  assert.is(cache.get(4940)?.index, 4940);
  cache.dropBefore(6000);
  assert.is(cache.first, 6000);
});

test('returns the term of every log index after prefix and suffix truncations', () => {
  const runs = new TermRuns();
  const terms = new Map<number, number>();
  for (let i = 1; i <= 100; i++) {
    runs.push(i, Math.ceil(i / 10));
    terms.set(i, Math.ceil(i / 10));
  }
  runs.truncate(75);
  for (let i = 75; i <= 90; i++) {
    runs.push(i, 20);
    terms.set(i, 20);
  }
  runs.dropBefore(34);
  for (let i = 34; i <= 90; i++) assert.is(runs.at(i), terms.get(i));
  runs.clear();
  assert.is(runs.at(5), 0);
});

test('parses the sequence and salt from a log segment name and rejects other names', () => {
  const name = segmentName(0x1234, 0xdeadbeef);
  assert.is(name.name, '0000000000001234-deadbeef.log');
  assert.equal(parseSegmentName(name.name), name);
  for (const bad of [
    'x',
    '0000000000000000-00000000.log',
    'ffffffffffffffff-00000000.log',
    `${name.name}~`,
  ]) {
    assert.is(parseSegmentName(bad), undefined);
  }
});

test('round-trips 64-bit numbers up to the largest safe integer and rejects larger ones', () => {
  const view = new DataView(new ArrayBuffer(8));
  for (const value of [0, 1, 0xffffffff, 0x100000000, Number.MAX_SAFE_INTEGER]) {
    writeU64(view, 0, value);
    assert.is(readU64(view, 0), value);
  }
  view.setUint32(4, 0x200000, true);
  assert.is(readU64(view, 0), -1);
});

const HEADER: SegmentHeader = {
  sequence: 1,
  position: 0,
  synced: 0,
  lowestSequence: 1,
  startIndex: 0,
  startTerm: 0,
  lastIndex: 0,
  lastTerm: 0,
  term: 1,
  vote: 1,
  commit: 0,
};

test('reports a log header as corrupt when its fields are invalid despite a valid checksum', () => {
  const seed = crc32('x');
  const bytes = encodeHeader(HEADER, seed);
  assert.equal(decodeHeader(bytes, seed), HEADER);
  const forge = (change: (view: DataView) => void): unknown => {
    const copy = bytes.slice();
    const view = new DataView(copy.buffer);
    change(view);
    view.setUint32(12, 0, true);
    view.setUint32(12, crc32(copy, seed), true);
    return decodeHeader(copy, seed);
  };
  assert.is(
    forge((view) => view.setUint8(0, 1)),
    'damaged',
  );
  assert.is(
    forge((view) => view.setUint32(20, 0xffffffff, true)),
    'damaged',
  );
  assert.is(
    forge((view) => view.setUint32(8, 2, true)),
    'version',
  );
  assert.is(decodeHeader(bytes.subarray(0, 50), seed), 'damaged');
  assert.is(decodeHeader(new Uint8Array(50), seed), 'blank');
});

/**
 * Builds and opens a log of one segment: the given records, then a watermark that marks them all as durable.
 */
async function forgedLog(write: (encoder: RecordEncoder) => void): Promise<KvError | number> {
  const disk = new MemoryDisk();
  await disk.makeDirectory(LOG_PATH);
  const { name, seed } = segmentName(1, 5);
  const encoder = new RecordEncoder();
  encoder.begin(seed, 0);
  write(encoder);
  const file = await disk.open(`${LOG_PATH}/${name}`, 'create');
  file.writeSync([encodeHeader(HEADER, seed), ...encoder.finish()], 0);
  const end = file.sizeBytes();
  encoder.begin(seed, end);
  encoder.record(KIND_WATERMARK, 0, 0);
  file.writeSync(encoder.finish(), end);
  return openLog(disk).then(
    (log) => log.lastIndex(),
    (error: unknown) => {
      if (error instanceof KvError) return error;
      throw error;
    },
  );
}

test('reports the log as corrupt when valid records contradict each other', async () => {
  const eight = new Uint8Array(8);
  const cases: [RegExp, (encoder: RecordEncoder) => void][] = [
    [/follows entry \d+: out of sequence/, (e) => e.entry(entry(2, 1))],
    [/follows entry \d+: out of sequence/, (e) => e.entry(entry(0, 1))],
    [
      /lower term/,
      (e) => {
        e.entry(entry(1, 3));
        e.entry(entry(2, 2));
      },
    ],
    [/the term decreases/, (e) => e.record(KIND_HARD_STATE, 0, 0, eight)],
    [/invalid length/, (e) => e.record(KIND_HARD_STATE, 0, 5, new Uint8Array(3))],
    [/outside the log/, (e) => e.record(KIND_CUT, 7, 1, eight)],
  ];
  for (const [message, write] of cases) {
    const result = await forgedLog(write);
    assert.ok(result instanceof KvError && result.code === 'CORRUPT', String(result));
    assert.match(result.message, message);
  }
  assert.is(await forgedLog((e) => e.entry(entry(1, 1))), 1);
});

test('reopens a truncated log when its newest segment replaces entries of a removed one', async () => {
  const disk = new MemoryDisk();
  const log = await openLog(disk, { segmentSizeBytes: 1024, preallocateBytes: 512 });
  for (let i = 1; i <= 30; i++) await log.append({ term: 1, vote: 1, commit: 0 }, [entry(i, 1, 30)], true);
  // The newest segment now holds entries that replace some of the one before it.
  await log.append({ term: 2, vote: 1, commit: 0 }, entries(22, 24, 2, 30), true);
  for (let i = 25; i <= 40; i++) await log.append(undefined, [entry(i, 2, 30)], true);
  await log.cut(21);
  const before = contents(log);
  await log.close();
  const again = await openLog(disk);
  assert.equal(contents(again), before);
  assert.is(again.term(again.firstIndex() - 1), 1);
  await again.close();
});

test('encodes a whole batch of log entries when it exceeds the scratch buffer', () => {
  const encoder = new RecordEncoder();
  encoder.begin(1, 0);
  const many = entries(1, 300, 1, 3000);
  for (const each of many) encoder.entry(each);
  const bytes = Buffer.concat([...encoder.finish()]);
  assert.is(bytes.length, 300 * 3040);
  for (let i = 0; i < 300; i++) {
    const at = i * 3040 + 40;
    assert.is(Buffer.compare(bytes.subarray(at, at + 3000), many[i]!.data), 0);
  }
  assert.ok(HEADER_BYTES % 8 === 0);
});

test.run();
