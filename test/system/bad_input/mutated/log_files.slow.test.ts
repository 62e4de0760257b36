/**
 * Fuzzes the log's segment files. Opening must return a prefix of the appended entries, or fail with CORRUPT
 * and the file and offset. Memory use must be bounded by the file sizes. Segments with recomputed checksums
 * may yield any entries, but must still be safe to read.
 */

import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../../../src/foundation/errors.ts';
import { crc32 } from '../../../../src/storage/crc32.ts';
import { MemoryDisk } from '../../../../src/storage/disk/memory_disk.ts';
import { verifyLog } from '../../../../src/storage/log/recovery/verify.ts';
import type { SegmentedLog } from '../../../../src/storage/log/segmented_log.ts';
import {
  encodeHeader,
  HEADER_BYTES,
  parseSegmentName,
  RECORD_HEADER_BYTES,
  recordBytes,
  writeRecordHeader,
} from '../../../../src/storage/log/segments/format.ts';
import { RangeChecksums } from '../../../../src/storage/log/segments/record_reader.ts';
import {
  contents,
  diskOf,
  entry,
  imageOf,
  LOG_PATH,
  openLog,
  type SegmentImage,
  VirtualPorts,
} from '../../../storage/log/log_fixture.ts';
import { test } from '../../../support/suite.ts';
import { edgeParameters, edgeRuns, formatHex, guardedAsync, report } from './edge_guard.ts';
import { mutate, noise, steps } from './mutations.ts';
import { resealSegment } from './resealed.ts';

const RUNS = edgeRuns(250);
const MIB = 1024 * 1024;
const OPTIONS = { segmentSizeBytes: 1024, preallocateBytes: 512 };
/** Memory allowance for the read buffers, zero-fill buffers and caches of an open log. */
const WINDOW_BYTES = 4 * 1024 * 1024;

/** Builds a log with entries of several terms and hard state updates, in several segments. */
async function buildSampleLog(): Promise<SegmentImage[]> {
  const disk = new MemoryDisk();
  const ports = new VirtualPorts();
  const log = await openLog(disk, { ...OPTIONS, ports });
  for (let i = 1; i <= 24; i++) {
    const hardState = i % 6 === 1 ? { term: 1 + Math.floor(i / 6), vote: 1, commit: i - 1 } : undefined;
    await log.append(hardState, [entry(i, 1 + Math.floor((i - 1) / 6), (i * 13) % 90)], true);
  }
  await ports.advance(3_000);
  await log.close();
  return imageOf(disk);
}

const files = await buildSampleLog();
const whole = contents(await openLog(await diskOf(files), OPTIONS));
const totalBytes = files.reduce((sum, { bytes }) => sum + bytes.length, 0);

/** Mutates one or two files, and occasionally replaces, duplicates or removes one. */
const damage = fc.record({
  file: fc.nat(files.length - 1),
  other: fc.nat(files.length - 1),
  how: steps,
  again: fc.option(fc.tuple(fc.nat(files.length - 1), steps), { nil: undefined }),
  move: fc.constantFrom('none', 'none', 'none', 'none', 'replace', 'remove', 'double'),
});
type ArbitraryValue<T> = T extends fc.Arbitrary<infer D> ? D : never;

function mutateFiles(
  { file, other, how, again, move }: ArbitraryValue<typeof damage>,
  reseal: boolean,
): SegmentImage[] {
  const now = files.map(({ name, bytes }) => ({ name, bytes }));
  const spoil = (at: number, by: ArbitraryValue<typeof steps>) => {
    const { name, bytes } = now[at]!;
    const changed = new Uint8Array(mutate(bytes, files[other]!.bytes, by));
    now[at] = { name, bytes: reseal ? resealSegment(changed, name) : changed };
  };
  spoil(file, how);
  if (again !== undefined) spoil(again[0], again[1]);
  if (move === 'remove') now.splice(other, 1);
  if (move === 'replace') now[file] = { name: now[file]!.name, bytes: now[other]!.bytes };
  if (move === 'double') {
    const name = `${(other + 40).toString(16).padStart(16, '0')}-0000abcd.log`;
    const bytes = new Uint8Array(now[other]!.bytes);
    now.push({ name, bytes: reseal ? resealSegment(bytes, name) : bytes });
  }
  return now;
}

function formatFiles(now: readonly SegmentImage[]): string {
  return now
    .filter(({ name, bytes }) => {
      const before = files.find((one) => one.name === name);
      return before === undefined || Buffer.compare(before.bytes, bytes) !== 0;
    })
    .map(({ name, bytes }) => `${name}: ${formatHex(bytes)}`)
    .join('\n');
}

async function openMutated(
  name: string,
  now: readonly SegmentImage[],
): Promise<ReturnType<typeof contents> | undefined> {
  const disk = await diskOf(now);
  const checked = disk.fork();
  const input = () => formatFiles(now);
  const opened = await guardedAsync(
    name,
    totalBytes,
    WINDOW_BYTES,
    ['CORRUPT', 'UNSUPPORTED_VERSION'],
    input,
    () => openLog(disk, OPTIONS),
  );
  const findings = await guardedAsync(
    `${name}, checked`,
    totalBytes,
    WINDOW_BYTES,
    ['UNSUPPORTED_VERSION'],
    input,
    () => verifyLog(checked, LOG_PATH),
  );
  if (!opened.ok) {
    assert.type(opened.error.details['file'], 'string', opened.error.message);
    if (opened.error.code === 'CORRUPT') assert.type(opened.error.details['offset'], 'number');
    if (findings.ok)
      assert.ok(
        findings.value.some(({ severity }) => severity === 'damage'),
        'the checker sees nothing',
      );
    return undefined;
  }
  const said = contents(opened.value);
  await opened.value.close();
  // A repaired log must have the same contents when reopened.
  const again: SegmentedLog = await openLog(disk, OPTIONS);
  assert.equal(contents(again), said, `opened twice: ${input()}`);
  await again.close();
  return said;
}

test('a corrupted log segment yields a prefix of its entries, or CORRUPT with the location', async () => {
  await fc.assert(
    fc.property(damage, async (how) => {
      const now = mutateFiles(how, false);
      const said = await openMutated('log', now);
      if (said === undefined) return;
      assert.is(said.first, whole.first, formatFiles(now));
      assert.equal(
        said.entries,
        whole.entries.slice(0, said.entries.length),
        `other entries: ${formatFiles(now)}`,
      );
    }),
    edgeParameters(RUNS),
  );
});

test('safely reads corrupted log segments that have valid checksums', async () => {
  await fc.assert(
    fc.property(damage, async (how) => {
      await openMutated('sealed log', mutateFiles(how, true));
    }),
    edgeParameters(RUNS),
  );
});

test('the checksum of a byte range equals the checksum computed directly from its bytes', async () => {
  const bytes = new Uint8Array(3 * 4096 * 3).map((_, i) => (i * 2_654_435_761) >>> 13);
  for (const size of [0, 1, 4095, 4096, 4097, 8192, bytes.length]) {
    const disk = await diskOf([{ name: 'x', bytes: bytes.subarray(0, size) }]);
    const ranges = await RangeChecksums.read(await disk.open(`${LOG_PATH}/x`, 'read'));
    await fc.assert(
      fc.property(fc.nat(size), fc.nat(size), fc.nat(0xffff_ffff), (a, b, seed) => {
        const [start, end] = [Math.min(a, b), Math.max(a, b)];
        assert.is(ranges.of(start, end, seed), crc32(bytes.subarray(start, end), seed));
      }),
      edgeParameters(Math.ceil(RUNS / 3)),
    );
  }
});

/**
 * Builds a segment with one long record whose payload mimics record headers, as a client's value could. Every
 * 40 bytes, a fake header claims `length` bytes.
 */
function segmentWithFakeHeaders(name: string, valueBytes: number, length: number): Uint8Array<ArrayBuffer> {
  const value = new Uint8Array(valueBytes);
  const view = new DataView(value.buffer);
  for (let at = 0; at + RECORD_HEADER_BYTES <= valueBytes; at += RECORD_HEADER_BYTES) {
    writeRecordHeader(view, at, length, 1, 2, 1, 2 ** 40);
    view.setUint32(at, at, true);
  }
  const start = { startIndex: 0, startTerm: 0, lastIndex: 0, lastTerm: 0, term: 1, vote: 1, commit: 0 };
  const bytes = new Uint8Array(HEADER_BYTES + RECORD_HEADER_BYTES + valueBytes);
  const seed = parseSegmentName(name)!.seed;
  bytes.set(encodeHeader({ sequence: 1, position: 0, synced: 0, lowestSequence: 1, ...start }, seed));
  writeRecordHeader(new DataView(bytes.buffer), HEADER_BYTES, valueBytes, 1, 1, 1, 0);
  bytes.set(value, HEADER_BYTES + RECORD_HEADER_BYTES);
  return resealSegment(bytes, name);
}

test('a torn log record full of fake headers does not slow down startup', async () => {
  const name = `${'1'.padStart(16, '0')}-0000abcd.log`;
  const whole = segmentWithFakeHeaders(name, 4 * MIB, 2 * MIB);
  const sound = await openLog(await diskOf([{ name, bytes: whole }]), OPTIONS);
  assert.is(sound.lastIndex(), 1, 'the record itself is fine');
  await sound.close();
  // Simulate a torn write: the record's first sector never reached the disk. Checksumming every fake header
  // would take minutes.
  const torn = whole.slice();
  torn.fill(0xee, HEADER_BYTES + 256, HEADER_BYTES + 512);
  const log = await openLog(await diskOf([{ name, bytes: torn }]), OPTIONS);
  assert.is(log.lastIndex(), 0);
  await log.close();
});

test('detects lost acknowledged data when a long log record follows the corruption', async () => {
  const name = `${'1'.padStart(16, '0')}-0000abcd.log`;
  const seed = parseSegmentName(name)!.seed;
  const head = segmentWithFakeHeaders(name, 4096, 100_000);
  const bytes = new Uint8Array(head.length + recordBytes(100_001));
  bytes.set(head);
  writeRecordHeader(new DataView(bytes.buffer), head.length, 100_001, 1, 2, 1, head.length);
  bytes.fill(7, head.length + RECORD_HEADER_BYTES, head.length + RECORD_HEADER_BYTES + 100_001);
  const record = bytes.subarray(head.length);
  new DataView(bytes.buffer).setUint32(head.length, crc32(record, seed), true);
  const sound = await openLog(await diskOf([{ name, bytes }]), OPTIONS);
  assert.is(sound.lastIndex(), 2);
  await sound.close();
  bytes[HEADER_BYTES + RECORD_HEADER_BYTES + 9]! ^= 1;
  const refusal: unknown = await openLog(await diskOf([{ name, bytes }]), OPTIONS).catch(
    (error: unknown) => error,
  );
  assert.ok(refusal instanceof KvError && refusal.code === 'CORRUPT', String(refusal));
  assert.is(refusal.details['offset'], HEADER_BYTES);
});

test('safely handles log segment files that contain random bytes', async () => {
  await fc.assert(
    fc.property(noise, fc.nat(files.length - 1), async (bytes, at) => {
      const now = files.map((file, i) => (i === at ? { name: file.name, bytes } : file));
      const said = await openMutated('log of noise', now);
      if (said !== undefined) assert.equal(said.entries, whole.entries.slice(0, said.entries.length));
    }),
    edgeParameters(Math.ceil(RUNS / 4)),
  );
});

test.after(report);
test.run();
