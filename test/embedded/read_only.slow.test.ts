/** Tests `open({ readOnly: true })`, and `kvorum --data` on a directory that cannot be changed. */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { open, stringCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { skip } from '../support/skip.ts';
import { test } from '../support/suite.ts';

const newPath = (): string => `${temporaryDirectory()}/data`;
const openText = (path: string, more = {}) => open({ path, keys: 'utf8', codec: stringCodec, ...more });
const reader = (path: string) => openText(path, { readOnly: true });

/** The name, time of change and content of everything in the directory. */
function stateOf(path: string): string[] {
  return ['', ...readdirSync(path, { recursive: true, encoding: 'utf8' })].sort().map((name) => {
    const stats = statSync(`${path}/${name}`);
    const bytes = stats.isFile() ? readFileSync(`${path}/${name}`) : '';
    return `${name} ${stats.ctimeMs} ${createHash('sha256').update(bytes).digest('hex')}`;
  });
}

async function filled(): Promise<string> {
  const path = newPath();
  await using store = await openText(path);
  await store.put('hello', 'bonjour');
  await collection<{ age: number }>(store, 'users', { indexes: { age: { fields: ['age'] } } }).put(1, {
    age: 7,
  });
  return path;
}

test('sees every acknowledged write of a killed program, and changes no file', async () => {
  const path = newPath();
  const source = `import { open } from '${new URL('../../src/index.js', import.meta.url)}';
    const config = { storage: { memtableSizeBytes: 1 << 20, segmentSizeBytes: 1 << 20 } };
    const store = await open({ path: ${JSON.stringify(path)}, config });
    for (let round = 0; round < 12; round++)
      await Promise.all(Array.from({ length: 1000 }, (_, at) => store.put('k' + round % 8 + at, (round + '.').padEnd(900))));
    await store.put('brief', '', { ttlMs: 1 });
    process.kill(process.pid, 'SIGKILL');`;
  spawnSync(process.execPath, ['--input-type=module', '-e', source]);
  const before = stateOf(path);
  for (let opens = 0; opens < 2; opens++) {
    await using store = await reader(path);
    let count = 0;
    for await (const { key, value } of store.scan('k')) {
      const group = Number(key[1]);
      assert.is(Number(value), group < 4 ? group + 8 : group, key);
      count++;
    }
    assert.is(count, 8_000);
    assert.is(await store.get('brief'), undefined);
    let snapshotBytes = 0;
    for await (const chunk of (await store.snapshot()).chunks) snapshotBytes += chunk.length;
    assert.ok(snapshotBytes > 8_000 * 900, `${snapshotBytes}`);
  }
  assert.equal(stateOf(path), before);
});

test('serves every kind of read, and refuses every kind of write', async () => {
  const path = await filled();
  await using store = await reader(path);
  const users = collection<{ age: number }>(store, 'users', { indexes: { age: { fields: ['age'] } } });
  assert.equal(await users.get(1), { age: 7 });
  assert.is((await users.find('age', 7)).entries.length, 1);
  assert.is(await store.transaction((tx) => tx.get('hello')), 'bonjour');
  assert.ok((await store.txn({ then: [{ type: 'get', key: 'hello' }] })).succeeded);
  for await (const { key } of store.watch({ key: 'hello', fromRevision: 1 })) if (key === 'hello') break;
  for (const write of [
    () => store.put('a', ''),
    () => store.delete('hello'),
    () => store.update('hello', () => ''),
    () => store.transaction(async (tx) => tx.put('a', '')),
    () => store.lock('a'),
    () => store.auth.addUser('a', 'password'),
    () => store.maintenance.compact(1),
    () => store.maintenance.reclaim(),
    () => users.put(2, { age: 1 }),
    () => queue(store, 'q').enqueue(1),
  ])
    assert.match((await rejects(write(), 'PERMISSION_DENIED')).message, 'is open read-only', `${write}`);
  assert.is(await store.get('hello'), 'bonjour');
});

test('lets readers share a directory, but never with a writer', async () => {
  const path = await filled();
  {
    await using _writer = await openText(path);
    assert.match((await rejects(reader(path), 'LOCKED')).message, 'may write');
  }
  {
    await using one = await reader(path);
    await using other = await reader(path);
    assert.equal([await one.get('hello'), await other.get('hello')], ['bonjour', 'bonjour']);
    if (process.platform !== 'win32')
      assert.match((await rejects(openText(path), 'LOCKED')).message, 'open with `readOnly`');
  }
  await (await openText(path)).close();
});

test('creates no store, and refuses the options that need to write', async () => {
  const path = newPath();
  await rejects(reader(path), 'NOT_FOUND');
  for (const more of [{ shared: true }, { readers: 1 }, { backup: { to: path } }, { join: ['127.0.0.1:1'] }])
    await rejects(openText(path, { readOnly: true, ...more }), 'INVALID_ARGUMENT');
  await rejects(open({ memory: true, readOnly: true }), 'INVALID_ARGUMENT');
  assert.not.ok(existsSync(path));
});

test('names the missing permission when the store belongs to another user', async () => {
  if (process.getuid?.() !== 0) return skip('only root can become another user');
  const path = await filled();
  // The other user cannot load modules.
  await rejects(reader(newPath()), 'NOT_FOUND');
  process.seteuid!(65_534);
  const { message } = await rejects(reader(path), 'STORAGE_FAILED').finally(() => process.seteuid!(0));
  assert.match(message, 'permission denied');
});

test('reads with the command on a read-only mount, and names the remedy to a program', async () => {
  const path = await filled();
  const mount = 'mount --bind "$0" "$0" && mount -o remount,ro,bind "$0" && exec "$@"';
  const run = (...args: string[]) =>
    spawnSync(
      'unshare',
      [process.getuid?.() === 0 ? '-m' : '-rm', 'sh', '-c', mount, path, process.execPath, ...args],
      { encoding: 'utf8' },
    );
  if (run('-e', '0').status !== 0) return skip('this user cannot mount');
  const main = fileURLToPath(new URL('../../src/cli/main.js', import.meta.url));
  const got = run(main, '--data', path, 'get', 'hello');
  assert.equal([got.stdout, got.stderr], ['bonjour', '']);
  for (const write of [
    ['del', 'hello'],
    ['put', 'a', '1'],
  ])
    assert.match(
      run(main, '--data', path, ...write).stderr,
      'read-only, because this user may not change it',
    );
  const index = new URL('../../src/index.js', import.meta.url);
  const opening = `(await import('${index}')).open({ path: ${JSON.stringify(path)} })`;
  assert.match(run('--input-type=module', '-e', opening).stderr, '`readOnly: true`');
});

test('keeps out a writer of the same process when the reader is in another copy of the package', async () => {
  if (process.platform === 'win32') return skip('Windows does not keep a later writer out');
  const path = await filled();
  const copy = await import(new URL('../../src/storage/disk/directory_lock.js?copy', import.meta.url).href);
  const lock = await copy.lockForReading(path);
  await rejects(openText(path), 'LOCKED').finally(() => lock.release());
});

test('ignores a dangling link, unless it stands for the log or the tree', async () => {
  const path = await filled();
  symlinkSync(`${path}/nowhere`, `${path}/latest`);
  symlinkSync(`${path}/loop`, `${path}/loop`);
  {
    await using store = await reader(path);
    assert.is(await store.get('hello'), 'bonjour');
  }
  for (const name of ['log', 'tree']) {
    rmSync(`${path}/${name}`, { recursive: true });
    symlinkSync(`${path}/nowhere`, `${path}/${name}`);
  }
  await rejects(reader(path), 'STORAGE_FAILED');
});

const INDEX = new URL('../../src/index.js', import.meta.url);
const runProgram = (source: string, flags: string[] = []) =>
  spawnSync(
    process.execPath,
    [...flags, '--input-type=module', '-e', `import { open } from '${INDEX}'; ${source}`],
    {
      encoding: 'utf8',
    },
  );

/** Returns a store whose LOCK names a dead process. */
async function killed(): Promise<string> {
  const path = await filled();
  runProgram(`await open({ path: ${JSON.stringify(path)} }); process.kill(process.pid, 'SIGKILL');`);
  assert.ok(existsSync(`${path}/LOCK`));
  return path;
}

test('names no dead process when a reader keeps a writer out', async () => {
  if (process.platform === 'win32') return skip('Windows does not keep a later writer out');
  const path = await killed();
  await using _ = await reader(path);
  assert.match((await rejects(openText(path), 'LOCKED')).message, 'open with `readOnly`');
});

test("reads under Node's permission model, but not beside a writer", async () => {
  const path = await killed();
  const isStable = process.allowedNodeEnvironmentFlags.has('--permission');
  const source = `await open({ path: ${JSON.stringify(path)}, readOnly: true })
    .then((store) => store.get('hello')).then(String, (error) => error.code).then(console.log);`;
  const outcomes = (): string[] =>
    [['*'], [path, fileURLToPath(new URL('../../..', import.meta.url))]].map((allowed) => {
      const flags = allowed.map((one) => `--allow-fs-read=${one}`);
      return runProgram(source, [isStable ? '--permission' : '--experimental-permission', ...flags]).stdout;
    });
  assert.equal(outcomes(), ['bonjour\n', 'bonjour\n']);
  await using _ = await openText(path);
  assert.equal(outcomes(), ['LOCKED\n', 'LOCKED\n']);
});

test.run();
