/**
 * Tests files with valid checksums but invalid contents, as a writer bug or tampering would produce. They
 * must be rejected on open or on read.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { compareRecords } from '../../../src/foundation/record.ts';
import { tablePath } from '../../../src/storage/tables/format/format.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import {
  type ForgedTable,
  fixChecksums,
  forgedTable,
  INDEX_ENTRY_BYTES,
  INDEX_HEADER_BYTES,
} from './forged_table.ts';
import { keyName, makeDisk, makeSet, recordOf, writeTable } from './set_lab.ts';

async function makeTable(compression: 'none' | 'lz4') {
  const disk = await makeDisk();
  const records = Array.from({ length: 60 }, (_, i) =>
    recordOf(keyName(i), i + 1, new Uint8Array(80).fill(i)),
  ).sort(compareRecords);
  const info = await writeTable(disk, 'tables', 1, records, { compression, blockSizeBytes: 512 });
  const original = await disk.readFile(tablePath('tables', 1));
  /** Applies `change` to the file, reads every record and returns the problems found. */
  const problemsOf = async (change: (forged: ForgedTable) => void, blocks = false, cacheBytes = 0) => {
    const forged = forgedTable(new Uint8Array(original));
    change(forged);
    const target = await disk.open(tablePath('tables', 1), 'open');
    target.writeSync([fixChecksums(forged, blocks)], 0);
    await target.close();
    const set = makeSet(disk, { cacheBytes });
    const problems: string[] = [];
    set.onDamage = ({ problem }) => problems.push(problem);
    let opened = true;
    try {
      await set.openTable(info);
    } catch (error) {
      if (!(error instanceof KvError) || error.code !== 'CORRUPT') throw error;
      opened = false;
      assert.is(set.stats().metaBytes, 0);
    }
    if (opened) set.publish([[1]]);
    for (const { key } of opened ? records : []) {
      try {
        set.getNow(key, 1000);
      } catch (error) {
        if (!(error instanceof KvError) || error.code !== 'CORRUPT') throw error;
      }
    }
    await set.close();
    return { opened, problems };
  };
  return { info, problemsOf };
}

async function assertRejected(
  problemsOf: Awaited<ReturnType<typeof makeTable>>['problemsOf'],
  change: (forged: ForgedTable) => void,
  why: RegExp,
): Promise<void> {
  const { opened, problems } = await problemsOf(change);
  assert.is(opened, false);
  assert.match(problems[0] ?? 'nothing was found', why);
}

function entryAt(block: number): number {
  return INDEX_HEADER_BYTES + block * INDEX_ENTRY_BYTES;
}

test('refuses to open a table when its index is inconsistent', async () => {
  const { info, problemsOf } = await makeTable('none');
  const { opened, problems } = await problemsOf(() => {});
  assert.is(opened, true);
  assert.equal(problems, [], 'sealing alone changes nothing');
  const set32 = (at: number, change: (value: number) => number) => (forged: ForgedTable) =>
    forged.index.setUint32(at, change(forged.index.getUint32(at, true)) >>> 0, true);
  const last = info.blockCount - 1;
  const checks: [(forged: ForgedTable) => void, RegExp][] = [
    [set32(0, (count) => count + 1), /length .*does not match/],
    [set32(4, (length) => length + 1), /length .*does not match/],
    [set32(entryAt(1), (keyOffset) => keyOffset + 1), /key offsets .* not contiguous/],
    [set32(entryAt(1), () => 0xffffffff), /key offsets .* not contiguous/],
    [set32(entryAt(0) + 4, () => 0), /key offsets .* not contiguous/],
    [set32(entryAt(0) + 4, () => 0xfffffff0), /key offsets .* not contiguous/],
    [set32(entryAt(last) + 4, (length) => length - 1), /key offsets .* not contiguous|largest key/],
    [set32(entryAt(1) + 8, (offset) => offset + 1), /block offsets .* not contiguous/],
    [set32(entryAt(2) + 12, () => 0xffffff00), /block offsets .* not contiguous/],
    [set32(entryAt(last) + 12, (length) => length - 1), /block offsets .* not contiguous/],
    [set32(entryAt(1) + 28, () => 8), /invalid .*length/],
    [set32(entryAt(1) + 28, () => 0x7fffffff), /invalid .*length/],
    [set32(entryAt(1) + 28, (length) => length - 1), /invalid .*length/],
    [(forged) => forged.index.setFloat64(entryAt(1) + 16, 1e9, true), /revision of the index/],
    [(forged) => forged.index.setFloat64(entryAt(1) + 16, Number.NaN, true), /revision of the index/],
    [set32(entryAt(1) + 32, () => 65_536), /reserved field/],
    [set32(entryAt(1) + 36, () => 1), /reserved field/],
    [(forged) => forged.index.setUint8(entryAt(info.blockCount), 0xff), /out of order/],
    [(forged) => forged.index.setUint8(entryAt(info.blockCount), 0), /out of order/],
  ];
  for (const [change, why] of checks) await assertRejected(problemsOf, change, why);
  // Make the last separator smaller than the largest key.
  await assertRejected(
    problemsOf,
    ({ index, footer }) => {
      const at = footer.indexLength - 5;
      index.setUint8(at, index.getUint8(at) - 1);
    },
    /largest key/,
  );
});

test('rejects a table that contains sections of another table', async () => {
  const { problemsOf } = await makeTable('none');
  await assertRejected(
    problemsOf,
    ({ file, footer }) => {
      // Make the filter declare the wrong block count.
      new DataView(file.buffer).setUint32(footer.filterOffset, 7, true);
    },
    /filter length does not match/,
  );
});

test('detects a malformed table block when it is read', async () => {
  const { problemsOf } = await makeTable('none');
  const random = seeded(6);
  const seen = new Set<string>();
  for (let round = 0; round < 300; round++) {
    const { opened, problems } = await problemsOf(
      ({ file, footer, index }) => {
        const block = Math.floor(random() * 5);
        const offset = index.getUint32(entryAt(block) + 8, true);
        const length = index.getUint32(entryAt(block) + 12, true);
        const kind = round % 3;
        if (kind === 0) file[offset + length - 5] = 1 + Math.floor(random() * 3);
        else if (kind === 1) for (let i = 1; i < 9; i++) file[offset + length - 5 - i] = random() * 256;
        else for (let i = 0; i < 20; i++) file[offset + Math.floor(random() * (length - 5))] = random() * 256;
        assert.ok(offset + length <= footer.filterOffset);
      },
      true,
      round % 2 === 0 ? 0 : 65_536,
    );
    assert.is(opened, true);
    for (const problem of problems) seen.add(problem);
  }
  const all = [...seen].join('; ');
  assert.match(all, /despite a valid checksum/);
  assert.match(all, /cannot be decompressed/);
  assert.match(all, /unknown block compression type/);
});

test('detects a compressed table block that is undecodable or has the wrong length', async () => {
  const { problemsOf } = await makeTable('lz4');
  for (const cacheBytes of [0, 65_536]) {
    const changes: [(file: Uint8Array, offset: number, length: number) => void, RegExp][] = [
      [(file, offset) => (file[offset] = file[offset]! ^ 1), /cannot be decompressed/],
      [(file, offset, length) => file.fill(0xff, offset + 4, offset + length - 5), /cannot be decompressed/],
      [(file, offset, length) => (file[offset + length - 5] = 0), /length does not match the index/],
    ];
    for (const [change, why] of changes) {
      const { problems } = await problemsOf(
        ({ file, index }) => {
          const offset = index.getUint32(entryAt(1) + 8, true);
          change(file, offset, index.getUint32(entryAt(1) + 12, true));
        },
        true,
        cacheBytes,
      );
      assert.match(problems[0] ?? 'nothing was found', why);
    }
  }
});

test.run();
