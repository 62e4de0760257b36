/**
 * Tests `storage.tree: rocksdb` without the package level-rocksdb: new directories, the conversion of those
 * that earlier releases wrote, and faults at each of its steps.
 */
import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { routeToDirectory } from '../../../src/cli/data_directory.ts';
import { openReplicaDirectory } from '../../../src/embedded/replica/replica_directory.ts';
import { silentLogger } from '../../../src/foundation/observability/logger.ts';
import type { StoredRecord } from '../../../src/foundation/record.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { open } from '../../../src/index.ts';
import { writeChecksummedJson } from '../../../src/node/directory/checksummed_json.ts';
import { readIdentity, replaceIdentity } from '../../../src/node/directory/identity.ts';
import { openStorage } from '../../../src/node/directory/node_storage.ts';
import { compareTrees } from '../../../src/node/directory/rocksdb_conversion.ts';
import { checkDirectory } from '../../../src/node/offline/check_directory.ts';
import { restoreImported } from '../../../src/node/offline/restore.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { readTreeFiles } from '../../../src/storage/rocksdb/reader/tree_files.ts';
import { TablesTree } from '../../../src/storage/tables/tables_tree.ts';
import { contentOf } from '../../releases/content.ts';
import { extractFiles, filesOf, readFixture } from '../../releases/kept_files.ts';
import { FIXTURES_DIR, KEPT_RELEASES } from '../../releases/kept_program.ts';
import { extractToDisk, filesOfDisk, STORES } from '../../releases/kinds.ts';
import { bytes } from '../../support/bytes.ts';
import { codeOf, rejects } from '../../support/outcomes.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { plainRecord, runOf } from '../record_model.ts';
import { ports, disk as realDisk } from './rocksdb_lab.ts';

const settings = { storage: STORES.rocksdb };
const config = parseConfig(settings);
const ONLY_TABLES = ['MANIFEST', 'tables'];
const WAL = 'node/tree/rocksdb-1/000004.log';
const keptBy = (release: string) => readFixture(join(FIXTURES_DIR, release, 'rocksdb.json.gz'));

function extracted(release = '0.3.0'): string {
  const path = temporaryDirectory();
  extractFiles(keptBy(release).files, path);
  return path;
}

async function inMemory(release = '0.3.0'): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  const files = Object.entries(keptBy(release).files).map(([name, data]) => [`node/${name}`, data]);
  await extractToDisk(Object.fromEntries(files), disk);
  return disk;
}

async function openAndClose(disk: MemoryDisk): Promise<void> {
  const create = () => Promise.reject(new Error('the identity is lost'));
  await (await openStorage({ disk, path: 'node', config, ports, create, logger: silentLogger })).close();
}

async function assertRefused(
  disk: MemoryDisk,
  code: 'CORRUPT' | 'NO_SPACE' | 'STORAGE_FAILED',
  text: RegExp,
) {
  const stateOf = async () => [await filesOfDisk(disk, 'node/tree'), await readIdentity(disk, 'node')];
  const before = JSON.stringify(await stateOf());
  assert.match((await rejects(openAndClose(disk), code)).message, text);
  assert.ok(JSON.stringify(await stateOf()) === before, 'the directory has changed');
}

for (const release of KEPT_RELEASES)
  test(`converts the RocksDB directory of release ${release} once, and opens it with either setting`, async () => {
    const path = extracted(release);
    const warnings: string[] = [];
    const logger = { ...silentLogger, warn: (message: string) => void warnings.push(message) };
    const converted = await open({ path, config: settings, logger, readers: 1 });
    assert.equal(await contentOf(converted), keptBy(release).content);
    await converted.put('later', 'x');
    await converted.close();
    assert.equal(readdirSync(`${path}/tree`), ONLY_TABLES);
    for (const options of [{ config: settings, shared: true }, {}]) {
      await using store = await open({ path, logger, ...options });
      assert.ok(await store.get('later'));
    }
    const about = warnings.filter((message) => message.includes('rocksdb')).join('\n');
    assert.match(about, /^.*not installed: converting .*\n.*remove the setting$/);
    assert.equal((await checkDirectory(realDisk, path, () => undefined)).damages, []);
  });

test('gives a new or restored directory the tables, and warns a program that has no logger', async () => {
  const warnings: Error[] = [];
  const listener = (warning: Error) => void warnings.push(warning);
  process.on('warning', listener);
  const [created, restored] = [temporaryDirectory(), temporaryDirectory()];
  await (await open({ path: created, config: settings })).close();
  const members = (await readIdentity(realDisk, created))!.configuration.members;
  const options = { disk: realDisk, ports, config, path: restored, nodeId: 1, members, bumpRevision: 0 };
  await restoreImported(options, bytes('digest'), (async function* () {})());
  process.off('warning', listener);
  for (const path of [created, restored]) {
    assert.is((await readIdentity(realDisk, path))?.tree, 'tables');
    assert.is(warnings.filter(({ message }) => message.includes(`creating ${path} with`)).length, 1);
  }
});

test('converts for a command with --data, which worked with the package', async () => {
  const path = extracted();
  await (await routeToDirectory(path, {})).close();
  assert.is((await readIdentity(realDisk, path))?.tree, 'tables');
});

test('check finds a RocksDB directory sound, and damaged when it has lost its data', async () => {
  for (const lost of [undefined, /\.(sst|log)$/, /^MANIFEST/]) {
    const path = extracted();
    const folder = join(path, 'tree', 'rocksdb-1');
    for (const name of readdirSync(folder)) if (lost?.test(name)) rmSync(join(folder, name));
    const { damages } = await checkDirectory(realDisk, path, () => undefined);
    assert.is(damages.length, lost === undefined ? 0 : 1, String(lost));
  }
});

test('does not convert for check, or when the setting is "tables"', async () => {
  const path = extracted();
  const before = filesOf(path);
  assert.is((await checkDirectory(realDisk, path, () => undefined)).node.tree, 'rocksdb');
  await rejects(open({ path }), 'CONFIG_INVALID');
  await rejects(open({ path, shared: true }), 'CONFIG_INVALID');
  assert.equal(filesOf(path), before);
});

test('converts when the package beside the main script crashes, but not when its test is inconclusive', async () => {
  const project = temporaryDirectory();
  const folder = join(project, 'node_modules', 'level-rocksdb');
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'package.json'), '{}');
  const disk = await inMemory();
  const { argv } = process;
  process.argv = [process.execPath, join(project, 'main.js')];
  try {
    await rejects(openAndClose(disk), 'TREE_UNAVAILABLE');
    for (const source of ["process.kill(process.pid, 'SIGKILL')", "throw new Error('EMFILE')"]) {
      writeFileSync(join(folder, 'index.js'), source);
      assert.match((await rejects(openAndClose(disk), 'TREE_UNAVAILABLE')).message, 'try again');
    }
    assert.is((await readIdentity(disk, 'node'))?.tree, 'rocksdb');
    writeFileSync(join(folder, 'index.js'), 'process.abort()');
    await openAndClose(disk);
    assert.equal(await disk.list('node/tree'), ONLY_TABLES);
  } finally {
    process.argv = argv;
  }
});

test("keeps a member's record of epochs when it converts", async () => {
  const disk = await inMemory();
  const identity = (await readIdentity(disk, 'node'))!;
  await replaceIdentity(disk, 'node', { ...identity, nodeId: 2 });
  await writeChecksummedJson(disk, 'node', 'epochs.json', { own: 'unchanged' });
  await openAndClose(disk);
  assert.match(Buffer.from(await disk.readFile('node/epochs.json')).toString(), 'unchanged');
  assert.equal(await readIdentity(disk, 'node'), { ...identity, nodeId: 2, tree: 'tables' });
});

test("discards a replica's RocksDB copy, and keeps the tables that replace it", async () => {
  const disk = new MemoryDisk();
  const terms = [{ term: 1, mark: '0123456789abcdef', first: 1, last: 9 }];
  await disk.makeDirectory('r/copy/rocksdb-1');
  await writeChecksummedJson(disk, 'r', 'replica.json', {
    formatVersion: 1,
    clusterId: '1',
    tree: 'rocksdb',
    terms,
  });
  for (const index of [undefined, 5]) {
    const options = { disk, path: 'r', config, ports, logger: silentLogger };
    const { tree, release } = await openReplicaDirectory(options, { clusterId: '1', lineage: { terms } });
    assert.is(tree.durable?.index, index);
    await tree.flush(runOf([]), { index: 5, term: 1, state: bytes('s') });
    await tree.close();
    await release();
    assert.equal(await disk.list('r/copy'), ONLY_TABLES);
  }
});

test('loses nothing when the power fails, the process is killed or the disk fails at any step', async () => {
  const start = await inMemory();
  const whole = start.fork();
  const random = seeded(1);
  const stopped: MemoryDisk[] = [];
  whole.observer = { operation: () => void stopped.push(whole.fork()) };
  await openAndClose(whole);
  const original = JSON.stringify(await filesOfDisk(start, 'node/tree/rocksdb-1'));
  const expected = JSON.stringify(await filesOfDisk(whole, 'node/tree'));
  const seen = new Set<string | undefined>();
  const assertRecovers = async (disk: MemoryDisk, what: string): Promise<void> => {
    const tree = (await readIdentity(disk, 'node'))?.tree;
    seen.add(tree);
    if (tree === 'rocksdb')
      assert.ok(JSON.stringify(await filesOfDisk(disk, 'node/tree/rocksdb-1')) === original, what);
    await openAndClose(disk);
    assert.ok(JSON.stringify(await filesOfDisk(disk, 'node/tree')) === expected, what);
  };
  for (const [step, killed] of stopped.entries()) {
    for (const rule of ['all', 'random'] as const) {
      const disk = killed.fork();
      disk.crash(rule, random);
      await assertRecovers(disk, `power loss (${rule}) at ${step}`);
    }
    // After the kill, the power fails as soon as the next start has removed RocksDB.
    const later: MemoryDisk[] = [];
    let isRemoving = false;
    killed.observer = {
      operation(_, path) {
        if (path.includes('rocksdb-1')) isRemoving = true;
        else if (isRemoving && path !== 'node/tree' && later.length === 0) later.push(killed.fork());
      },
    };
    await assertRecovers(killed, `kill at ${step}`);
    const cut = later[0] ?? killed.fork();
    cut.crash('all', random);
    await assertRecovers(cut, `kill at ${step}, then power loss`);
    for (const fault of ['fillAt', 'failAt'] as const) {
      const disk = start.fork();
      disk[fault](step + 1);
      await openAndClose(disk).catch((error: unknown) => assert.match(String(error), /injected|space/));
      disk.makeSpace();
      disk.disarm();
      await assertRecovers(disk, `${fault} ${step}`);
    }
  }
  assert.equal([...seen], ['rocksdb', 'tables']);
});

test('changes nothing when the disk has no space for the tables, or corrupts them', async () => {
  const full = await inMemory();
  const faulty = full.fork();
  full.observer = { operation: (_, path) => void (path.endsWith('/tables') && full.takeSpace(20_000)) };
  await assertRefused(full, 'NO_SPACE', /second copy/);
  faulty.observer = {
    operation: (kind, path) => void (kind === 'sync' && path.includes('/t-') && faulty.damage(path, 100, 1)),
  };
  await assertRefused(faulty, 'STORAGE_FAILED', /failed verification/);
});

test('refuses a damaged or missing write-ahead log unless the Raft log has its entries', async () => {
  const disk = await inMemory();
  disk.damage(WAL, 100, 1);
  await assertRefused(disk, 'CORRUPT', /Raft log lacks/);
  await disk.remove(WAL);
  await assertRefused(disk, 'CORRUPT', /Raft log lacks/);

  // This directory has its whole Raft log.
  const path = extracted('0.1.0');
  writeFileSync(`${path}/tree/rocksdb-1/000004.log`, 'torn');
  await using store = await open({ path, config: settings, logger: silentLogger });
  assert.equal(await contentOf(store), keptBy('0.1.0').content);
});

test('deletes no tree when node.json names the other one, or CURRENT is missing', async () => {
  const disk = await inMemory();
  const identity = (await readIdentity(disk, 'node'))!;
  const [misnamed, headless] = [disk.fork(), disk.fork()];
  await replaceIdentity(misnamed, 'node', { ...identity, tree: 'tables' });
  await assertRefused(misnamed, 'CORRUPT', /it holds RocksDB/);
  await headless.remove('node/tree/CURRENT');
  await assertRefused(headless, 'CORRUPT', /CURRENT file is missing/);
  await openAndClose(disk);
  await replaceIdentity(disk, 'node', identity);
  await assertRefused(disk, 'CORRUPT', /it holds the built-in tables/);
});

test('converts a directory in which an earlier release failed to load RocksDB', async () => {
  const disk = await inMemory();
  for (const name of await disk.list('node')) if (name !== 'node.json') await disk.removeTree(`node/${name}`);
  await openAndClose(disk);
  assert.equal(await disk.list('node/tree'), ONLY_TABLES);
});

test('fails verification when any field or the number of records differs', async () => {
  const source = await readTreeFiles(await inMemory(), 'node/tree');
  const record = plainRecord('a', 5, bytes('x'));
  const tree = await TablesTree.open({ disk: new MemoryDisk(), path: 'tree', ports });
  await tree.flush(runOf([record]), source.applied!);
  const compare = (page: StoredRecord[], applied = source.applied) => {
    async function* records() {
      yield page;
    }
    return codeOf(compareTrees({ ...source, applied, records }, tree));
  };
  assert.is(await compare([record]), 'fine');
  const changed = Object.entries(record).map(([name, value]) => [
    { ...record, [name]: value instanceof Uint8Array ? bytes('z') : 9 },
  ]);
  for (const page of [[], [record, record], ...changed]) assert.is(await compare(page), 'STORAGE_FAILED');
  assert.is(await compare([record], { ...source.applied!, term: 99 }), 'STORAGE_FAILED');
  await tree.close();
});

test.run();
