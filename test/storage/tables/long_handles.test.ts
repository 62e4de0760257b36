/** Tests long handles and hints: what a read costs, their memory, and that damage gives no wrong value. */
import * as assert from 'uvu/assert';
import { FLAG_TOMBSTONE, type StoredRecord } from '../../../src/foundation/record.ts';
import { tablePath } from '../../../src/storage/tables/format/format.ts';
import { HANDLE_BYTES, LONG_HANDLE_BYTES } from '../../../src/storage/tables/format/handle.ts';
import { readManifest } from '../../../src/storage/tables/format/manifest.ts';
import { BlockCache } from '../../../src/storage/tables/lookup/block_cache.ts';
import { HINTS_WORD } from '../../../src/storage/tables/lookup/open_table.ts';
import { TableMemory } from '../../../src/storage/tables/lookup/table_memory.ts';
import { mendTree } from '../../../src/storage/tables/salvage/mended_tree.ts';
import type { TablesTreeSettings } from '../../../src/storage/tables/tables_tree.ts';
import { verifyTree } from '../../../src/storage/tables/verify_tree.ts';
import { codeOf } from '../../support/outcomes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { formatRecords, plainRecord, runOf } from '../record_model.ts';
import { fixChecksums, forgedTable } from './forged_table.ts';
import { keyOf, NEWEST, PATH, stateAt } from './tree_lab.ts';
import { EVERYTHING, KIB, Lab, range, SETTINGS, TABLES } from './value_lab.ts';

// By a real clock, a slow read would make the files count as cold.
useVirtualTime();

const MIB = 1024 * KIB;
/** One table for each flush, and no merge. */
const UNMERGED = {
  tableSizeBytes: 64 * MIB,
  levelBaseBytes: 256 * MIB,
  l0Trigger: 8,
  minReadDebtBytes: 1024 * MIB,
};
const CACHED = { ...UNMERGED, blockCacheBytes: 4 * MIB };
const UNCACHED = { ...UNMERGED, blockCacheBytes: 0 };
/** Enough gets for a small table to get hints. */
const WARM_GETS = 400;

async function flush(lab: Lab, ids: readonly number[], valueBytes = 200): Promise<void> {
  const records = ids.map((id) => {
    const record = plainRecord(keyOf(id), ++lab.revision, Buffer.alloc(valueBytes, `${id}@${lab.revision};`));
    lab.newest.set(id, record);
    return record;
  });
  await lab.tree.flush(runOf(records), stateAt(lab.revision));
}

async function filled(
  count: number,
  settings: Partial<TablesTreeSettings>,
  valueBytes?: number,
): Promise<Lab> {
  const lab = await Lab.open(settings);
  await flush(lab, range(count), valueBytes);
  return lab;
}

/** Checks the gets, and returns how often they have read a file and have found a cached block. */
async function costOfGets(lab: Lab, ids: readonly number[]): Promise<{ reads: number; hits: number }> {
  const before = lab.tree.cacheStats();
  for (const id of ids)
    assert.equal(
      formatRecords([(await lab.tree.get(keyOf(id), NEWEST))!]),
      formatRecords([lab.newest.get(id)!]),
    );
  const { cacheMisses, cacheHits } = lab.tree.cacheStats();
  return { reads: cacheMisses - before.cacheMisses, hits: cacheHits - before.cacheHits };
}

/** Rewrites the handles of the only table of keys, with valid checksums. */
async function forgeHandles(lab: Lab, change: (handles: Buffer[]) => void): Promise<void> {
  await lab.tree.close();
  const levels = await lab.levels();
  const path = tablePath(TABLES, levels.all()[0]!.info.fileNumber);
  const file = Buffer.from(await lab.disk.readFile(path));
  const head = Buffer.alloc(8);
  head.writeUIntLE(levels.valueTables()[0]!.fileNumber, head.writeUIntLE(200, 0, 3), 5);
  const handles: Buffer[] = [];
  for (let at = file.indexOf(head); at >= 0; at = file.indexOf(head, at + LONG_HANDLE_BYTES))
    handles.push(file.subarray(at, at + LONG_HANDLE_BYTES));
  assert.is(handles.length, lab.newest.size);
  change(handles);
  await lab.overwrite(path, fixChecksums(forgedTable(file), true));
}

/** Returns the words of the filled slots of the only table's hints (assembly/table_hints.ts). */
function slotsOf(lab: Lab): Uint32Array[] {
  const slot = lab.tree.forReaders.addReader();
  lab.tree.forReaders.removeReader(slot);
  const words = new Uint32Array(slot.memory.buffer);
  const version = words[(65536 + 4) / 4]!;
  const table = words[words[version / 4 + 2]! / 4]! / 4;
  const directory = words[table + HINTS_WORD]! / 4;
  return [...words.subarray(directory, directory + words[table + 20]!)]
    .flatMap((page) => range(256).map((at) => words.subarray(page / 4 + 4 * at, page / 4 + 4 * at + 4)))
    .filter(([values]) => values !== 0);
}

test('writes version 3 only once it is allowed, and reads and merges both kinds of handles', async () => {
  let isAllowed = false;
  const lab = await Lab.open({ mayWriteLongHandles: () => isAllowed });
  await lab.load(300);
  assert.equal(await lab.formatVersions(), [2, 2]);
  isAllowed = true;
  for (let round = 0; round < 4; round++) await lab.write([round, 150, 299 - round], KIB);
  await lab.assertContent();
  // A merge copies long handles also where it may make none, so its table must still have their version.
  isAllowed = false;
  for (let round = 0; round < 4; round++) await lab.write([100, 200], KIB);
  await lab.tree.reclaim({});
  await lab.assertContent();
  assert.equal(await lab.formatVersions(), [2, 3]);
  await lab.tree.close();
});

test('keeps handles short when values are compressed', async () => {
  const lab = await filled(50, { compression: 'lz4' });
  assert.equal(await lab.formatVersions(), [2, 2]);
  await lab.assertContent();
  await lab.tree.close();
});

test('writes long handles from the page of a snapshot that allows them', async () => {
  let isAllowed = false;
  const lab = await Lab.open({ ...UNMERGED, mayWriteLongHandles: () => isAllowed });
  for (const id of range(40)) lab.newest.set(id, plainRecord(keyOf(id), id + 1, Buffer.alloc(KIB, id)));
  async function* pages(): AsyncGenerator<StoredRecord[]> {
    yield [...lab.newest.values()].slice(0, 20);
    isAllowed = true;
    yield [...lab.newest.values()].slice(20);
  }
  await lab.tree.install(stateAt(40), pages());
  assert.equal(await lab.formatVersions(), [2, 3]);
  await lab.assertContent();
  await lab.tree.close();
});

test('reads only the record for a get and the value for a snapshot, and loads no index for the get', async () => {
  const lab = await filled(100, UNCACHED, KIB);
  const lengths: number[] = [];
  const open = lab.disk.open.bind(lab.disk);
  lab.disk.open = async (...args) => {
    const file = await open(...args);
    const readSync = file.readSync.bind(file);
    return Object.assign(file, {
      readSync: (to: Uint8Array, at: number) => {
        lengths.push(to.length);
        return readSync(to, at);
      },
    });
  };
  await lab.reopen(UNCACHED);
  const { metaBytes } = lab.tree.cacheStats();
  assert.is((await costOfGets(lab, [50])).reads, 2);
  assert.equal([lengths.at(-1), lab.tree.cacheStats().metaBytes], [KIB + 64, metaBytes]);
  const snapshot = await lab.tree.snapshot();
  assert.equal(formatRecords(await snapshot.next(1)), lab.expected().slice(0, 1));
  assert.is(lengths.at(-1), KIB + keyOf(0).length);
  await lab.tree.close();
});

test('needs one read and no block of keys once gets have filled the hints', async () => {
  const lab = await filled(5_000, CACHED);
  const all = range(5_000);
  await costOfGets(lab, all.slice(0, 200));
  assert.is(lab.tree.cacheStats().hintBytes, 0);
  for (let pass = 0; pass < 2; pass++) await costOfGets(lab, all);
  const { hintBytes, cachedBlocks } = lab.tree.cacheStats();
  assert.ok(hintBytes < 23 * 5_000 && cachedBlocks < 5, `${hintBytes} bytes, ${cachedBlocks} blocks`);
  const { reads, hits } = await costOfGets(lab, all);
  // A key may meet the hint of another one first.
  assert.ok(reads >= 5_000 && reads < 5_010 && hits < 5, `${reads} reads, ${hits} hits`);
  let charged = 0;
  await lab.tree.get(keyOf(7), NEWEST, { isForMemory: true, charge: (_, bytes) => (charged += bytes) });
  assert.is(charged, 256);
  await lab.tree.close();
});

test('agrees with the blocks at every revision when versions and tombstones span blocks', async () => {
  const lab = await Lab.open({ ...CACHED, blockSizeBytes: 256 });
  const random = seeded(5);
  for (let round = 0; round < 3; round++) {
    const records = range(1_500).map(() => {
      const key = keyOf(Math.floor(random() ** 3 * 300));
      const kind = random();
      const bytes =
        kind < 0.1 ? 0 : kind < 0.2 ? 20 : kind < 0.205 ? 65_400 + Math.floor(random() * 200) : 900;
      const record = plainRecord(key, ++lab.revision, Buffer.alloc(bytes, `${lab.revision};`));
      return {
        ...record,
        flags: bytes === 0 ? FLAG_TOMBSTONE : 0,
        lease: BigInt(round),
        expiresAtMs: 7 * round,
      };
    });
    records.sort((a, b) => Buffer.compare(a.key, b.key) || b.modRevision - a.modRevision);
    await lab.tree.flush(runOf(records), stateAt(lab.revision));
    for (let i = 0; i < 2_500; i++) {
      const key = keyOf(i % 310);
      const revision = i % 4 === 0 ? Math.floor(random() * lab.revision) : lab.revision;
      assert.equal(
        await lab.tree.get(key, revision),
        lab.tree.getNow(key, revision),
        `${key} at ${revision}`,
      );
    }
  }
  assert.ok(lab.tree.cacheStats().hintBytes > 0);
  await lab.tree.close();
});

test('allocates hints in steps, within half of the cache, and frees them with their table', async () => {
  const cacheBytes = 1_024 * KIB;
  const lab = await filled(20_000, { ...UNMERGED, blockCacheBytes: cacheBytes });
  let before = 0;
  for (const id of range(WARM_GETS)) {
    await costOfGets(lab, [(id * 997) % 20_000]);
    const stats = lab.tree.cacheStats();
    assert.ok(stats.hintBytes - before <= 130 * KIB && stats.cacheBytes <= cacheBytes);
    before = stats.hintBytes;
  }
  assert.ok(before > 400 * KIB && before <= cacheBytes / 2, `${before} bytes`);
  await flush(lab, [0, 19_999]);
  lab.tree.compact(lab.revision);
  await lab.tree.reclaim({});
  assert.is(lab.tree.cacheStats().hintBytes, 0);
  await lab.tree.close();
});

test('gives the room of idle hints to another table, but not that of used ones', async () => {
  const lab = await filled(2_000, { ...UNMERGED, blockCacheBytes: 128 * KIB });
  await flush(lab, range(2_000, 2_000));
  const [first, second] = [range(2_000), range(2_000, 2_000)];
  const isHinted = async (ids: number[]) =>
    (await costOfGets(lab, ids.slice(0, 1).concat(ids.slice(0, 99)))).hits < 5;
  await costOfGets(lab, first);
  for (let pass = 0; pass < 14; pass++) await costOfGets(lab, [...second, ...first.slice(0, 10)]);
  assert.equal([await isHinted(first), await isHinted(second)], [true, false]);
  for (let pass = 0; pass < 14; pass++) await costOfGets(lab, second);
  assert.equal([await isHinted(first), await isHinted(second)], [false, true]);
  await lab.tree.close();
});

test('takes no memory for hints that the budget refuses', async () => {
  let mayGrow = false;
  const settings = {
    ...UNMERGED,
    blockCacheBytes: 64 * MIB,
    firstCacheBytes: 64 * KIB,
    cacheMayGrow: () => mayGrow,
  };
  const lab = await filled(4_000, settings);
  await costOfGets(lab, range(4_000));
  assert.is(lab.tree.cacheStats().hintBytes, 0);
  mayGrow = true;
  for (let pass = 0; pass < 2; pass++) await costOfGets(lab, range(4_000));
  assert.ok(lab.tree.cacheStats().hintBytes > 64 * KIB);
  await lab.tree.close();
});

test('evicts hints when the indexes of tables take their part of the budget', () => {
  let mayGrow = true;
  const memory = new TableMemory('release');
  const cache = new BlockCache(memory, 64 * MIB, () => mayGrow);
  assert.ok(cache.makeRoomForHints(10 * MIB));
  const hints = range(10).map(() => cache.allocateHints(MIB));
  cache.evictHints = () => cache.retireHints(hints.pop()!, MIB);
  mayGrow = false;
  cache.reserveForMetadata(12 * MIB);
  assert.equal([cache.hintBytes, cache.allocateHints(KIB)], [4 * MIB, 0]);
});

const FORGERIES: Record<string, (handles: Buffer[]) => void> = {
  'a position that is off by one': ([one]) =>
    one!.writeUInt32LE(one!.readUInt32LE(HANDLE_BYTES) + 1, HANDLE_BYTES),
  'a position beyond the file': ([one]) => one!.writeUInt32LE(0xfffffff0, HANDLE_BYTES),
  'a position of 0': ([one]) => one!.writeUInt32LE(0, HANDLE_BYTES),
  'a wrong checksum': ([one]) => (one![HANDLE_BYTES + 4]! ^= 1),
  "another key's position and checksum": ([one, other]) => other!.copy(one!, HANDLE_BYTES, HANDLE_BYTES),
};

for (const [what, forge] of Object.entries(FORGERIES))
  test(`reads the right value from a handle with ${what}, which a check reports and a salvage mends`, async () => {
    const lab = await filled(WARM_GETS, UNMERGED);
    await forgeHandles(lab, forge);
    await lab.reopen(CACHED);
    // First by the handle, then by its hint.
    for (let pass = 0; pass < 3; pass++) await costOfGets(lab, range(WARM_GETS));
    assert.ok(lab.tree.cacheStats().hintBytes > 0);
    assert.equal(formatRecords(await (await lab.tree.snapshot()).next(NEWEST)), lab.expected());
    await lab.tree.close();
    const { damages } = await verifyTree(lab.disk, PATH);
    assert.match(damages[0]!.problem, 'the position or the checksum in a handle');
    const { isWhole } = await mendTree({
      disk: lab.disk,
      from: PATH,
      to: '/mended',
      manifest: (await readManifest(lab.disk, PATH))!,
      damaged: new Set(damages.map(({ file }) => file)),
      tables: { ...SETTINGS, compression: 'none' },
    });
    assert.equal([isWhole, (await verifyTree(lab.disk, '/mended')).damages], [true, []]);
  });

test('reads the right value whichever word of a hint is wrong', async () => {
  const lab = await filled(WARM_GETS, CACHED);
  for (let pass = 0; pass < 2; pass++) await costOfGets(lab, range(WARM_GETS));
  const slots = slotsOf(lab);
  assert.is(slots.length, WARM_GETS);
  const intact = slots.map((slot) => slot.slice());
  const changes: ((slot: Uint32Array, other: Uint32Array) => void)[] = [
    (slot) => (slot[1]! += 1),
    (slot) => (slot[1] = 2 ** 31),
    (slot) => (slot[2]! ^= 1),
    (slot) => (slot[3]! -= 1),
    (slot, other) => slot.set([other[1]!, other[2]!, (slot[3]! & ~0xffff) | (other[3]! & 0xffff)], 1),
  ];
  // Without and with the blocks of values in the cache.
  for (const _ of ['uncached', 'cached']) {
    for (const change of changes) {
      for (const [at, slot] of slots.entries()) {
        slot.set(intact[at]!);
        change(slot, intact[(at + 1) % slots.length]!);
      }
      const { reads, hits } = await costOfGets(lab, range(WARM_GETS));
      assert.ok(reads + hits >= 3 * WARM_GETS, 'each get has tried its hint, and then both blocks');
    }
    for (const id of range(WARM_GETS)) lab.tree.getNow(keyOf(id), NEWEST);
  }
  await lab.tree.close();
});

test('returns no wrong record when any byte of a hinted record is flipped', async () => {
  const lab = await filled(WARM_GETS, CACHED);
  for (let pass = 0; pass < 2; pass++) await costOfGets(lab, range(WARM_GETS));
  const path = tablePath(TABLES, (await lab.levels()).valueTables()[0]!.fileNumber);
  const end = Buffer.from(await lab.disk.readFile(path)).indexOf(keyOf(0)) + keyOf(0).length + 200;
  for (let at = 0; at < end; at++) {
    lab.disk.damage(path, at, 1);
    assert.is(await codeOf(async () => lab.tree.get(keyOf(0), NEWEST)), 'CORRUPT', `byte ${at}`);
    await costOfGets(lab, [1]);
    lab.disk.damage(path, at, 1);
  }
  await lab.tree.close();
});

test("meets a neighbour's damage in the check of a write, because its apply reads the whole block", async () => {
  const lab = await filled(600, UNCACHED);
  lab.disk.damage(tablePath(TABLES, (await lab.levels()).valueTables()[0]!.fileNumber), 100, 1);
  await costOfGets(lab, [1]);
  assert.throws(() => lab.tree.getNow(keyOf(1), NEWEST), /checksum mismatch/);
  assert.throws(() => lab.tree.get(keyOf(1), NEWEST, { charge: () => undefined }), /checksum mismatch/);
  // The first 256 records of a page come through the cache, so in reverse the damage lies beyond them.
  const request = { ...EVERYTHING, start: keyOf(1), reverse: true };
  assert.is((await lab.tree.scan(request)).records.length, 599);
  assert.is(await codeOf(async () => lab.tree.scan({ ...request, wholeBlocks: true })), 'CORRUPT');
  await lab.tree.close();
});

test.run();
