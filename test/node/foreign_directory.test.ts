/** Tests which directories a new store refuses, on real files. */

import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../src/embedded/open.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { text } from '../support/bytes.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const root = temporaryDirectory();

const BOLT = `${'\0'.repeat(16)}\xed\xda\x0c\xed`;
const ETCD = ['member/snap/db', 'member/wal/0000000000000000-0000000000000000.wal'];
const ARCHIVE = ['generations/00000001-28474ce5c2057101/log/x', 'leases/0000000000000001.json'];
const STORE = ['node.json', 'log/x', 'tree/tables/', 'snapshots/'];

/** The name in the message, the files as `PATH` or `PATH=CONTENT`, and the folder that is opened. */
const FOREIGN: readonly (readonly [string, readonly string[], string?])[] = [
  ['etcd', ETCD],
  ['etcd', ETCD, 'member'],
  ['etcd', ETCD, 'member/snap'],
  ['etcd', ETCD, 'member/wal'],
  ['etcd', ETCD.map((file) => `default/${file}`)],
  ['LevelDB', ['CURRENT', 'MANIFEST-000002', 'LOCK', '000003.log']],
  ['LMDB', ['data.mdb', 'lock.mdb']],
  ['LMDB', [`cache=${'\0'.repeat(16)}\xde\xc0\xef\xbe`]],
  ['Redis', ['dump.rdb']],
  ['Redis', ['other.rdb=REDIS0011']],
  ['Valkey', ['appendonlydir/appendonly.aof.manifest']],
  ['PostgreSQL', ['PG_VERSION', 'base/1/112']],
  ['PostgreSQL', ['PG_VERSION', 'base/1/112'], 'base'],
  ['MySQL', ['ibdata1', 'mysql/']],
  ['MongoDB', ['WiredTiger', 'journal/']],
  ['MongoDB', ['WiredTiger', 'journal/'], 'journal'],
  ['Badger', ['MANIFEST', 'KEYREGISTRY', '000001.vlog']],
  ['bbolt', [`my.db=${BOLT}`]],
  ['Consul', ['raft/raft.db', 'serf/local.snapshot']],
  ['ZooKeeper', ['myid', 'version-2/log.100000001']],
  ['ZooKeeper', ['version-2/snapshot.0'], 'version-2'],
  ['backup archive', ARCHIVE],
  ['backup archive', ARCHIVE, 'generations'],
  ['Kvorum data directory', STORE.map((file) => `node-1/${file}`)],
  ['Kvorum data directory', STORE, 'log'],
  ['Kvorum data directory', STORE, 'snapshots'],
  ['Kvorum data directory', STORE, 'tree/tables'],
  ['part of a Kvorum', ['0000000000000001-5c557ec3.log']],
];

function withFiles(path: string, files: readonly string[]): string {
  for (const file of files) {
    const [name = '', content = ''] = file.split('=');
    mkdirSync(dirname(join(path, `${name}x`)), { recursive: true });
    if (!name.endsWith('/')) writeFileSync(join(path, name), content, 'latin1');
  }
  return path;
}

const newFolder = (): string => mkdtempSync(join(root, 'case-'));

test('refuses a directory that holds another database, names it and writes nothing', async () => {
  for (const [what, files, folder = ''] of FOREIGN) {
    const path = withFiles(newFolder(), files);
    const before = readdirSync(path, { recursive: true });
    const { message } = await rejects(open({ path: join(path, folder) }), 'INVALID_ARGUMENT');
    assert.match(message, what);
    assert.equal(readdirSync(path, { recursive: true }), before, message);
  }
});

test('creates a store next to harmless files, or in a new subdirectory of any directory', async () => {
  const harmless = ['lost+found/', '.DS_Store', 'notes.db=text', 'member/list.csv', 'CURRENT', 'raft/'];
  const path = withFiles(newFolder(), [...harmless, 'app.db=SQLite format 3\0', 'pgdata/PG_VERSION']);
  if (process.platform !== 'win32') execFileSync('mkfifo', [join(path, 'pipe')]);
  for (const place of [path, join(withFiles(newFolder(), ETCD), 'kvorum'), join(path, 'inner')]) {
    const store = await open({ path: place, logger: silentLogger });
    assert.is(await store.count(), 0);
    await store.close();
  }
});

test('opens an existing store when another database shares its directory', async () => {
  const path = newFolder();
  const first = await open({ path });
  await first.put('key', 'value');
  await first.close();
  const again = await open({ path: withFiles(path, [...ETCD, 'app.db=SQLite format 3\0']) });
  assert.is(text(await again.get('key')), 'value');
  await again.close();
});

test.run();
