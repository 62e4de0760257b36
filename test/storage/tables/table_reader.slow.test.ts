/**
 * Reads tables through a second WASM instance on the same memory, as a reader thread does, and compares the
 * results with the tree's own reads.
 */
import {
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { StoredRecord } from '../../../src/foundation/record.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { Memtable } from '../../../src/storage/memtable/memtable.ts';
import { LookupScratch } from '../../../src/storage/tables/lookup/lookup_scratch.ts';
import {
  lendDescriptor,
  recallDescriptor,
  withDescriptor,
} from '../../../src/storage/tables/lookup/shared_descriptor.ts';
import { DEFER_TO_MAIN, TableReader } from '../../../src/storage/tables/lookup/table_reader.ts';
import { TablesTree, type TablesTreeSettings } from '../../../src/storage/tables/tables_tree.ts';
import { seeded } from '../../support/seeded.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { sleep, until } from '../../support/waiting.ts';

const SMALL_SETTINGS: Partial<TablesTreeSettings> = {
  blockSizeBytes: 512,
  tableSizeBytes: 16 * 1024,
  levelBaseBytes: 32 * 1024,
  growth: 3,
  blockCacheBytes: 32 * 1024,
};

interface Fixture {
  readonly tree: TablesTree;
  readonly directory: string;
  /** Flushes `count` puts and deletes of random keys. Returns the newest revision. */
  flush(count: number): Promise<number>;
}

async function withTree(
  settings: Partial<TablesTreeSettings>,
  run: (trial: Fixture) => Promise<void>,
  disk = new NodeDisk(),
): Promise<void> {
  const path = mkdtempSync(join(tmpdir(), 'kvorum-reader-'));
  const tree = await TablesTree.open({
    disk,
    path,
    ports: realPorts(),
    settings: { ...SMALL_SETTINGS, ...settings },
  });
  const random = seeded(7);
  let revision = 0;
  const flush = async (count: number): Promise<number> => {
    const memtable = new Memtable({ sizeBytes: 1 << 20 });
    for (let i = 0; i < count; i++) {
      revision++;
      const flags = random() < 0.1 ? 1 : 0;
      const value = Buffer.alloc(flags === 1 ? 0 : Math.floor(random() * 300), revision & 255);
      memtable.put(key(Math.floor(random() * 400)), value, revision, revision, 1, 0, flags, 0n, 0);
    }
    await tree.flush(memtable, { index: revision, term: 1, state: new Uint8Array(0) });
    return revision;
  };
  try {
    await run({ tree, directory: join(path, 'tables'), flush });
  } finally {
    await tree.close();
    rmSync(path, { recursive: true, force: true });
  }
}

function key(i: number): Buffer {
  return Buffer.from(`key ${i * 3}`);
}

function assertSameAsTree(tree: TablesTree, reader: TableReader, newest: number): void {
  for (let i = 0; i < 400; i += 3) {
    for (const wanted of [key(i), Buffer.from(`key ${i * 3 + 1}`)]) {
      for (const revision of [newest, Math.floor(newest / 2), Math.floor(newest / 7)]) {
        const record = reader.get(wanted, revision);
        assert.is.not(record, DEFER_TO_MAIN);
        assert.equal(record, tree.getNow(wanted, revision), `${wanted} at ${revision}`);
      }
    }
  }
}

for (const settings of [
  {},
  { blockCacheBytes: 0 },
  { compression: 'lz4', blockCacheBytes: 0 },
  { minSeparatedBytes: 100 },
  { minSeparatedBytes: 20, mayWriteLongHandles: () => true, growth: 4 },
  { minSeparatedBytes: 1, compression: 'lz4', blockCacheBytes: 0 },
] as const) {
  test(`a reader thread matches the LSM tree across flushes and compactions (${JSON.stringify(settings)})`, () =>
    withTree(settings, async ({ tree, flush }) => {
      const place = tree.forReaders.addReader();
      const reader = new TableReader(place);
      assert.is(reader.get(key(1), 5), undefined, 'nothing is there yet');
      for (let round = 0; round < 12; round++) {
        const newest = await flush(300);
        if (round % 2 === 1) await tree.settled();
        assertSameAsTree(tree, reader, newest);
      }
      assert.ok(reader.blocksRead > 0);
      assert.is(reader.cacheHits > 0, !('blockCacheBytes' in settings));
      assert.is(reader.get(Buffer.alloc(70_000), 5), undefined, 'longer than any key');
      tree.forReaders.removeReader(place);
      tree.forReaders.removeReader(place);
      assert.is(tree.forReaders.addReader().reader, place.reader, 'the place is free again');
    }));
}

test('caches a block soon after a reader thread had to read it from a file', () =>
  withTree({ blockCacheBytes: 4 << 20 }, async ({ tree, flush }) => {
    const newest = await flush(2_000);
    await tree.settled();
    const place = tree.forReaders.addReader();
    const reader = new TableReader(place);
    const readAll = (): number => {
      const before = reader.blocksRead;
      for (let i = 0; i < 400; i++) reader.get(key(i), newest);
      return reader.blocksRead - before;
    };
    assert.ok(readAll() > 50, 'at first they are read by the reader itself');
    const deadline = Date.now() + 20_000;
    while (readAll() > 0) {
      assert.ok(Date.now() < deadline, 'the cache never took them');
      await sleep(5);
    }
    assert.ok(reader.cacheHits > 0);
    tree.forReaders.removeReader(place);
  }));

const LONG_HANDLES = {
  minSeparatedBytes: 1,
  mayWriteLongHandles: () => true,
  tableSizeBytes: 1 << 24,
  levelBaseBytes: 1 << 26,
};

/** Flushes 400 keys with large values into one table. */
async function flushLarge(tree: TablesTree): Promise<void> {
  const memtable = new Memtable({ sizeBytes: 1 << 20 });
  for (let i = 0; i < 400; i++)
    memtable.put(key(i), Buffer.alloc(300, `${i};`), i + 1, i + 1, 1, 0, 0, 0n, 0);
  await tree.flush(memtable, { index: 400, term: 1, state: new Uint8Array(0) });
}

/** Checks the keys of `flushLarge`. Returns how often it has read a file and has found a cached block. */
function costOfReads(reader: TableReader, order = (i: number) => i): { reads: number; hits: number } {
  const { blocksRead, cacheHits } = reader;
  for (let i = 0; i < 400; i++)
    assert.equal((reader.get(key(order(i)), 400) as StoredRecord).value, Buffer.alloc(300, `${order(i)};`));
  return { reads: reader.blocksRead - blocksRead, hits: reader.cacheHits - cacheHits };
}

test('makes hints for the gets of a reader thread', () =>
  withTree(LONG_HANDLES, async ({ tree }) => {
    await flushLarge(tree);
    const reader = new TableReader(tree.forReaders.addReader());
    assert.equal(costOfReads(reader), { reads: 800, hits: 0 });
    const random = seeded(1);
    await until(() => {
      // The ring keeps only the last requests, so each round ends elsewhere.
      const first = Math.floor(random() * 400);
      const { reads, hits } = costOfReads(reader, (i) => (i + first) % 400);
      return reads + hits < 450;
    });
  }));

test('caches the values that a reader thread reads by their hints', () =>
  withTree({ ...LONG_HANDLES, blockCacheBytes: 4 << 20 }, async ({ tree }) => {
    await flushLarge(tree);
    // Gets add no hints while slow reads make the files count as cold.
    await until(async () => {
      const { cacheHits } = tree.cacheStats();
      for (let i = 0; i < 400; i++) await tree.get(key(i), 400);
      return tree.cacheStats().cacheHits === cacheHits;
    });
    const reader = new TableReader(tree.forReaders.addReader());
    assert.equal(costOfReads(reader), { reads: 400, hits: 0 });
    await until(() => costOfReads(reader).reads === 0);
    assert.equal(costOfReads(reader), { reads: 0, hits: 400 });
  }));

test("reads a record alone on a reader thread, and leaves a damaged one to the tree's thread", () =>
  withTree({ ...LONG_HANDLES, blockCacheBytes: 0, blockSizeBytes: 4096 }, async ({ tree, directory }) => {
    await flushLarge(tree);
    const reader = new TableReader(tree.forReaders.addReader());
    for (const name of readdirSync(directory)) {
      const bytes = readFileSync(join(directory, name));
      const at = bytes.indexOf('0;0;0;');
      if (at >= 0) writeFileSync(join(directory, name), bytes.fill(0, at, at + 1));
    }
    assert.is(reader.get(key(0), 400), DEFER_TO_MAIN);
    // It lies in the same block.
    assert.equal((reader.get(key(34), 400) as StoredRecord).value, Buffer.alloc(300, '34;'));
    assert.throws(() => tree.getNow(key(34), 400), /checksum mismatch/);
  }));

test('falls back to the main thread when a reader thread traps on a stale memory size', () =>
  withTree({}, async ({ tree, flush }) => {
    const newest = await flush(300);
    const reader = new TableReader(tree.forReaders.addReader());
    const { lookup } = LookupScratch.prototype;
    LookupScratch.prototype.lookup = function (_version, keyLength, revision) {
      return lookup.call(this, 2 ** 31 - 1024, keyLength, revision);
    };
    try {
      assert.is(reader.get(key(1), newest), DEFER_TO_MAIN);
    } finally {
      LookupScratch.prototype.lookup = lookup;
    }
    assert.equal(reader.get(key(1), newest), await tree.get(key(1), newest));
  }));

test('falls back to the main thread when a reader thread finds oversized, truncated or corrupt data', () =>
  withTree({ blockCacheBytes: 0, levelBaseBytes: 1 << 20 }, async ({ tree, directory, flush }) => {
    const memtable = new Memtable({ sizeBytes: 1 << 20 });
    memtable.put(Buffer.from('large'), new Uint8Array(200_000).fill(3), 1, 1, 1, 0, 0, 0n, 0);
    await tree.flush(memtable, { index: 1, term: 1, state: new Uint8Array(0) });
    const reader = new TableReader(tree.forReaders.addReader());
    assert.is(reader.get(Buffer.from('large'), 1), DEFER_TO_MAIN);
    const newest = await flush(300);
    const present = Array.from({ length: 400 }, (_, i) => key(i)).filter(
      (one) => tree.getNow(one, newest) !== undefined,
    );
    for (const name of readdirSync(directory)) {
      const bytes = readFileSync(join(directory, name));
      writeFileSync(join(directory, name), bytes.fill(0xaa, 0, bytes.length >>> 1));
    }
    const damaged = new TableReader(tree.forReaders.addReader());
    const asked = present.filter((one) => damaged.get(one, newest) === DEFER_TO_MAIN);
    assert.ok(asked.length > present.length / 4 && asked.length < present.length, 'only what was damaged');
    for (const name of readdirSync(directory)) writeFileSync(join(directory, name), '');
    assert.ok(
      present.every((one) => damaged.get(one, newest) === DEFER_TO_MAIN),
      'a file that ends early',
    );
  }));

test('keeps no replaced table open when a reader thread is idle', () =>
  withTree({ blockCacheBytes: 0 }, async ({ tree, directory, flush }) => {
    const reader = new TableReader(tree.forReaders.addReader());
    let newest = 0;
    for (let round = 0; round < 20; round++) {
      newest = await flush(200);
      await tree.settled();
      const isListed = !skipUnlessLinux('/proc');
      const open = (isListed ? readdirSync('/proc/self/fd') : []).flatMap((fd) => {
        try {
          return [readlinkSync(`/proc/self/fd/${fd}`)];
        } catch {
          // The descriptor used for the directory listing is already closed.
          return [];
        }
      });
      const deleted = open.filter((target) => target.startsWith(directory) && target.endsWith('(deleted)'));
      assert.equal(deleted, []);
      assert.ok(!isListed || open.some((target) => target.startsWith(directory)));
      for (let i = 0; i < 400; i++) reader.get(key(i), newest);
    }
  }));

class UnsharedDisk extends NodeDisk {
  override async open(...args: Parameters<NodeDisk['open']>): ReturnType<NodeDisk['open']> {
    return Object.defineProperty(await super.open(...args), 'sharedDescriptor', { value: undefined });
  }
}

for (const [what, disk, defers] of [
  ["reads with the tree's descriptor", new NodeDisk(), false],
  ['falls back to the main thread without a shared descriptor', new UnsharedDisk(), true],
] as const) {
  test(`${what} when a table file is missing`, () =>
    withTree(
      { blockCacheBytes: 0 },
      async ({ tree, directory, flush }) => {
        const newest = await flush(300);
        await tree.settled();
        const reader = new TableReader(tree.forReaders.addReader());
        assertSameAsTree(tree, reader, newest);
        for (const name of readdirSync(directory))
          renameSync(join(directory, name), join(directory, `${name}.gone`));
        for (let i = 0; i < 400; i++) {
          const record = tree.getNow(key(i), newest);
          if (record !== undefined) assert.equal(reader.get(key(i), newest), defers ? DEFER_TO_MAIN : record);
        }
      },
      disk,
    ));
}

test('discards a read when its descriptor was recalled meanwhile', () => {
  const words = new Int32Array(new SharedArrayBuffer(128));
  lendDescriptor(words, 0, 7);
  assert.is(withDescriptor(words, 0, String), '7');
  const overtaken = (): string => {
    recallDescriptor(words, 0);
    return 'bytes of another file';
  };
  assert.is(withDescriptor(words, 0, overtaken), undefined);
  withDescriptor(words, 0, () => assert.unreachable());
});

test.run();
