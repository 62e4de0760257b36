/** Tests `kvorum export` and `kvorum import` as processes, on directories and against a node. */
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { open as openFile } from 'node:fs/promises';
import { gunzipSync } from 'node:zlib';
import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import { open } from '../../src/embedded/open.ts';
import { collection } from '../../src/layers/collections.ts';
import { freePorts } from '../support/free_ports.ts';
import {
  Command,
  killAll,
  kvorum,
  reuseCommandProcess,
  serve,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

reuseCommandProcess();
test.after(() => killAll());

/** Returns all that the command printed. */
async function run(status: number, ...args: string[]): Promise<string> {
  const ended = await kvorum(args);
  assert.is(ended.status, status, ended.stderr);
  return ended.stdout + ended.stderr;
}

function fileWith(name: string, text: string): string {
  const file = `${temporaryDirectory()}/${name}`;
  writeFileSync(file, text);
  return file;
}

const linesOf = (prefix: string, from: number, to: number): string =>
  Array.from(
    { length: to - from },
    (_, i) => `{"key":"${prefix}${from + i}","value":"${'v'.repeat(100)}"}\n`,
  ).join('');

test('moves keys between directories through a compressed file and through a pipe', async () => {
  const home = temporaryDirectory();
  const [from, file] = [`${home}/from`, `${home}/all.csv.gz`];
  const store = await open({ path: from });
  await store.put(['users', 7n], Uint8Array.of(0xff), { ttlMs: 3_600_000 });
  await store.put('plain', '=1');
  await store.put('lock', '', { lease: (await store.leases.grant({ ttlMs: 600_000 })).id });
  const { expiresAtMs } = (await store.getEntry(['users', 7n]))!;
  await store.close();

  const startedMs = Date.now();
  assert.match(
    await run(0, '--data', from, 'export', file),
    /exported 2 records at .*\nleft out 1 key with a lease/,
  );
  assert.match(gunzipSync(readFileSync(file)).toString(), `"plain","'=1",\r\n`);
  assert.is(statSync(file).mode & 0o777, 0o600);
  assert.match(await run(0, '--data', `${home}/to`, 'import', file), 'imported 2 of 2 records');
  const { stdoutBytes } = await kvorum([
    '--data',
    from,
    'export',
    '-',
    '--gzip',
    '--tuple',
    '--prefix',
    '["users"]',
  ]);
  const piped = await kvorum(['--data', `${home}/to`, 'import', '--json'], { input: stdoutBytes });
  const { complete, records, unchanged } = JSON.parse(piped.stdout);
  assert.equal([complete, records, unchanged], [true, 1, 1]);
  assert.is(JSON.parse(await run(0, '--data', from, '--json', 'export', file, '--leased')).records, 3);

  await using to = await open({ path: `${home}/to` });
  const entry = (await to.getEntry(['users', 7n]))!;
  assert.equal([...entry.value], [0xff]);
  // An expiry is written as a TTL, so it may move by as long as the commands take.
  assert.ok(Math.abs(entry.expiresAtMs! - expiresAtMs!) <= Date.now() - startedMs);
});

test('changes values only with --overwrite, and nothing in a dry run', async () => {
  const data = `${temporaryDirectory()}/data`;
  const load = (text: string, ...flags: string[]): Promise<string> =>
    run(0, '--data', data, 'import', fileWith('a.json', text), '--prefix', 'p/', ...flags);
  assert.match(await load('{"a":1}', '--dry-run'), /would import 1 of 1 record .* the key "p\/a"/);
  assert.not.ok(existsSync(data));
  await load('{"a":1}');
  assert.match(await load('{"a":2,"b":2}', '--dry-run', '--overwrite'), /import 2 of 2.*\nwould replace 1 /);
  assert.match(await load('{"a":2,"c":2}'), /imported 1 of 2.*\nkept 1 existing key that has another value/);
  assert.match(
    await load('{"key":"d","value":"","expiresAtMs":1500000000000}'),
    'left out 1 key that has expired',
  );
  assert.is(await run(0, '--data', data, 'scan'), 'p/a\t1\np/c\t2\n');
  await load('{"a":3}', '--overwrite');
  assert.is(await run(0, '--data', data, 'scan'), 'p/a\t3\np/c\t2\n');
});

test('tells a key that the file repeats from one that the store had, also far apart', async () => {
  const far = `${linesOf('k', 0, 5_000)}{"key":"k0","value":"other"}\n`;
  const rows = fileWith('a.csv', 'id,name\n1,Ada\n1,Bob\n');
  for (const args of [
    [fileWith('a.jsonl', far)],
    [rows, '--key-column', 'id'],
    [rows, '--key-column', 'id', '--dry-run'],
    [rows, '--key-column', 'id', '--collection', 'c'],
  ]) {
    const said = await run(0, '--data', `${temporaryDirectory()}/data`, 'import', ...args);
    assert.match(said, 'left out 1 repeat of an earlier key, with another value');
    assert.not.match(said, 'existing');
  }
});

test("makes records of a table's rows, keeps their indexes, and gives the rows back", async () => {
  const home = temporaryDirectory();
  const data = ['--data', `${home}/data`];
  const withUsers = async (use: (users: ReturnType<typeof collection>) => Promise<unknown>) => {
    await using store = await open({ path: `${home}/data` });
    await use(collection(store, 'users', { indexes: { mail: { unique: true } } }) as never);
  };
  await withUsers((users) => users.ready());
  const table = `\ufeffid,mail,age,note\r\n7,a@x,36,"'=1+1"\r\n8,b@x,,"a, ""b""\nc"\r\n`;
  const flags = ['--collection', 'users', '--key-column', 'id', '--json-columns', 'id,age'];
  const said = await run(1, ...data, 'import', fileWith('a.csv', `${table}9,a@x,1,\r\n`), ...flags);
  assert.match(said, /imported 2 of 3.*refuse them: 1/s);
  await withUsers(async (users) =>
    assert.equal(await users.findOne('mail', 'a@x'), {
      id: 7,
      value: { id: 7, mail: 'a@x', age: 36, note: '=1+1' },
    }),
  );
  assert.match(
    await run(0, ...data, 'export', `${home}/out.csv`, '--collection', 'users'),
    '--json-columns id,age',
  );
  assert.is(readFileSync(`${home}/out.csv`, 'utf8'), table.replace(`"'=1+1"`, "'=1+1"));

  await withUsers((users) => users.put(['t', 1], { mail: 'c@x' }, { ttlMs: 3_600_000 }));
  assert.match(
    await run(0, ...data, 'export', `${home}/out.jsonl`, '--collection', 'users'),
    'the expiry of 1 record',
  );
  const copy = ['--data', `${home}/copy`];
  await run(0, ...copy, 'import', `${home}/out.jsonl`, '--collection', 'users', '--key-column', 'id');
  assert.is(
    await run(0, ...copy, 'get', '["collection","users","record","t",1]'),
    '{"id":["t",1],"mail":"c@x"}',
  );
  assert.match(
    await run(1, ...data, 'export', '--collection', 'users', '--key-column', 'mail'),
    'is not its id',
  );
  assert.match(await run(1, ...data, 'export', '--collection', 'nobody'), 'no collection "nobody"');
  const rounded = fileWith('a.jsonl', '{"id":9007199254740993}');
  assert.match(
    await run(1, ...copy, 'import', rounded, '--collection', 'c', '--key-column', 'id'),
    'would be rounded',
  );
});

test('refuses wrong use, and creates nothing', async () => {
  const home = temporaryDirectory();
  const file = fileWith('a.csv', 'id,name\n1,Ada\n');
  const wrong: readonly (readonly [string, ...string[]])[] = [
    ['cannot read', 'import', `${home}/missing`],
    ['--key-column', 'import', file],
    ['either a file or --from', 'import', file, '--from', 'other://'],
    ['--from', 'import', '--from', 'other://'],
    ['give it with --from', 'import', 'other://'],
    ['are for files', 'import', '--from', 'other://', '--skip', '1'],
    ['write etcd://', 'import', '--from', 'http://127.0.0.1:1'],
    ['requires --key-column', 'import', file, '--collection', 'c'],
    ['need --from', 'import', file, '--from-user', 'ann'],
    ['NOT_FOUND', 'export', `${home}/out`],
    ['is empty', 'export', ''],
    ['allowed: .jsonl', 'export', `${home}/out.xlsx`],
    ['requires --prefix', 'export', '--tuple'],
    ['--format json', 'export', '--json'],
  ];
  for (const [message, ...args] of wrong)
    assert.match(await run(1, '--data', `${home}/data`, ...args), message);
  assert.equal(readdirSync(home), []);
});

test('says how far it came when a line is bad, and goes on when it is mended', async () => {
  const data = ['--data', `${temporaryDirectory()}/data`];
  const file = fileWith('a.jsonl', `${linesOf('k', 0, 3_000)}oops\n`);
  assert.match(
    await run(1, ...data, 'import', file),
    /stopped after 3000 records: mend the error.*--skip 3000.*\n.*line 3001: /,
  );
  writeFileSync(file, linesOf('k', 0, 3_001));
  assert.match(await run(1, ...data, 'import', file, '--skip', '4000'), 'only 3001 records');
  assert.match(
    await run(0, ...data, 'import', file, '--skip', '3000'),
    /imported 1 of 3001.*\nskipped the first 3000/,
  );
  assert.is(await run(0, ...data, 'count'), '3001\n');
});

test('keeps the old file and no draft when an export cannot be written', async () => {
  const data = ['--data', `${temporaryDirectory()}/data`];
  await run(0, ...data, 'import', fileWith('a.jsonl', linesOf('k', 0, 3_000)));
  const home = temporaryDirectory();
  assert.match(await run(1, ...data, 'export', `${home}/missing/out`), /cannot write .*ENOENT/);
  assert.match(await run(1, ...data, 'export', home), 'it is a folder');
  writeFileSync(`${home}/out.gz`, 'old');
  assert.match(
    await run(1, ...data, 'export', `${home}/out.gz`, '--prefix', 'k'.repeat(70_000)),
    'KEY_TOO_LARGE',
  );
  assert.equal([readdirSync(home), readFileSync(`${home}/out.gz`, 'utf8')], [['out.gz'], 'old']);
});

test('keeps an export that has records when no key has the prefix', async () => {
  const home = temporaryDirectory();
  const data = ['--data', `${home}/data`];
  await run(0, ...data, 'put', 'users/1', 'ann');
  await run(0, ...data, 'export', `${home}/users.jsonl`, '--prefix', 'users/');
  const before = readFileSync(`${home}/users.jsonl`, 'utf8');
  assert.match(await run(1, ...data, 'export', `${home}/users.jsonl`, '--prefix', 'usres/'), 'was kept');
  assert.is(readFileSync(`${home}/users.jsonl`, 'utf8'), before);
  for (const _ of ['creates', 'replaces'])
    assert.match(await run(0, ...data, 'export', `${home}/none.jsonl`, '--prefix', 'x/'), 'no key has');
  assert.equal(readdirSync(home).sort(), ['data', 'none.jsonl', 'users.jsonl']);
});

test('goes on after Ctrl-C, kill -9 and the loss of the node, and leaves no export on a full disk', async () => {
  const home = temporaryDirectory();
  const [clientPort, peerPort] = await freePorts(2);
  const start = () => serve({ data: `${home}/node`, clientPort: clientPort!, peerPort: peerPort! });
  let node = await start();
  const endpoints = ['--endpoints', node.endpoint];
  await using store = await connect({ endpoints: [node.endpoint], timeoutMs: 30_000 });
  for (const cause of ['SIGINT', 'SIGKILL', 'loss'] as const) {
    // A named pipe holds the import in the middle of its file.
    execFileSync('mkfifo', [`${home}/${cause}`]);
    const command = new Command([...endpoints, '--timeout', '3s', 'import', `${home}/${cause}`]);
    const pipe = await openFile(`${home}/${cause}`, 'w');
    await pipe.writeFile(linesOf(cause, 0, 1_000));
    await until(async () => (await store.count(cause)) === 1_000);
    if (cause === 'loss') {
      await node.command.stop('SIGKILL');
      await pipe.writeFile(linesOf(cause, 1_000, 1_001));
    } else command.child.kill(cause);
    if (cause === 'SIGINT') await until(() => command.stderr.includes('stopped'));
    await pipe.close();
    const { status, stderr } = await command.ended;
    assert.is(status, { SIGINT: 130, SIGKILL: null, loss: 1 }[cause], stderr);
    if (cause !== 'SIGKILL') assert.match(stderr, 'stopped after 1000 records: run it again');
    if (cause === 'loss') node = await start();
    const again = await run(0, ...endpoints, 'import', fileWith('a.jsonl', linesOf(cause, 0, 1_500)));
    assert.match(again, /imported 500 of 1500.*\nkept 1000 existing keys that have the same value/);
  }

  // The limit on a file's size stands for a full disk.
  const launcher = ['sh', '-c', 'trap "" XFSZ; ulimit -f 100; exec "$@"', 'sh'];
  const env = { NODE_V8_COVERAGE: undefined };
  const full = await kvorum([...endpoints, 'export', `${home}/out`], { launcher, env });
  assert.match(full.stderr, /cannot write .*EFBIG/);
  assert.equal([full.status, readdirSync(home).filter((name) => name.startsWith('out'))], [1, []]);
  await node.command.stop();
});

test.run();
