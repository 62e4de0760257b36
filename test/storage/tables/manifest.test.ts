/**
 * Tests the manifest file: it round-trips, invalid bytes are rejected with their offset, and updates are
 * atomic across crashes.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { crc32 } from '../../../src/storage/crc32.ts';
import { DiskError } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../../src/storage/disk/memory_disk_nodes.ts';
import { LEVEL_COUNT, Levels, type PlacedTable } from '../../../src/storage/tables/format/levels.ts';
import {
  decodeManifest,
  encodeManifest,
  MANIFEST_TEMPORARY_NAME,
  type Manifest,
  readManifest,
  replaceManifest,
} from '../../../src/storage/tables/format/manifest.ts';
import { bytes as bytesOf } from '../../support/bytes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { placedTable } from './placed_tables.ts';

function levelsOf(lists: PlacedTable[][], flushSequence = 5): Levels {
  return Levels.of(
    Array.from({ length: LEVEL_COUNT }, (_, level) => lists[level] ?? []),
    flushSequence,
  );
}

function manifestOf(lists: PlacedTable[][], changes: Partial<Manifest> = {}): Manifest {
  return {
    sequence: 3,
    nextFileNumber: 1_000_000,
    applied: { index: 42, term: 7, state: bytesOf('the state') },
    compactRevision: 17,
    levels: levelsOf(lists),
    ...changes,
  };
}

const SAMPLE = manifestOf([
  [
    placedTable('b', 'x', { flushSequence: 5, fileNumber: 50 }),
    placedTable('a', 'c', { flushSequence: 4, fileNumber: 40 }),
  ],
  [],
  [
    placedTable('a', 'f', {
      flushSequence: 3,
      fileNumber: 30,
      cleanedRevision: 12,
      tombstoneCount: 4,
      keyCount: 60,
    }),
    placedTable('g', 'z'.repeat(300), {
      flushSequence: 2,
      fileNumber: 999_999,
      largestRevision: 2 ** 53 - 1,
    }),
  ],
]);

/** Returns the thrown error's code and problem as text, because uvu cannot print a KvError. */
function problemOf(run: () => unknown): string {
  try {
    run();
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    assert.is(error.details['file'], 'FILE');
    assert.type(error.details['offset'], 'number');
    return `${error.code} ${error.details['problem']}`;
  }
  return 'accepted';
}

/** Returns the encoded sample manifest with `change` applied and a valid checksum. */
function forgeManifest(change: (view: DataView, bytes: Uint8Array) => void): Uint8Array {
  const bytes = encodeManifest(SAMPLE);
  const view = new DataView(bytes.buffer);
  change(view, bytes);
  view.setUint32(bytes.length - 4, crc32(bytes.subarray(0, bytes.length - 4)), true);
  return bytes;
}

test('round-trips every field of the manifest', () => {
  const read = decodeManifest(encodeManifest(SAMPLE), 'FILE');
  assert.equal(read, SAMPLE);
  const empty: Manifest = {
    sequence: 1,
    nextFileNumber: 1,
    applied: undefined,
    compactRevision: 0,
    levels: Levels.empty,
  };
  assert.equal(decodeManifest(encodeManifest(empty), 'FILE'), empty);
  const emptyState = manifestOf([], { applied: { index: 0, term: 0, state: new Uint8Array(0) } });
  assert.equal(decodeManifest(encodeManifest(emptyState), 'FILE'), emptyState);
});

test('copies keys and state out of the input buffer when decoding a manifest', () => {
  const bytes = encodeManifest(SAMPLE);
  const read = decodeManifest(bytes, 'FILE');
  bytes.fill(0);
  assert.equal(read, SAMPLE);
});

test('round-trips a manifest with any set of tables', async () => {
  const count = fc.nat(2 ** 32);
  const fact = fc.record({
    records: fc.integer({ min: 1, max: 2 ** 32 - 1 }),
    a: count,
    b: count,
    level: fc.nat(6),
  });
  await fc.assert(
    fc.property(fc.array(fact, { maxLength: 20 }), (facts) => {
      const lists: PlacedTable[][] = Array.from({ length: LEVEL_COUNT }, () => []);
      facts.forEach(({ records, a, b, level }, i) => {
        lists[level]!.push(
          placedTable(`${String(i).padStart(3, '0')}a`, `${String(i).padStart(3, '0')}b`, {
            recordCount: records,
            keyCount: 1 + (a % records),
            tombstoneCount: b % (records + 1),
            blockCount: 1 + (b % records),
            smallestRevision: Math.min(a, b),
            largestRevision: Math.max(a, b),
            dataBytes: a * 1000,
            fileBytes: 1 + (b % (2 ** 31 - 2)),
            fileNumber: i + 1,
            cleanedRevision: a,
          }),
        );
      });
      const manifest = manifestOf(lists);
      assert.equal(decodeManifest(encodeManifest(manifest), 'FILE'), manifest);
    }),
    { numRuns: 200 },
  );
});

test('detects every flipped bit and every truncation of the manifest', () => {
  const bytes = encodeManifest(SAMPLE);
  for (let at = 0; at < bytes.length; at++) {
    const damaged = new Uint8Array(bytes);
    damaged[at]! ^= 1 << (at % 8);
    assert.match(
      problemOf(() => decodeManifest(damaged, 'FILE')),
      /^CORRUPT /,
      `byte ${at}`,
    );
    assert.match(
      problemOf(() => decodeManifest(bytes.subarray(0, at), 'FILE')),
      /^CORRUPT /,
      `cut at ${at}`,
    );
  }
  const longer = new Uint8Array(bytes.length + 1);
  longer.set(bytes);
  assert.match(
    problemOf(() => decodeManifest(longer, 'FILE')),
    /file size mismatch/,
  );
});

test('rejects invalid manifest fields despite a valid checksum', () => {
  const firstTable = 80 + 9;
  const wrong: [string, (view: DataView, bytes: Uint8Array) => void, RegExp][] = [
    ['reserved', (view) => view.setUint16(10, 1, true), /reserved/],
    ['flag', (view) => view.setUint32(12, 2, true), /expected 0 or 1/],
    ['applied, but not', (view) => view.setUint32(12, 0, true), /flag is not set/],
    ['sequence', (view) => view.setUint32(16, 0, true), /out of range/],
    ['past 2^53', (view) => view.setUint32(36, 2 ** 31, true), /out of range/],
    ['state length', (view) => view.setUint32(72, 2 ** 31, true), /exceeds? the file size/],
    ['tables', (view) => view.setUint32(76, 2 ** 31, true), /table count/],
    ['fewer tables', (view) => view.setUint32(76, 3, true), /unexpected bytes/],
    ['one table too many', (view) => view.setUint32(76, 5, true), /truncated|table count/],
    ['level', (view) => view.setUint32(firstTable, 7, true), /level 7/],
    ['order of levels', (view) => view.setUint32(firstTable, 3, true), /out of order after level/],
    ['blocks', (view) => view.setUint32(firstTable + 4, 0, true), /block count 0/],
    ['more blocks than records', (view) => view.setUint32(firstTable + 4, 101, true), /block count 101/],
    ['key length', (view) => view.setUint32(firstTable + 8, 0, true), /key length 0/],
    ['key length', (view) => view.setUint32(firstTable + 12, 70_000, true), /key length 70000/],
    ['key length', (view) => view.setUint32(firstTable + 12, 60_000, true), /exceeds? the file size/],
    ['file number', (view) => view.setUint32(firstTable + 16, 0, true), /out of range/],
    ['file number', (view) => view.setUint32(firstTable + 16, 1_000_000, true), /out of range/],
    ['twice', (view) => view.setUint32(firstTable + 16, 40, true), /twice/],
    ['file bytes', (view) => view.setUint32(firstTable + 24, 2 ** 31, true), /out of range/],
    ['flush', (view) => view.setUint32(firstTable + 32, 6, true), /flush sequence number 6/],
    ['revisions', (view) => view.setUint32(firstTable + 48, 1001, true), /out of range/],
    ['keys', (view) => view.setUint32(firstTable + 72, 101, true), /out of range/],
    ['tombstones', (view) => view.setUint32(firstTable + 80, 101, true), /out of range/],
    ['value bytes', (view) => view.setUint32(firstTable + 100, 1, true), /out of range/],
    ['references', (view) => view.setUint32(firstTable + 104, 1_000, true), /out of range/],
    ['key order', (_, bytes) => bytes.set(bytesOf('z'), firstTable + 112), /greater than its largest key/],
  ];
  for (const [what, change, problem] of wrong)
    assert.match(
      problemOf(() => decodeManifest(forgeManifest(change), 'FILE')),
      problem,
      what,
    );
});

test('distinguishes a manifest of a later release from a corrupt one', () => {
  const codeOf = (bytes: Uint8Array): string => {
    try {
      decodeManifest(bytes, 'FILE');
    } catch (error) {
      if (error instanceof KvError) return error.code;
    }
    return 'read';
  };
  assert.is(codeOf(forgeManifest((view) => view.setUint16(8, 3, true))), 'UNSUPPORTED_VERSION');
  assert.is(codeOf(forgeManifest((view) => view.setUint16(8, 0, true))), 'CORRUPT');
  const elsewhere = forgeManifest((view) => view.setUint16(8, 3, true));
  elsewhere[elsewhere.length - 1]! ^= 1;
  assert.is(codeOf(elsewhere), 'UNSUPPORTED_VERSION', 'its checksum may lie elsewhere');
  const overwritten = forgeManifest((view) => view.setUint16(8, 22_017, true));
  overwritten[40]! ^= 1;
  assert.is(codeOf(overwritten), 'CORRUPT', 'no release is that far ahead');
  const flipped = forgeManifest(() => undefined);
  flipped[8]! ^= 2;
  assert.is(codeOf(flipped), 'CORRUPT', 'all but the version is that of today');
});

test('refuses to write a manifest that could not be read back', () => {
  const wrong = manifestOf([[placedTable('a', 'b', { keyCount: 101, fileNumber: 5 })]]);
  assert.throws(
    () => encodeManifest(wrong),
    (error: unknown) => error instanceof KvError && error.code === 'INTERNAL',
  );
});

async function diskWith(manifest: Manifest): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/tree');
  await disk.syncDirectory('/');
  await replaceManifest(disk, '/tree', manifest);
  return disk;
}

test('keeps the complete old or new manifest after a crash at any step of replacing it', async () => {
  const next = manifestOf([[placedTable('q', 'r', { fileNumber: 77, flushSequence: 5 })]], { sequence: 4 });
  for (const rule of LOSS_RULES) {
    let operations = 0;
    for (let operation = 1; operations === 0; operation++) {
      for (let seed = 0; seed < 4; seed++) {
        const disk = await diskWith(SAMPLE);
        disk.crashAt(operation);
        const error = await replaceManifest(disk, '/tree', next).then(
          () => undefined,
          (failure: unknown) => failure,
        );
        disk.crash(rule, seeded(operation * 31 + seed));
        const found = await readManifest(disk, '/tree');
        if (error === undefined) {
          assert.equal(found, next);
          operations = operation;
        } else assert.ok(found?.sequence === 3 || found?.sequence === 4, `${rule} ${operation}`);
        assert.equal(found, found?.sequence === 3 ? SAMPLE : next);
      }
    }
    assert.ok(operations >= 5, 'create, write, sync, rename, sync of the directory');
  }
});

test('distinguishes retryable from fatal errors when replacing the manifest fails', async () => {
  const next = manifestOf([], { sequence: 4 });
  const outcome = async (arm: (disk: MemoryDisk) => void): Promise<string> => {
    const disk = await diskWith(SAMPLE);
    arm(disk);
    const code = await replaceManifest(disk, '/tree', next).then(
      () => 'done',
      (error: unknown) =>
        error instanceof DiskError ? `disk ${error.code}` : error instanceof KvError ? error.code : 'other',
    );
    disk.capacityBytes = Number.POSITIVE_INFINITY;
    assert.is((await readManifest(disk, '/tree'))?.sequence, code === 'done' || code === 'late' ? 4 : 3);
    if (code.startsWith('disk'))
      assert.not(await disk.exists(`/tree/${MANIFEST_TEMPORARY_NAME}`), 'its space is given back');
    return code;
  };
  assert.is(await outcome((disk) => disk.failAt(1)), 'disk IO');
  assert.is(await outcome((disk) => disk.failWrite(1)), 'disk IO');
  assert.is(await outcome((disk) => disk.failSync(1)), 'STORAGE_FAILED');
  assert.is(
    await outcome((disk) => {
      disk.capacityBytes = disk.usedBytes() + 10;
    }),
    'disk NO_SPACE',
  );
  const disk = await diskWith(SAMPLE);
  disk.failSync(2);
  const error = await replaceManifest(disk, '/tree', next).catch((failure: unknown) => failure);
  assert.ok(error instanceof KvError && error.code === 'STORAGE_FAILED');
});

test('overwrites a leftover temporary manifest, and returns undefined for a missing one', async () => {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/tree');
  assert.is(await readManifest(disk, '/tree'), undefined);
  const file = await disk.open(`/tree/${MANIFEST_TEMPORARY_NAME}`, 'create');
  await file.write([new Uint8Array(10_000).fill(1)], 0);
  await file.close();
  await replaceManifest(disk, '/tree', SAMPLE);
  assert.equal(await readManifest(disk, '/tree'), SAMPLE);
  assert.equal(await disk.list('/tree'), ['MANIFEST']);
});

test.run();
