/**
 * Compares the reader of RocksDB's files with the binding, damages its input, and tests a conversion between
 * runs that have the package.
 */
// needs: level-rocksdb
import { spawnSync } from 'node:child_process';
import { cpSync, readdirSync, statSync, truncateSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../../src/foundation/observability/logger.ts';
import type { StoredRecord } from '../../../src/foundation/record.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { open } from '../../../src/index.ts';
import { singleNodeIdentity } from '../../../src/node/directory/bootstrap.ts';
import { readIdentity } from '../../../src/node/directory/identity.ts';
import { settleTree } from '../../../src/node/directory/rocksdb_conversion.ts';
import type { Disk } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { type LevelOpen, levelOpen } from '../../../src/storage/rocksdb/level_binding.ts';
import { readDatabase } from '../../../src/storage/rocksdb/reader/database_files.ts';
import { Fields, maskedCrc, uncompress } from '../../../src/storage/rocksdb/reader/encoding.ts';
import { readLiveFiles } from '../../../src/storage/rocksdb/reader/manifest_file.ts';
import { probeRocksDb, requireBinding } from '../../../src/storage/rocksdb/rocksdb_probe.ts';
import { RocksDbTree } from '../../../src/storage/rocksdb/rocksdb_tree.ts';
import { TablesTree } from '../../../src/storage/tables/tables_tree.ts';
import type { Tree } from '../../../src/storage/tree.ts';
import { extractFiles, filesOf, readFixture } from '../../releases/kept_files.ts';
import { FIXTURES_DIR } from '../../releases/kept_program.ts';
import { extractToDisk, STORES } from '../../releases/kinds.ts';
import { bytes } from '../../support/bytes.ts';
import { codeOfSync, failureIfAny, rejects, thrownBy } from '../../support/outcomes.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { formatRecords, plainRecord, runOf, tombstone } from '../record_model.ts';
import { disk, loadOrSkip, ports } from './rocksdb_lab.ts';

const config = parseConfig({});
const WHOLE_LOG = { firstIndex: () => 1, lastIndex: () => Number.MAX_SAFE_INTEGER };
const IDENTITY = singleNodeIdentity(ports.random, { peerAddress: 'a:1', clientAddress: 'a:2' }, 'rocksdb');
const appliedAt = (index: number) => ({ index, term: 1, state: bytes(`state ${index}`) });

/** Flushes and compacts with a small write buffer until there are two levels, then dies inside a flush. */
async function writeUntilKilled(path: string): Promise<never> {
  const factory = requireBinding(await probeRocksDb(ports)) as (...args: unknown[]) => void;
  const binding = levelOpen((directory: string, options: object, done: unknown) =>
    factory(directory, { ...options, writeBufferSize: 256 * 1024 }, done),
  );
  const tree = await RocksDbTree.open({ disk, path, ports, binding });
  await tree.install(appliedAt(1), (async function* () {})());
  const random = seeded(7);
  let revision = 0;
  const draw = (): StoredRecord => {
    const key = bytes(`key\0${Math.floor(random() * 2000)}`);
    if (++revision % 7 === 0) return tombstone(key, revision);
    const length = revision % 997 === 0 ? 70_000 : Math.floor(random() * 100);
    const value = Uint8Array.from({ length }, (_, i) => (revision % 2 === 0 ? i % 5 : random() * 256));
    return {
      ...plainRecord(key, revision, value),
      lease: BigInt((revision % 3) - 1),
      expiresAtMs: revision % 2,
    };
  };
  for (let index = 2; ; index++) {
    const records = Array.from({ length: 500 }, draw);
    await tree.flush(runOf(records), appliedAt(index));
    tree.compact(revision - 1000);
    await tree.settled();
    const levels = (await readLiveFiles(disk, `${path}/rocksdb-2`)).tables.map(({ level }) => level);
    if (!levels.includes(1) || levels.filter((level) => level === 0).length !== 1) continue;
    await tree.flush(runOf([{ ...records[0]!, subRevision: 9 }]), appliedAt(index + 1));
    function* dying(): Generator<StoredRecord> {
      for (let i = 0; i < 2100; i++) yield plainRecord(`unfinished ${i}`, ++revision, bytes(''));
      process.kill(process.pid, 'SIGKILL');
    }
    await tree.flush({ recordCount: 0, dataBytes: 0, records: dying }, appliedAt(index + 2));
  }
}

if (process.argv[2] === '--write') await writeUntilKilled(process.argv[3]!);

async function readAndClose(tree: Tree): Promise<string[]> {
  const snapshot = await tree.snapshot();
  const lines = [`${snapshot.applied.index} ${Buffer.from(snapshot.applied.state)}`];
  for (let page = await snapshot.next(65_536); page.length > 0; page = await snapshot.next(65_536))
    lines.push(...formatRecords(page));
  await tree.close();
  return lines;
}

async function rowsIn(from: Disk, directory: string): Promise<string> {
  const rows: string[] = [];
  for await (const page of (await readDatabase(from, directory)).rows()) rows.push(...page.map(String));
  return rows.join();
}

/** Writes two tables and a log of three batches. Returns the rows after each prefix of the batches. */
async function smallDatabase(binding: LevelOpen): Promise<{ start: MemoryDisk; states: string[] }> {
  const path = temporaryDirectory();
  const model = new Map<string, string>();
  const states = [''];
  for (const batches of [1, 1, 3]) {
    const database = await binding(`${path}/db`, true);
    for (let n = 0; n < batches; n++) {
      const batch = database.batch();
      for (let i = 10; i < 40; i += states.length) {
        model.set(`k${i}`, `value ${states.length}`.repeat(3));
        batch.put(Buffer.from(`k${i}`), Buffer.from(model.get(`k${i}`)!));
      }
      model.delete(`k2${states.length}`);
      batch.del(Buffer.from(`k2${states.length}`));
      await batch.write({ sync: false });
      states.push([...model].sort().join());
    }
    await database.close();
  }
  const start = new MemoryDisk();
  await extractToDisk(filesOf(path), start);
  assert.is(await rowsIn(start, 'db'), states.at(-1));
  return { start, states };
}

/** Finds the checksummed ranges of a small file by trial, as [start, end, position of the checksum]. */
function checksummedRanges(data: Buffer, isTable: boolean): [number, number, number][] {
  const ranges: [number, number, number][] = [];
  for (let start = 0, end = 1; end <= data.length - (isTable ? 4 : 0); end++) {
    const [from, crcAt] = isTable ? [start, end] : [start + 6, start];
    if (end <= from || maskedCrc(data.subarray(from, end)) !== data.readUInt32LE(crcAt)) continue;
    ranges.push([from, end, crcAt]);
    start = isTable ? end + 4 : end;
  }
  return ranges;
}

test('decompresses every kind of Snappy element, and rejects wrong lengths and offsets', () => {
  const of = (hex: string) =>
    String(uncompress(new Fields(Buffer.from(hex.replaceAll(' ', ''), 'hex'), 'f', 0)));
  assert.is(of('0b 046162 0102 f00063 060200 0709000000'), 'abababcbcab');
  for (const hex of ['03 046162', '01 046162', '06 046162 0103', '06 046162 0100', 'ffffffff7f', '02 0461'])
    assert.is(
      codeOfSync(() => of(hex)),
      'CORRUPT',
      hex,
    );
});

const binding = await loadOrSkip();
if (binding !== undefined) {
  test('converts a killed store of several levels to what the binding reads, also with a torn log', async () => {
    const killed = temporaryDirectory();
    const child = spawnSync(process.execPath, [fileURLToPath(import.meta.url), '--write', `${killed}/tree`]);
    assert.is(child.signal, 'SIGKILL', String(child.stderr));
    const database = `${killed}/tree/rocksdb-2`;
    assert.is(new Set((await readLiveFiles(disk, database)).tables.map(({ level }) => level)).size, 2);
    assert.ok((await rowsIn(disk, database)).includes('unfinished'));
    const log = `${database}/${readdirSync(database).findLast((name) => name.endsWith('.log'))}`;
    for (const share of [1, 0.7, 0.1]) {
      truncateSync(log, Math.floor(statSync(log).size * share));
      const [path, reference] = [temporaryDirectory(), temporaryDirectory()];
      for (const copy of [path, reference]) cpSync(killed, copy, { recursive: true });
      await settleTree({ disk, path, config, ports }, IDENTITY, 'tables', WHOLE_LOG);
      const found = await readAndClose(await TablesTree.open({ disk, path: `${path}/tree`, ports }));
      const expected = await readAndClose(await RocksDbTree.open({ disk, path: `${reference}/tree`, ports }));
      assert.ok(expected.length > 1000);
      assert.is(found.length, expected.length);
      for (const [i, line] of expected.entries()) assert.is(found[i], line);
    }
  });

  test('drops the flushes after a hole in the write-ahead log only if the Raft log has them', async () => {
    const path = temporaryDirectory();
    const tree = await RocksDbTree.open({ disk, path: `${path}/node/tree`, ports });
    for (const index of [1, 2, 3])
      await tree.flush(runOf([plainRecord('k', index, new Uint8Array(70_000))]), appliedAt(index));
    await tree.close();
    const memory = new MemoryDisk();
    await extractToDisk(filesOf(path), memory);
    memory.damage('node/tree/rocksdb-1/000004.log', 100_000, 1);
    const options = { disk: memory, path: 'node', config, ports };
    await rejects(settleTree(options, IDENTITY, 'tables', { ...WHOLE_LOG, lastIndex: () => 2 }), 'CORRUPT');
    await settleTree(options, IDENTITY, 'tables', { firstIndex: () => 2, lastIndex: () => 3 });
    const lines = await readAndClose(await TablesTree.open({ disk: memory, path: 'node/tree', ports }));
    assert.equal([lines[0], lines.length], ['1 state 1', 2]);
  });

  test('reports damaged files as corrupt, or reads the result of a prefix of the batches', async () => {
    const { start, states } = await smallDatabase(binding);
    const random = seeded(2);
    for (const name of await start.list('db')) {
      const path = `db/${name}`;
      const size = (await start.readFile(path)).length;
      const allowed = /MANIFEST|\.log/.test(name) ? states : states.slice(-1);
      for (let round = 0; round < Math.min(size, 200); round++) {
        const damaged = start.fork();
        const at = Math.floor(random() * size);
        if (round === 0) await damaged.remove(path);
        else if (round % 4 === 0) damaged.cutShort(path, at);
        else damaged.damage(path, at, 1 << Math.floor(random() * 8));
        const error = await failureIfAny(async () =>
          assert.ok(allowed.includes(await rowsIn(damaged, 'db')), `${name}, round ${round}`),
        );
        if (error !== undefined) assert.is(error.code, 'CORRUPT');
      }
    }
  });

  test('rejects invalid and unknown fields despite a valid checksum', async () => {
    const { start } = await smallDatabase(binding);
    const random = seeded(3);
    const problems = new Set<unknown>();
    for (const name of (await start.list('db')).filter((name) => /MANIFEST|\.log|\.sst/.test(name))) {
      const original = Buffer.from(await start.readFile(`db/${name}`));
      for (const [from, end, crcAt] of checksummedRanges(original, name.endsWith('.sst')))
        for (let round = 0; round < 80; round++) {
          const data = Buffer.from(original);
          const at = [from, from + 1, end - 1][round] ?? from + Math.floor(random() * (end - from));
          data[at] = Math.floor(random() * 256);
          data.writeUInt32LE(maskedCrc(data.subarray(from, end)), crcAt);
          const damaged = start.fork();
          await (await damaged.open(`db/${name}`, 'open')).write([data], 0);
          const error = await failureIfAny(rowsIn(damaged, 'db'));
          if (error !== undefined) assert.is(error.code, 'CORRUPT');
          problems.add(error?.details['problem']);
        }
    }
    for (const what of ['record type', 'manifest tag', 'comparator', 'compression', 'block', 'write type'])
      assert.match([...problems].join(), `unsupported ${what}`);
  });

  test('stays with RocksDB when the package returns half-way, and with the tables when it returns later', async () => {
    const path = temporaryDirectory();
    extractFiles(readFixture(`${FIXTURES_DIR}/0.3.0/rocksdb.json.gz`).files, path);
    const identity = (await readIdentity(disk, path))!;
    class DiskWithoutCommit extends NodeDisk {
      override rename(from: string, to: string): Promise<void> {
        return to.endsWith('node.json') ? Promise.reject(new Error('killed')) : super.rename(from, to);
      }
    }
    const convert = (disk: Disk) => settleTree({ disk, path, config, ports }, identity, 'tables', WHOLE_LOG);
    assert.match(String(await thrownBy(convert(new DiskWithoutCommit()))), 'killed');
    const halfWay = filesOf(`${path}/tree`);
    assert.ok('MANIFEST' in halfWay);

    const options = { path, config: { storage: STORES.rocksdb }, logger: silentLogger };
    const before = await open(options);
    for (let i = 0; i < 30; i++) await before.put(`more ${i}`, new Uint8Array(100_000));
    await before.close();
    assert.equal(readdirSync(`${path}/tree`), ['CURRENT', 'rocksdb-1']);

    // An earlier release would have left the outdated tables in place.
    const outdated = Object.entries(halfWay).filter(([name]) => !name.startsWith('rocksdb-'));
    extractFiles(Object.fromEntries(outdated), `${path}/tree`);
    await convert(disk);
    await using after = await open(options);
    for (let i = 0; i < 30; i++) assert.ok(await after.get(`more ${i}`));
    assert.equal(readdirSync(`${path}/tree`), ['MANIFEST', 'tables']);
  });
}

test.run();
