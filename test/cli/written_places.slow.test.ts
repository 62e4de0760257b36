/** Tests that commands write into the places that they are given: links, modes and owners stay. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { newDraftOf } from '../../src/cli/terminal/replaced_file.ts';
import { open } from '../../src/embedded/open.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { startServer } from '../../src/server/start_server.ts';
import { text } from '../support/bytes.ts';
import { freePorts } from '../support/free_ports.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

const root = temporaryDirectory();
const at = (name: string): string => join(root, name);
/** Only root can give files away. */
const OWNER = process.getuid?.() === 0 ? 1234 : fs.statSync(root).uid;

function accessOf(path: string): readonly [number, number] {
  const { mode, uid } = fs.statSync(path);
  return [mode & 0o777, uid];
}

function setAccess(path: string, mode: number): void {
  fs.chmodSync(path, mode);
  fs.chownSync(path, OWNER, -1);
}

test("snapshot save follows a symlink, keeps the file's permissions, and rejects a pipe", async () => {
  const server = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' };
  await using node = await startServer({ path: at('node'), logger: silentLogger, config: { server } });
  const run = (...args: string[]) => kvorum([...args, '--endpoints', node.clientAddress]);
  await run('put', 'key', 'value');
  fs.writeFileSync(at('backup'), 'old');
  setAccess(at('backup'), 0o640);
  fs.symlinkSync('backup', at('latest'));
  assert.is((await run('snapshot', 'save', at('latest'))).status, 0);
  assert.ok(fs.lstatSync(at('latest')).isSymbolicLink());
  assert.ok(fs.statSync(at('backup')).size > 100);
  assert.equal(accessOf(at('backup')), [0o640, OWNER]);
  execFileSync('mkfifo', [at('pipe')]);
  assert.match((await run('snapshot', 'save', at('pipe'))).stderr, 'not a regular file');
  assert.ok(fs.statSync(at('pipe')).isFIFO());
});

test('snapshot save keeps the temporary file of another run unless it was abandoned', async () => {
  const server = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' };
  await using node = await startServer({ path: at('node'), logger: silentLogger, config: { server } });
  fs.mkdirSync(at('saved'));
  const kept = ['daily.0123456789ab.part', 'daily.part', 'daily.x.part', 'other.0123456789ab.part'];
  for (const name of [...kept, 'daily.ba9876543210.part']) fs.writeFileSync(at(`saved/${name}`), name);
  for (const name of [...kept.slice(2), 'daily.ba9876543210.part']) fs.utimesSync(at(`saved/${name}`), 1, 1);
  const save = () => kvorum(['snapshot', 'save', at('saved/daily'), '--endpoints', node.clientAddress]);
  for (const { status, stderr } of await Promise.all([save(), save()])) assert.is(status, 0, stderr);
  assert.equal(fs.readdirSync(at('saved')).sort(), ['daily', ...kept]);
  for (const name of kept) assert.is(fs.readFileSync(at(`saved/${name}`), 'utf8'), name);
});

test('picks a temporary file name in a directory that is writable but not listable', () => {
  fs.mkdirSync(at('drop'), 0o300);
  fs.chownSync(at('drop'), OWNER, -1);
  fs.chmodSync(root, 0o711);
  const user = process.geteuid!();
  process.seteuid!(OWNER);
  try {
    assert.match(newDraftOf(at('drop/daily'), realPorts()), /\/daily\.[0-9a-f]{12}\.part$/);
  } finally {
    process.seteuid!(user);
    fs.chmodSync(at('drop'), 0o700);
  }
});

test('rejects an empty path, a backup into a data directory, and a path of the wrong kind', async () => {
  for (const start of [open, startServer])
    await start({ path: '' }).then(
      () => assert.unreachable('it opened'),
      (error) => assert.match(error.message, /the path is empty/),
    );
  for (const [args, message] of [
    [['serve', '--data', ''], /the path is empty/],
    [['local', '--data', ''], /the path is empty/],
    [['backup', 'start', '--to', at('node')], /is a node's data directory/],
    [['restore', at('saved'), '--data', at('new')], /is a directory.*--from/],
    [['restore', '--from', process.execPath, '--data', at('new')], /is a file.*without --from/],
    [['--data', at('node'), 'snapshot', 'save', at('missing/saved')], /its folder does not exist/],
  ] as const) {
    const { status, stderr } = await kvorum([...args]);
    assert.is(status, 1, args.join(' '));
    assert.match(stderr, message);
  }
  assert.not.ok(fs.existsSync(at('node/unfinished')));
});

test("restore follows a symlink to a directory, and gives the files that directory's owner", async () => {
  fs.mkdirSync(at('volume/lost+found'), { recursive: true });
  setAccess(at('volume'), 0o750);
  fs.symlinkSync(at('volume'), at('link'));
  const { status, stderr } = await kvorum(['restore', at('backup'), '--data', at('link')]);
  assert.is(status, 0, stderr);
  assert.equal(accessOf(at('volume')), [0o750, OWNER]);
  for (const name of fs.readdirSync(at('volume'), { recursive: true, encoding: 'utf8' }))
    if (name !== 'lost+found') assert.is(accessOf(at(`volume/${name}`))[1], OWNER, name);
  await using store = await open({ path: at('volume'), logger: silentLogger });
  assert.is(text(await store.get('key')), 'value');
});

test('restore leaves a dangling symlink untouched', async () => {
  fs.symlinkSync(at('unmounted/data'), at('dangling'));
  assert.is.not((await kvorum(['restore', at('backup'), '--data', at('dangling')])).status, 0);
  assert.ok(fs.lstatSync(at('dangling')).isSymbolicLink());
});

test('kvorum certs writes through a symlink and keeps the owner of a key file', async () => {
  const issue = ['certs', 'client', 'ann', '--dir', at('certs')];
  await kvorum(['certs', 'init', '--dir', at('certs')]);
  await kvorum(issue);
  const key = at(`certs/${fs.readdirSync(at('certs')).find((name) => name.endsWith('ann-key.pem'))}`);
  const before = fs.readFileSync(key, 'utf8');
  fs.renameSync(key, at('key'));
  setAccess(at('key'), 0o644);
  fs.symlinkSync(at('key'), key);
  assert.is((await kvorum(issue)).status, 0);
  assert.is.not(fs.readFileSync(at('key'), 'utf8'), before);
  assert.equal(accessOf(at('key')), [0o600, OWNER]);
});

test('serve, local and restore write nothing into the directory of another database', async () => {
  fs.mkdirSync(at('etcd/member/snap'), { recursive: true });
  const [port] = await freePorts(1);
  const local = ['local', '--nodes', '1', '--base-port', String(port)];
  const serve = ['serve', '--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--etcd-listen', 'none'];
  for (const args of [serve, local, ['restore', at('backup')]]) {
    const { status, stderr } = await kvorum([...args, '--data', at('etcd')]);
    assert.match(stderr, 'found data of etcd');
    assert.is.not(status, 0);
    assert.equal(fs.readdirSync(at('etcd')), ['member']);
  }
  assert.match((await kvorum([...local, '--data', at('node')])).stderr, 'found a Kvorum data directory');
});

test.after(killAll);

test('opens an empty path when the working directory already holds a store', async () => {
  const path = at('working');
  await (await open({ path })).close();
  const before = process.cwd();
  process.chdir(path);
  try {
    await (await open({ path: '' })).close();
  } finally {
    process.chdir(before);
  }
});

test.run();
