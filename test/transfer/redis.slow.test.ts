/** Imports from a real redis-server, and compares the result with it key by key. */
// needs: redis-server
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import KeyvRedis from '@keyv/redis-5';
import { RedisStore } from 'connect-redis';
import express from 'express';
import session from 'express-session';
import { Redis } from 'ioredis';
import { Keyv } from 'keyv-5';
import { createClient } from 'redis';
import * as assert from 'uvu/assert';
import { openRedis } from '../../src/cli/transfer/redis_import.ts';
import { open } from '../../src/index.ts';
import { MAX_KEY_BYTES, MAX_VALUE_BYTES } from '../../src/kv/model/limits.ts';
import { KvorumKeyv } from '../../src/layers/adapters/keyv.ts';
import { KvorumSessionStore } from '../../src/layers/adapters/session.ts';
import type { RecordSource, TransferRecord } from '../../src/transfer/records.ts';
import { requireBinaries } from '../support/binaries.ts';
import { freePort } from '../support/free_ports.ts';
import { failureOf, rejects, thrownBy } from '../support/outcomes.ts';
import {
  killAll,
  killOnExit,
  kvorum,
  reuseCommandProcess,
  temporaryDirectory,
} from '../support/processes.ts';
import { test as anyTest } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const HOUR_MS = 3_600_000;
const EVERY_BYTE = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
const NEVER = new AbortController().signal;

reuseCommandProcess();
const binaries = requireBinaries(['redis-server']);
const test = (title: string, run: () => Promise<void>): void => binaries && anyTest(title, run);
const cleanups: (() => void)[] = [];

interface RunningRedis {
  readonly url: string;
  readonly address: string;
  readonly redis: Redis;
  readonly child: ChildProcess;
}

async function startRedis(...more: string[]): Promise<RunningRedis> {
  const port = await freePort();
  const args = ['--bind', '127.0.0.1', '--port', String(port), '--save', '', '--dir', temporaryDirectory()];
  const child = spawn(binaries!['redis-server'], [...args, ...more], { stdio: ['ignore', 'pipe', 'ignore'] });
  killOnExit(child.pid!);
  let log = '';
  child.stdout.on('data', (chunk: Buffer) => {
    log += chunk.toString();
  });
  await until(() => log.includes('Ready to accept'), 'redis-server starts', 30_000);
  const redis = new Redis({ host: '127.0.0.1', port, lazyConnect: true, retryStrategy: null });
  cleanups.push(() => {
    redis.disconnect();
    child.kill('SIGKILL');
  });
  return { url: `redis://127.0.0.1:${port}`, address: `127.0.0.1:${port}`, redis, child };
}

const newDirectory = (): string => join(temporaryDirectory(), 'data');
const numbered = (count: number): Record<string, string> =>
  Object.fromEntries(Array.from({ length: count }, (_, i) => [`key ${i}`, `value ${i}`]));

interface Summary {
  readonly written: number;
  readonly unchanged: number;
  readonly leftOut: Record<string, number>;
  readonly notes?: string[];
  readonly stderr: string;
}

async function imported(data: string, args: string[], env = {}): Promise<Summary> {
  const { status, stdout, stderr } = await kvorum(['--data', data, '--json', 'import', '--from', ...args], {
    env,
  });
  assert.is(status, 0, stderr);
  return { ...JSON.parse(stdout), stderr };
}

/** Also checks that nothing is created, and that no password is shown. */
async function assertRefused(args: string[], message: string | RegExp): Promise<void> {
  const data = newDirectory();
  const { status, stdout, stderr } = await kvorum(['--data', data, 'import', '--from', ...args]);
  assert.is(status, 1, stdout);
  assert.match(stderr, message);
  assert.not.match(stdout + stderr, /secret|--endpoints|\n {4}at /);
  assert.not.ok(existsSync(data));
}

/** Calls `meanwhile` after the first group. */
async function readAll(
  source: RecordSource,
  meanwhile?: () => unknown,
  signal = NEVER,
): Promise<TransferRecord[]> {
  const groups: (readonly TransferRecord[])[] = [];
  for await (const group of source.read(signal)) if (groups.push(group) === 1) await meanwhile?.();
  return groups.flat();
}

function secretFile(text: string): string {
  const file = join(temporaryDirectory(), 'password');
  writeFileSync(file, `${text}\n`);
  return file;
}

test('gives every string its bytes and expiry, and counts the rest, when a database has all types', async () => {
  const { url, redis } = await startRedis();
  await redis.mset(numbered(2_500));
  await redis.set(EVERY_BYTE, EVERY_BYTE);
  await redis.set('empty', '');
  await redis.set('largest', Buffer.alloc(MAX_VALUE_BYTES, 0xfe));
  await redis.set('expiring', 'x', 'PX', HOUR_MS);
  const keys = (await redis.keysBuffer('*')).sort(Buffer.compare);
  await redis.mset('', 'x', 'k'.repeat(MAX_KEY_BYTES + 1), 'x', 'huge\n', Buffer.alloc(MAX_VALUE_BYTES + 1));
  await redis.pipeline().rpush('l1', 1).rpush('l2', 1).sadd('s', 1).zadd('z', 1, 1).exec();
  await redis.pipeline().hset('h', 1, 1).xadd('x', '*', 1, 1).exec();
  const data = newDirectory();
  const startedMs = Date.now();
  const partial = await kvorum(['--data', newDirectory(), 'import', '--from', url]);
  assert.is(partial.status, 1);
  assert.match(partial.stderr, /leaves out .*lists.*--redis-partial/);
  const { leftOut, stderr } = await imported(data, [url, '--redis-partial']);
  // An expiry travels as a TTL, so it may move by as long as the import takes.
  const importMs = Date.now() - startedMs;
  assert.equal(leftOut, {
    'empty keys': 1,
    'keys over 64 KiB': 1,
    'values over 8 MiB': 1,
    'hashes (--redis-hashes imports them)': 1,
    lists: 2,
    sets: 1,
    'sorted sets': 1,
    streams: 1,
  });
  assert.match(stderr, `leaving out base64:${btoa('huge\n')}, one of the values over 8 MiB`);
  const again = await imported(data, [url, '--redis-partial']);
  assert.equal([again.written, again.unchanged], [0, keys.length]);

  await using store = await open({ path: data });
  const values = await redis.mgetBuffer(keys);
  const deadlinesMs = await Promise.all(keys.map((key) => redis.pexpiretime(key)));
  let at = 0;
  for await (const { key, value, expiresAtMs } of store.scan({})) {
    const theirs = keys[at]!;
    assert.ok(theirs.equals(key) && values[at]!.equals(value), String(theirs));
    const deadlineMs = deadlinesMs[at++]!;
    assert.ok(deadlineMs < 0 ? !expiresAtMs : Math.abs(expiresAtMs! - deadlineMs) <= importMs);
  }
  assert.is(at, keys.length);
});

test('imports a key when its expiry is beyond the largest that a store holds', async () => {
  const { url, redis } = await startRedis();
  await redis.set('far', 'x', 'PXAT', '9000000000000000000');
  assert.is((await imported(newDirectory(), [url])).written, 1);
});

test('turns hashes into JSON, and leaves out those that JSON cannot hold, when asked for hashes', async () => {
  const { url, redis } = await startRedis();
  await redis.hset('small', 'name', '\ufeffAda "\0" 🙂', '__proto__', '1', '', '');
  await redis.pexpire('small', HOUR_MS);
  await redis.hset('large', numbered(3_000));
  await redis.hset('binary field', EVERY_BYTE, 'x');
  await redis.hset('binary value', 'x', EVERY_BYTE);
  await redis.hset('huge', 'x', 'x'.repeat(MAX_VALUE_BYTES));
  await redis.hset('huge when escaped', 'x', '\0'.repeat(MAX_VALUE_BYTES / 4));
  const data = newDirectory();
  const { written, leftOut } = await imported(data, [url, '--redis-hashes', '--redis-partial']);
  assert.equal([written, leftOut], [2, { 'hashes that are not UTF-8': 2, 'values over 8 MiB': 2 }]);
  await using store = await open({ path: data });
  const [large, small] = [await store.getEntry('large'), await store.getEntry('small')];
  assert.is(
    Buffer.from(small!.value).toString(),
    '{"":"","__proto__":"1","name":"\ufeffAda \\"\\u0000\\" 🙂"}',
  );
  assert.equal(JSON.parse(Buffer.from(large!.value).toString()), await redis.hgetall('large'));
  assert.ok(small!.expiresAtMs && !large!.expiresAtMs);
});

/** Returns the answer of an application that logs a visitor in at /login, and greets them elsewhere. */
async function visit(
  store: session.Store,
  path: string,
  cookie = '',
): Promise<{ text: string; cookie: string }> {
  const app = express().use(
    session({
      store,
      secret: 'the same in both',
      resave: false,
      saveUninitialized: false,
      cookie: { maxAge: HOUR_MS },
    }),
  );
  app.use((request, response) => {
    if (request.path === '/login') Object.assign(request.session, { user: 'ann' });
    response.send(`hello ${Object(request.session).user}`);
  });
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  try {
    const answer = await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`, {
      headers: { cookie },
    });
    return { text: await answer.text(), cookie: answer.headers.get('set-cookie')?.split(';')[0] ?? '' };
  } finally {
    server.close().closeAllConnections();
  }
}

test('keeps a user logged in and a cache warm when asked, and warns otherwise', async () => {
  const { url, redis } = await startRedis();
  const client = await createClient({ url }).connect();
  const { cookie } = await visit(new RedisStore({ client }), '/login');
  await client.close();
  const before = new Keyv(new KeyvRedis(url), { namespace: 'prices' });
  await before.set('tea', { cents: 400 }, HOUR_MS);
  await before.disconnect();
  await redis.mset(
    'sess:counter',
    '7',
    'sess:forever',
    '{"cookie":{}}',
    'old:cup',
    '{"value":9}',
    'old:other',
    'x',
  );

  const plain = await imported(newDirectory(), [url]);
  assert.match(plain.notes!.join(), /"sess:".*--redis-sessions.*"prices".*--redis-keyv/);
  const data = newDirectory();
  const { notes } = await imported(data, [
    url,
    '--redis-sessions',
    '--redis-keyv',
    'prices',
    '--redis-keyv',
    'old',
  ]);
  assert.match(notes!.join(), /^found 2 sessions[^:]*:[^:]*1 entry[^:]*1 entry[^:]*$/);
  await using store = await open({ path: data });
  assert.is((await visit(new KvorumSessionStore(store), '/', cookie)).text, 'hello ann');
  assert.equal(await new Keyv(new KvorumKeyv(store), { namespace: 'prices' }).get('tea'), { cents: 400 });
  assert.is(await new Keyv(new KvorumKeyv(store), { namespace: 'old' }).get('cup'), 9);
  const { expiresAtMs } = (await store.getEntry(['session', 'forever']))!;
  assert.is(Math.round((expiresAtMs! - Date.now()) / HOUR_MS), 24);
  assert.equal([await store.count('sess:'), await store.count('old:')], [1, 1]);
});

test('imports only the keys that match a pattern, and says when none does', async () => {
  const { url, redis } = await startRedis();
  await redis.mset('a:1', '', 'a:2', '', 'b:1', '');
  assert.is((await imported(newDirectory(), [url, '--redis-match', 'a:*'])).written, 2);
  assert.match((await imported(newDirectory(), [url, '--redis-match', 'a:'])).notes![0]!, 'no key matches');
  await assertRefused([url, '--redis-match', 'a:*', '--redis-match', 'b:*'], 'takes one value');
  await redis.set('app:id', '{"cookie":{}}');
  assert.match(
    (await imported(newDirectory(), [url, '--redis-sessions', 'app'])).notes!.join(),
    /0 sessions.*"app:"/,
  );
});

test('counts keys when they vanish or change type between the scan and the read', async () => {
  const { url, redis } = await startRedis();
  for (const change of [
    () => redis.flushdb(),
    () => redis.pipeline().flushdb().sadd('a', 1).sadd('b', 1).exec(),
  ]) {
    // Each of these values fills a group.
    await redis.mset('a', Buffer.alloc(MAX_VALUE_BYTES), 'b', Buffer.alloc(MAX_VALUE_BYTES));
    const source = openRedis(url, {});
    assert.is((await readAll(source, change)).length, 1);
    assert.equal(source.leftOut(), { 'keys that vanished or changed type meanwhile': 1 });
  }
});

test('reads one database and mentions the others when several have keys', async () => {
  const { url, redis } = await startRedis();
  await redis.pipeline().set('zero', 0).select(3).mset(numbered(2)).exec();
  const { written, stderr } = await imported(newDirectory(), [`${url}/3`]);
  assert.is(written, 2);
  assert.match(stderr, 'database 0 has 1 key too');
  assert.not.match(stderr, 'database 3');
  await assertRefused([`${url}/99`], 'DB index is out of range');
});

test('logs in, and shows no password, when the server has users', async () => {
  const { url, address, redis } = await startRedis();
  await redis.set('a', 1);
  await redis.call('ACL', 'SETUSER', 'reader', 'on', '>secret@/%', '+@read', '+@connection', '~*');
  await redis.call('ACL', 'SETUSER', 'narrow', 'on', '>secret', '+@all', '~b*');
  await assertRefused([`redis://:secret@${address}`], 'without any password configured');
  await redis.config('SET', 'requirepass', 'secret');
  for (const [args, env] of [
    [[`valkey://:secret@${address}`], {}],
    [[url], { REDISCLI_AUTH: 'secret' }],
    [[`redis://reader:secret%40%2F%25@${address}`], {}],
    [[url, '--from-user', 'reader', '--from-password-file', secretFile('secret@/%')], {}],
  ] as const) {
    const { written, stderr } = await imported(newDirectory(), [...args], env);
    assert.equal([written, stderr.includes('secret')], [1, false]);
    assert.is(stderr.includes('refuses INFO'), args.join().includes('reader'));
  }
  await assertRefused([url], /NOAUTH.*--from-password-file/);
  await assertRefused([`redis://reader:secret@${address}`], 'WRONGPASS');
  const narrow = openRedis(`redis://narrow:secret@${address}`, {});
  assert.match((await failureOf(() => readAll(narrow))).message, /NOPERM.*the user needs/);
});

test('shows no password when the server quotes the command', async () => {
  const { address } = await startRedis('--rename-command', 'AUTH', '');
  await assertRefused([`redis://:secret@${address}`], 'unknown command');
});

test('verifies the server and shows its own certificate when the URL asks for TLS', async () => {
  const folder = temporaryDirectory();
  await kvorum(['certs', 'init', '--dir', folder]);
  await kvorum(['certs', 'node', '--dir', folder, '--id', '1', '--host', '127.0.0.1']);
  const [ca, cert, key] = [
    join(folder, 'ca.pem'),
    join(folder, 'node-1.pem'),
    join(folder, 'node-1-key.pem'),
  ];
  const port = String(await freePort());
  const files = ['--tls-ca-cert-file', ca, '--tls-cert-file', cert, '--tls-key-file', key];
  await (await startRedis('--tls-port', port, ...files)).redis.set('a', 1);
  const url = `rediss://127.0.0.1:${port}`;
  const own = ['--from-cert', cert, '--from-key', key];
  assert.is((await imported(newDirectory(), [url, '--from-cacert', ca, ...own])).written, 1);
  await assertRefused([url, ...own], /\(.*certificate.*\): check/);
  await assertRefused([url, '--from-cacert', ca], 'the certificates');
  await assertRefused([url, '--from-cert', key, '--from-key', key], key);
  await assertRefused([`redis://127.0.0.1:${port}`], 'whether it needs rediss://');
});

test('demands --redis-shard when the server is a node of a cluster', async () => {
  const bus = ['--cluster-port', String(await freePort())];
  const { url, address, redis } = await startRedis('--cluster-enabled', 'yes', ...bus);
  await redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16_383);
  await until(async () => (await redis.cluster('INFO')).includes('cluster_state:ok'), 'the cluster', 30_000);
  await redis.pipeline().set('a', 1).set('b', 2).exec();
  await redis.call('ACL', 'SETUSER', 'reader', 'on', 'nopass', '+@read', '+@connection', '~*');
  await assertRefused([url], 'import from each primary with --redis-shard');
  await assertRefused([`redis://reader@${address}`], 'import from each primary with --redis-shard');
  assert.is((await imported(newDirectory(), [url, '--redis-shard'])).written, 2);
});

test('refuses a replica when it has no link to its primary', async () => {
  const { url } = await startRedis('--replicaof', '127.0.0.1', String(await freePort()));
  await assertRefused([url], 'without a link to its primary');
});

test('ends with an error when the import is aborted, or the server hangs or dies half-way', async () => {
  const { url, redis, child } = await startRedis();
  await redis.mset(numbered(3_000));
  const stop = new AbortController();
  const aborted = openRedis(url, {});
  assert.is(await thrownBy(() => readAll(aborted, () => stop.abort('enough'), stop.signal)), 'enough');
  const hanging = openRedis(url, {}, '2s');
  const timedOut = await rejects(() => readAll(hanging, () => child.kill('SIGSTOP')), 'UNAVAILABLE');
  assert.match(timedOut.message, 'timed out');
  child.kill('SIGCONT');
  const dying = openRedis(url, {});
  await rejects(() => readAll(dying, () => child.kill('SIGKILL') && once(child, 'exit')), 'UNAVAILABLE');
  await assertRefused([url], 'ECONNREFUSED');
});

test('refuses a URL or flags when they are malformed or have no effect', async () => {
  const { url, address } = await startRedis();
  for (const malformed of [
    'redis://',
    `${url}/zero`,
    `${url}?db=1`,
    `${url}0`,
    `redis://u:1/secret@${address}`,
  ])
    await assertRefused([malformed], '--from is malformed');
  await assertRefused([`redis://:secret%@${address}`], 'stray %');
  await assertRefused([`redis://a@${address}`, '--from-user', 'b'], 'omit --from-user');
  await assertRefused([url, '--from-user', 'b:secret'], 'only a name');
  await assertRefused(
    [`redis://:secret@${address}`, '--from-password-file', 'x'],
    'omit --from-password-file',
  );
  await assertRefused([url, '--from-cacert', 'x'], 'use rediss://');
  await assertRefused([`rediss://${address}`, '--from-cert', 'x'], 'together');
  await assertRefused([url, '--redis-shard'], 'omit --redis-shard');
  await assertRefused([`etcd://${address}`, '--redis-hashes'], '--redis-hashes');
  assert.match((await kvorum(['import', 'all.jsonl', '--from-user', 'a'])).stderr, 'need --from');
});

anyTest.after.each(() => {
  for (const cleanup of cleanups.splice(0)) cleanup();
});
anyTest.after(killAll);

anyTest.run();
