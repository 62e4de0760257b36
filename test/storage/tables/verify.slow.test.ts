/**
 * Tests the table verifier. It reports nothing for valid tables, and locates every flipped byte, truncation,
 * swap and inconsistent section.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { compareKeys, type StoredRecord } from '../../../src/foundation/record.ts';
import type { Disk } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import {
  decodeFooter,
  decodeProperties,
  encodeFooter,
  encodeProperties,
  FOOTER_BYTES,
  sealSection,
  sectionCrc,
  sectionsCrc,
  type TableFooter,
  type TableInfo,
  type TableOptions,
  tablePath,
} from '../../../src/storage/tables/format/format.ts';
import { decodeIndex, IndexBuilder } from '../../../src/storage/tables/format/index_section.ts';
import { type TableDamage, verifyTable } from '../../../src/storage/tables/verify_table.ts';
import { buildTables } from '../../../src/storage/tables/writer/record_table_builder.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { BlockDecoder, edgeCaseRecords, readTable, unwrap } from './table_kit.ts';

const MIB = 1024 * 1024;
const OPTIONS: TableOptions = {
  blockSizeBytes: 400,
  bitsPerKey: 10,
  compression: 'none',
  tableSizeBytes: 64 * MIB,
};
const PATH = tablePath('', 1);
const decoder = new BlockDecoder();

async function build(
  disk: Disk,
  directory: string,
  records: StoredRecord[],
  options = OPTIONS,
): Promise<TableInfo> {
  async function* pages(): AsyncGenerator<StoredRecord[]> {
    yield records;
  }
  const tables = await buildTables({
    disk,
    directory,
    records: pages(),
    options,
    nextFileNumber: () => 1,
  });
  assert.is(tables.length, 1);
  return tables[0]!;
}

function someRecords(seed: number, keys = 60): StoredRecord[] {
  return edgeCaseRecords(seeded(seed), { keys, versions: 5, valueBytes: 60 });
}

async function replace(disk: Disk, bytes: Uint8Array): Promise<void> {
  await disk.remove(PATH);
  const file = await disk.open(PATH, 'create');
  file.writeSync([bytes], 0);
  await file.close();
}

const problems = (damages: TableDamage[]): string[] => damages.map(({ problem }) => problem);

test('reports no finding when verifying intact tables', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-verify-'));
  try {
    for (const [disk, place] of [
      [new MemoryDisk(), ''],
      [new NodeDisk(), directory],
    ] as const)
      for (const compression of ['none', 'lz4'] as const)
        for (const shape of [
          { keys: 1, versions: 1, valueBytes: 1 },
          { keys: 300, versions: 6, valueBytes: 200 },
          { keys: 5, versions: 900, valueBytes: 300 },
          { keys: 9, versions: 2, valueBytes: 200_000 },
        ]) {
          const options = { ...OPTIONS, compression, blockSizeBytes: 4096 };
          const info = await build(disk, place, edgeCaseRecords(seeded(7), shape), options);
          const path = tablePath(place, 1);
          assert.equal(await verifyTable(disk, path, info, { build: 'debug' }), []);
          assert.equal(await verifyTable(disk, path), []);
          await disk.remove(path);
        }
  } finally {
    rmSync(directory, { recursive: true });
  }
});

test('table verification finds flipped bytes and reports their location and affected keys', async () => {
  for (const compression of ['none', 'lz4'] as const) {
    const disk = new MemoryDisk();
    const info = await build(disk, '', someRecords(1, 9), { ...OPTIONS, blockSizeBytes: 200, compression });
    const { index, footer, blocks } = await readTable(disk, PATH, decoder);
    assert.ok(index.count > 5 && info.fileBytes < 10_000);
    for (let offset = 0; offset < info.fileBytes; offset += compression === 'lz4' ? 5 : 1) {
      const mask = 1 << (offset & 7);
      disk.damage(PATH, offset, mask);
      const damages = await verifyTable(disk, PATH, info);
      disk.damage(PATH, offset, mask);
      assert.ok(damages.length >= 1, `offset ${offset}`);
      assert.ok(damages.every(({ file, keyRange }) => file === PATH && keyRange !== undefined));
      if (offset >= footer.filterOffset) continue;
      assert.is(damages.length, 1, `offset ${offset}: ${problems(damages).join('; ')}`);
      let block = index.count - 1;
      while (index.offset(block) > offset) block--;
      assert.is(damages[0]!.offset, index.offset(block));
      const { start, end } = damages[0]!.keyRange!;
      for (const { key } of blocks[block]!)
        assert.ok(compareKeys(start, key) <= 0 && compareKeys(key, end!) < 0);
    }
    assert.equal(await verifyTable(disk, PATH, info), []);
  }
});

test('table verification detects a truncated, extended, empty or missing file', async () => {
  const disk = new MemoryDisk();
  const info = await build(disk, '', someRecords(2));
  const whole = await disk.readFile(PATH);
  for (let length = 0; length < whole.length; length += length < 100 ? 1 : 97) {
    await replace(disk, whole.subarray(0, length));
    assert.ok((await verifyTable(disk, PATH, info)).length >= 1, `${length} B`);
  }
  await replace(disk, Buffer.concat([whole, Buffer.alloc(1)]));
  assert.is((await verifyTable(disk, PATH)).length, 1);
  await replace(disk, Buffer.concat([Buffer.alloc(1), whole]));
  assert.match(problems(await verifyTable(disk, PATH)).join(), /bytes, the footer says/);
  await disk.remove(PATH);
  const [missing] = await verifyTable(disk, PATH, info);
  assert.match(missing!.problem, /cannot be opened/);
  assert.equal(missing!.keyRange!.start, info.smallestKey);
  assert.is((await verifyTable(disk, PATH))[0]!.keyRange, undefined);
});

test('reports an unreadable part of a table and verifies the rest', async () => {
  const disk = new MemoryDisk();
  const records = edgeCaseRecords(seeded(3), { keys: 900, versions: 6, valueBytes: 1500 });
  const info = await build(disk, '', records, { ...OPTIONS, blockSizeBytes: 4096 });
  // The verifier reads the footer, three sections, then 1 MiB windows. If a window fails, it reads the
  // window's first block.
  for (let nth = 1; nth <= 6; nth++) {
    disk.failRead(nth);
    const damages = await verifyTable(disk, PATH, info);
    // After a failed window read, the verifier retries in smaller pieces.
    assert.is(damages.length, nth <= 4 ? 1 : 0, `read ${nth}`);
    if (nth <= 4) assert.match(damages[0]!.problem, /cannot be read/);
  }
});

/** Wraps a disk so that every read that covers offset `at` fails. */
function withBadSector(disk: MemoryDisk, at: number): Disk {
  const open: Disk['open'] = async (path, mode) => {
    const file = await disk.open(path, mode);
    const read = file.read.bind(file);
    file.read = async (target, offset) => {
      if (offset <= at && at < offset + target.length) disk.failRead(1);
      return read(target, offset);
    };
    return file;
  };
  return new Proxy(disk, { get: (inner, name) => (name === 'open' ? open : Reflect.get(inner, name)) });
}

test('reports only one block as lost when a table has a bad sector', async () => {
  const disk = new MemoryDisk();
  const info = await build(disk, '', someRecords(4, 300));
  const { index } = await readTable(disk, PATH, decoder);
  for (const block of [0, 7, index.count - 1]) {
    const damages = await verifyTable(withBadSector(disk, index.offset(block) + 9), PATH, info);
    assert.is(damages.length, 1);
    assert.is(damages[0]!.offset, index.offset(block));
    assert.match(damages[0]!.problem, /cannot be read/);
  }
});

test('passes all bytes that table verification reads to the rate limiter, which may cancel it', async () => {
  const disk = new MemoryDisk();
  await build(disk, '', someRecords(5, 300));
  const { footer } = await readTable(disk, PATH, decoder);
  let bytes = 0;
  const add = (more: number): void => {
    bytes += more;
  };
  await verifyTable(disk, PATH, undefined, { pace: { step: (more) => add(more) } });
  assert.is(bytes, footer.filterOffset);
  const step = (): never => {
    throw new KvError('CANCELLED', 'enough');
  };
  const error = await verifyTable(disk, PATH, undefined, { pace: { step } }).catch((e: unknown) => e);
  assert.ok(error instanceof KvError && error.code === 'CANCELLED');
});

interface TableParts {
  blocks: Uint8Array;
  filter: Uint8Array;
  index: Uint8Array;
  properties: Uint8Array;
}

/** Reassembles a table with valid checksums, even if its parts are inconsistent. */
function assemble(parts: TableParts, change: Partial<TableFooter> = {}): Uint8Array {
  const { blocks, filter, index, properties } = parts;
  const indexOffset = blocks.length + filter.length;
  const propertiesOffset = indexOffset + index.length;
  const footer = encodeFooter({
    filterOffset: blocks.length,
    filterLength: filter.length,
    indexOffset,
    indexLength: index.length,
    propertiesOffset,
    propertiesLength: properties.length,
    fileBytes: propertiesOffset + properties.length + FOOTER_BYTES,
    fileNumber: 1,
    sectionsCrc: sectionsCrc(sectionCrc(filter), sectionCrc(index), sectionCrc(properties)),
    ...change,
  });
  return Buffer.concat([blocks, filter, index, properties, footer]);
}

function partsOf(file: Uint8Array): TableParts {
  const footer = unwrap(decodeFooter(file.subarray(file.length - FOOTER_BYTES), file.length));
  return {
    blocks: new Uint8Array(file.subarray(0, footer.filterOffset)),
    filter: new Uint8Array(file.subarray(footer.filterOffset, footer.indexOffset)),
    index: new Uint8Array(file.subarray(footer.indexOffset, footer.propertiesOffset)),
    properties: new Uint8Array(file.subarray(footer.propertiesOffset, file.length - FOOTER_BYTES)),
  };
}

interface IndexRow {
  separator: Uint8Array;
  offset: number;
  length: number;
  largestRevision: number;
  crc: number;
  rawLength: number;
}

function rowsOf({ index, blocks }: TableParts): IndexRow[] {
  const view = unwrap(decodeIndex(index, blocks.length));
  return Array.from({ length: view.count }, (_, i) => ({
    separator: new Uint8Array(view.separator(i)),
    offset: view.offset(i),
    length: view.length(i),
    largestRevision: view.largestRevision(i),
    crc: view.blockCrc(i),
    rawLength: view.rawLength(i),
  }));
}

function indexOf(rows: IndexRow[]): Uint8Array {
  const index = new IndexBuilder();
  for (const row of rows)
    index.add(row.separator, row.offset, row.length, row.largestRevision, row.crc, row.rawLength);
  return index.encode();
}

/** Recomputes a block's checksum, in its trailer and in the index. */
function fixBlockChecksum(parts: TableParts, block: number): void {
  const rows = rowsOf(parts);
  const { offset, length } = rows[block]!;
  const stored = parts.blocks.subarray(offset, offset + length);
  rows[block]!.crc = crc32(stored.subarray(0, length - 4));
  Buffer.from(stored.buffer, stored.byteOffset).writeUInt32LE(rows[block]!.crc, length - 4);
  parts.index = indexOf(rows);
}

type Mutation = (parts: TableParts) => Partial<TableFooter> | undefined;

function changedRow(block: number, change: (row: IndexRow, rows: IndexRow[]) => void): Mutation {
  return (parts) => {
    const rows = rowsOf(parts);
    change(rows[block]!, rows);
    parts.index = indexOf(rows);
    return undefined;
  };
}

function changedProperties(change: Partial<TableInfo>): Mutation {
  return (parts) => {
    parts.properties = encodeProperties({ ...unwrap(decodeProperties(parts.properties)), ...change });
    return undefined;
  };
}

/** Returns a mutation that changes one payload byte. A negative `at` counts from the payload's end. */
function changedByte(block: number, at: number, mask: number): Mutation {
  return (parts) => {
    const { offset, rawLength } = rowsOf(parts)[block]!;
    parts.blocks[offset + (at < 0 ? rawLength + at : at)]! ^= mask;
    fixBlockChecksum(parts, block);
    return undefined;
  };
}

const mutations: [string, Mutation, RegExp][] = [
  [
    'a crc of the index',
    changedRow(3, (row) => Object.assign(row, { crc: row.crc ^ 1 })),
    /checksum does not match the index/,
  ],
  [
    'a separator too low',
    changedRow(3, (row, rows) => Object.assign(row, { separator: rows[2]!.separator })),
    /greater than its separator/,
  ],
  [
    'a separator too high',
    changedRow(3, (row, rows) => Object.assign(row, { separator: rows[4]!.separator })),
    /separator key of the previous block/,
  ],
  [
    'a largest revision',
    changedRow(3, (row) => Object.assign(row, { largestRevision: row.largestRevision + 1 })),
    /its largest revision is/,
  ],
  [
    'two blocks as one',
    changedRow(3, (row, rows) => {
      const [next] = rows.splice(4, 1);
      row.length += next!.length;
      row.rawLength = row.length - 5;
      row.separator = next!.separator;
    }),
    /: checksum mismatch|its checksum does not match/,
  ],
  [
    'a count of records',
    changedProperties({ recordCount: 999 }),
    /recordCount is \d+, the properties say 999/,
  ],
  ['a count of keys', changedProperties({ keyCount: 1 }), /keyCount/],
  ['a count of tombstones', changedProperties({ tombstoneCount: 0 }), /tombstoneCount/],
  ['a count of blocks', changedProperties({ blockCount: 3 }), /blockCount/],
  ['a largest revision of all', changedProperties({ largestRevision: 2 ** 52 }), /largestRevision/],
  ['a smallest revision of all', changedProperties({ smallestRevision: 0 }), /smallestRevision/],
  ['bytes of data', changedProperties({ dataBytes: 5 }), /dataBytes/],
  ['a smallest key', changedProperties({ smallestKey: Uint8Array.of(0) }), /smallest key/],
  ['a largest key', changedProperties({ largestKey: Uint8Array.of(255, 1) }), /largest key/],
  [
    'an empty filter',
    (parts) => {
      parts.filter.fill(0, 4);
      sealSection(parts.filter);
      return undefined;
    },
    /missing from the Bloom filter/,
  ],
  ['an order of sections', () => ({ sectionsCrc: 5 }), /combined checksum of the sections/],
  ['a file number', () => ({ fileNumber: 2 }), /the footer says table 2, expected 1/],
  ['a count of restarts', changedByte(2, -4, 0xff), /malformed/],
  ['a restart', changedByte(2, -8, 0x04), /lookup does not find|malformed/],
];

for (const [name, lie, expected] of mutations)
  test(`detects a forged table field despite a valid checksum: ${name}`, async () => {
    const disk = new MemoryDisk();
    await build(disk, '', someRecords(6));
    const parts = partsOf(await disk.readFile(PATH));
    assert.ok(rowsOf(parts).length > 8);
    const change = lie(parts);
    await replace(disk, assemble(parts, change));
    const damages = await verifyTable(disk, PATH, undefined, { build: 'debug' });
    assert.ok(damages.length >= 1);
    assert.match(problems(damages).join('; '), expected);
  });

test('detects a changed block with recomputed checksums unless it still holds valid records', async () => {
  const disk = new MemoryDisk();
  await build(disk, '', someRecords(6));
  const whole = await disk.readFile(PATH);
  const random = seeded(9);
  let found = 0;
  for (let round = 0; round < 200; round++) {
    const parts = partsOf(whole);
    const rows = rowsOf(parts);
    const block = Math.floor(random() * rows.length);
    changedByte(block, Math.floor(random() * rows[block]!.rawLength), 1 << Math.floor(random() * 8))(parts);
    await replace(disk, assemble(parts));
    const damages = await verifyTable(disk, PATH, undefined, {
      build: round % 2 === 0 ? 'debug' : 'release',
    });
    if (damages.length > 0) found++;
  }
  // Most bytes belong to values, where only the checksum could reveal a change.
  assert.ok(found > 30 && found < 200, `${found}`);
});

test('detects table blocks that are reordered, duplicated or of an unknown compression', async () => {
  const disk = new MemoryDisk();
  await build(disk, '', someRecords(6));
  const whole = await disk.readFile(PATH);
  const parts = partsOf(whole);
  const [a, b] = [rowsOf(parts)[2]!, rowsOf(parts)[3]!];
  const blockOf = ({ offset, length }: IndexRow): Uint8Array => whole.subarray(offset, offset + length);
  parts.blocks = Buffer.concat([
    whole.subarray(0, a.offset),
    blockOf(b),
    blockOf(a),
    parts.blocks.subarray(b.offset + b.length),
  ]);
  parts.index = indexOf(
    rowsOf(partsOf(whole)).map((row, i) => {
      const { separator, offset } = row;
      if (i === 2) return { ...b, separator, offset };
      return i === 3 ? { ...a, separator, offset: a.offset + b.length } : row;
    }),
  );
  await replace(disk, assemble(parts));
  assert.match(problems(await verifyTable(disk, PATH)).join('; '), /out of order with the previous block/);

  const again = partsOf(whole);
  again.blocks[a.offset + a.length - 5] = 9;
  fixBlockChecksum(again, 2);
  await replace(disk, assemble(again));
  assert.match(problems(await verifyTable(disk, PATH)).join('; '), /unknown compression type 9/);

  const unpacked = partsOf(whole);
  unpacked.blocks[a.offset + a.length - 5] = 1;
  fixBlockChecksum(unpacked, 2);
  await replace(disk, assemble(unpacked));
  assert.match(problems(await verifyTable(disk, PATH)).join('; '), /length does not match the index/);
});

test('detects a compressed table block that does not decompress', async () => {
  const disk = new MemoryDisk();
  await build(disk, '', someRecords(6), { ...OPTIONS, compression: 'lz4' });
  const parts = partsOf(await disk.readFile(PATH));
  const rows = rowsOf(parts);
  const block = rows.findIndex(({ offset, length }) => parts.blocks[offset + length - 5] === 1);
  assert.ok(block >= 0);
  // Start the LZ4 block with a match, which has no earlier output to copy.
  parts.blocks[rows[block]!.offset + 4] = 0;
  fixBlockChecksum(parts, block);
  await replace(disk, assemble(parts));
  assert.match(problems(await verifyTable(disk, PATH)).join('; '), /decompression failed/);
});

test('reports each field in which a table differs from the manifest', async () => {
  const disk = new MemoryDisk();
  const info = await build(disk, '', someRecords(8));
  const wrong: [Partial<TableInfo>, RegExp][] = [
    [{ fileNumber: 9 }, /expected 9/],
    [{ fileBytes: 9 }, /bytes, the manifest says 9\b/],
    [{ recordCount: 9 }, /recordCount/],
    [{ keyCount: 9 }, /keyCount/],
    [{ tombstoneCount: 99 }, /tombstoneCount/],
    [{ blockCount: 99 }, /blockCount/],
    [{ smallestRevision: 0 }, /smallestRevision/],
    [{ largestRevision: 9 }, /largestRevision/],
    [{ dataBytes: 9 }, /dataBytes/],
    [{ smallestKey: Uint8Array.of(9) }, /smallestKey/],
    [{ largestKey: Uint8Array.of(9) }, /largestKey/],
  ];
  for (const [change, expected] of wrong) {
    const damages = await verifyTable(disk, PATH, { ...info, ...change });
    assert.is(damages.length, 1);
    assert.match(damages[0]!.problem, expected);
  }
});

test('stops table verification after 1,000 findings', async () => {
  const disk = new MemoryDisk();
  const records = edgeCaseRecords(seeded(3), { keys: 900, versions: 9, valueBytes: 100 });
  await build(disk, '', records, { ...OPTIONS, blockSizeBytes: 64 });
  const { index } = await readTable(disk, PATH, decoder);
  assert.ok(index.count > 1500);
  for (let block = 0; block < index.count; block++) disk.damage(PATH, index.offset(block), 1);
  assert.is((await verifyTable(disk, PATH)).length, 1000);
});

test.run();
