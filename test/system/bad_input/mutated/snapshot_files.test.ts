/**
 * Fuzzes snapshot files, with and without recomputed checksums. Reading must return every written record, or
 * fail with CORRUPT and the file and offset.
 */

import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { compareRecords, copyRecord, type StoredRecord } from '../../../../src/foundation/record.ts';
import { MemoryDisk } from '../../../../src/storage/disk/memory_disk.ts';
import {
  BLOCK_HEADER_BYTES,
  encodeFooter,
  encodeHeader,
  extendBlocksCrc,
  RecordReader,
  sealBlock,
} from '../../../../src/storage/snapshot/snapshot_format.ts';
import { openSnapshot, verifySnapshot } from '../../../../src/storage/snapshot/snapshot_reader.ts';
import { encodedRecord } from '../../../storage/encoded_record.ts';
import { formatRecords, plainRecord, RecordModel } from '../../../storage/record_model.ts';
import { seeded } from '../../../support/seeded.ts';
import { test } from '../../../support/suite.ts';
import { edgeParameters, edgeRuns, formatHex, guardedAsync, report } from './edge_guard.ts';
import { mutate, noise, steps } from './mutations.ts';
import { resealSnapshot } from './resealed.ts';

const RUNS = edgeRuns(300);
const PATH = '/data/one.kvsnap';
const STATE = Uint8Array.from({ length: 60 }, (_, i) => i);

/** Builds a snapshot of several small blocks with the real encoders. */
function buildSampleSnapshot(seed: number): { bytes: Uint8Array; records: StoredRecord[] } {
  const random = seeded(seed);
  const model = new RecordModel();
  for (let i = 0; i < 30; i++) model.add(model.randomWrite(random, 60));
  const records = [...model.records].sort(compareRecords);
  const parts = [encodeHeader({ index: 12, term: 3, state: STATE })];
  let blocksCrc = 0;
  for (let at = 0; at < records.length; at += 5) {
    const page = records.slice(at, at + 5);
    const sealed = Buffer.concat([new Uint8Array(BLOCK_HEADER_BYTES), ...page.map(encodedRecord)]);
    blocksCrc = extendBlocksCrc(blocksCrc, sealBlock(sealed, page.length));
    parts.push(sealed);
  }
  const sizeBytes = parts.reduce((sum, part) => sum + part.length, 0) + 28;
  parts.push(encodeFooter({ recordCount: records.length, sizeBytes, blocksCrc }));
  return { bytes: new Uint8Array(Buffer.concat(parts)), records };
}

const one = buildSampleSnapshot(1);
const other = buildSampleSnapshot(2);

async function diskWith(bytes: Uint8Array): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/data');
  const file = await disk.open(PATH, 'create');
  file.writeSync([bytes], 0);
  await file.close();
  return disk;
}

async function readAll(disk: MemoryDisk): Promise<StoredRecord[]> {
  const reader = await openSnapshot(disk, PATH);
  const records: StoredRecord[] = [];
  for await (const page of reader.records()) for (const record of page) records.push(copyRecord(record));
  return records;
}

/** An unknown format version counts as a later release's, unless the checksum shows corruption. */
const CODES = ['CORRUPT', 'UNSUPPORTED_VERSION'] as const;

async function readAndVerify(name: string, bytes: Uint8Array): Promise<StoredRecord[] | undefined> {
  const disk = await diskWith(bytes);
  const input = () => formatHex(bytes);
  const read = await guardedAsync(name, bytes.length, 1024 * 1024, CODES, input, () => readAll(disk));
  const later = !read.ok && read.error.code === 'UNSUPPORTED_VERSION';
  const codes = later ? (['UNSUPPORTED_VERSION'] as const) : [];
  const checked = await guardedAsync(`${name}, checked`, bytes.length, 1024 * 1024, codes, input, () =>
    verifySnapshot(disk, PATH),
  );
  assert.is(checked.ok, !later);
  if (checked.ok) assert.is(checked.value.length === 0, read.ok, `the checker disagrees: ${input()}`);
  if (read.ok) return read.value;
  const { file, offset } = read.error.details;
  assert.is(file, PATH);
  assert.ok(typeof offset === 'number' && offset >= 0 && offset <= bytes.length, `offset ${offset}`);
  return undefined;
}

test('the snapshot reader accepts the uncorrupted fuzzing sample', async () => {
  assert.equal(formatRecords((await readAndVerify('whole', one.bytes)) ?? []), formatRecords(one.records));
});

test('rejects a corrupted snapshot or returns the original data', async () => {
  await fc.assert(
    fc.property(steps, async (how) => {
      const bytes = mutate(one.bytes, other.bytes, how);
      const records = await readAndVerify('snapshot', bytes);
      if (records !== undefined)
        assert.ok([one, other].some((known) => Buffer.compare(known.bytes, bytes) === 0));
    }),
    edgeParameters(RUNS),
  );
});

test('rejects or safely reads a corrupted snapshot that has valid checksums', async () => {
  await fc.assert(
    fc.property(steps, async (how) => {
      const bytes = resealSnapshot(new Uint8Array(mutate(one.bytes, other.bytes, how)));
      const records = await readAndVerify('sealed snapshot', bytes);
      if (records === undefined) return;
      for (const record of records) {
        for (const field of [
          'modRevision',
          'createRevision',
          'version',
          'subRevision',
          'expiresAtMs',
        ] as const)
          assert.ok(Number.isSafeInteger(record[field]) && record[field] >= 0, `${field} ${record[field]}`);
      }
      const ordered = records.every((record, i) => i === 0 || compareRecords(records[i - 1]!, record) < 0);
      assert.ok(ordered, 'records in order');
    }),
    edgeParameters(RUNS),
  );
});

test('the snapshot reader handles random bytes and every truncation', async () => {
  await fc.assert(
    fc.property(noise, async (bytes) => {
      assert.is(await readAndVerify('snapshot of noise', bytes), undefined);
      const sealed = resealSnapshot(new Uint8Array(Buffer.concat([one.bytes.subarray(0, 32), bytes])));
      await readAndVerify('snapshot of noise', sealed);
    }),
    edgeParameters(Math.ceil(RUNS / 4)),
  );
  for (let size = 0; size < one.bytes.length; size++)
    assert.is(await readAndVerify('cut snapshot', one.bytes.slice(0, size)), undefined);
});

test('rejects a snapshot varint padded with endless zero groups', () => {
  const record = plainRecord('key', 5, Buffer.from('value'));
  const packed = encodedRecord(record);
  for (const zeros of [1, 7, 8, 9, 146, 147, 148, 200, 2_000]) {
    for (const at of [0, 1, 2, 4]) {
      const bytes = Uint8Array.of(
        ...packed.subarray(0, at),
        ...new Uint8Array(zeros).fill(0x80),
        ...packed.subarray(at),
      );
      const reader = new RecordReader(bytes);
      try {
        reader.read(0);
        const numbers = [
          reader.modRevision,
          reader.keyLength,
          reader.valueLength,
          reader.createRevision,
          reader.end,
        ];
        assert.ok(numbers.every(Number.isSafeInteger), `${zeros} groups at ${at}: ${numbers}`);
      } catch (error) {
        if (!(error instanceof RangeError)) throw error;
      }
    }
  }
});

test.after(report);
test.run();
