/** Tests the options of `open`, `connect`, `startServer` and of what only an embedded store has. */
import { mkdtempSync, rmSync } from 'node:fs';
import { get } from 'node:http';
import { connect as connectHttp2 } from 'node:http2';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connect, jsonCodec, open, type Server, silentLogger, startServer } from '../../../src/index.ts';
import { tracing } from '../../../src/otel.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { knownWords, namesOf, ownName, WORDS } from './words.ts';
import { fill } from './world.ts';

const path = mkdtempSync(join(tmpdir(), 'kvorum-options-'));
let server: Server;
let endpoints: string[];

test.before(async () => {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  server = await startServer({ path, config, logger: silentLogger, strict: true });
  await server.whenLed(10_000);
  endpoints = [server.clientAddress];
});
test.after(async () => {
  await server.stop();
  rmSync(path, { recursive: true });
});

test('refuses to connect when timeoutMs is not above 0', async () => {
  for (const timeoutMs of [-1, 0]) {
    const { message } = await rejects(connect({ endpoints, timeoutMs }), 'INVALID_ARGUMENT');
    assert.is(message, `timeoutMs of connect is ${timeoutMs}, allowed: milliseconds above 0`);
    await rejects(open({ memory: true, join: endpoints, joinAs: { timeoutMs } }), 'INVALID_ARGUMENT');
  }
});

test('each entry point accepts the options of its type and rejects all others', async () => {
  const start = (more: object) => startServer({ path, logger: silentLogger, strict: true, ...more });
  const dial = (more: object) => connect({ strict: true, ...more });
  const sites: readonly [call: (options: never) => unknown, names: readonly string[]][] = [
    [
      (options: object) => open({ strict: true, ...options }),
      [...namesOf('OpenOptions'), ...namesOf('ReplicaOptions'), 'keys', 'codec'],
    ],
    [
      (joinAs) => open({ memory: true, join: endpoints, joinAs, strict: true }),
      ['tls', 'user', 'password', 'token', 'timeoutMs'],
    ],
    [(backup) => open({ strict: true, memory: true, backup }), namesOf('BackupOptions')],
    [dial, [...namesOf('ConnectOptions'), 'keys', 'codec']],
    [(tls) => dial({ endpoints, tls }), namesOf('TlsOptions')],
    [(nats) => dial({ nats }), [...namesOf('NatsOptions'), ...namesOf('NatsConnectOptions')]],
    [start, [...namesOf('ServerOptions'), 'keys', 'codec']],
    [(founders) => start({ founders }), namesOf('Founders')],
    [(member) => start({ founders: { members: [member] } }), ['id', 'peerAddress', 'clientAddress']],
    [(joinAs) => start({ joinAs }), ['tls', 'user', 'password']],
  ];
  for (const [call, names] of sites) {
    const known = await knownWords((options) => call(options as never), {}, [
      ...new Set([...WORDS, ...names]),
    ]);
    assert.equal(known.sort(), names.toSorted());
    await rejects(() => call({ [ownName()]: 1 } as never), 'INVALID_ARGUMENT');
  }
  await rejects(() => tracing({ [ownName()]: 1 }), 'INVALID_ARGUMENT');
});

test('entry points reject a second argument, a wrong value type and unused TLS options', async () => {
  const calls: readonly [entry: (...args: never[]) => unknown, ...args: unknown[]][] = [
    [open, { memory: true }, { readOnly: true }],
    [open, { memory: true, join: endpoints, tls: true }],
    [open, { memory: true, confg: {} }],
    [open, { memory: 'false' }],
    [open, { memory: true, codec: 'json' }],
    [connect, { endpoints }, { user: 'u' }],
    [connect, endpoints],
    [connect, { endpoints, tls: 'ca.pem' }],
    [connect, { nats: { servers: endpoints }, tls: true }],
    [startServer, { path, logger: silentLogger }, { join: 'a:1' }],
  ];
  for (const [entry, ...args] of calls)
    await rejects(() => Reflect.apply(entry, undefined, args), 'INVALID_ARGUMENT');
});

test('open() applies its codec to values, including in getMany', async () => {
  await using store = await open({
    memory: true,
    keys: 'utf8',
    codec: jsonCodec<{ n: number }>(),
    strict: true,
  });
  await store.put('a', { n: 1 });
  assert.equal(
    (await store.range()).entries.map(({ key, value }) => [key, value.n]),
    [['a', 1]],
  );
  assert.equal(await store.getMany(['a', 'b']), [{ n: 1 }, undefined]);
  assert.equal(store.readers, []);
  const known = await knownWords((options) => store.getMany([], options));
  assert.is(known.sort().join(' '), 'atTimeMs level revision signal timeoutMs');
  assert.equal(await store.getMany(['a'], { revision: 1 }), [undefined]);
  await rejects(store.getMany(['a'], { signal: AbortSignal.abort() }), 'CANCELLED');
  await rejects(store.getMany('a' as never), 'INVALID_ARGUMENT');
});

test('a reader thread honors or rejects every option, and inherits strict mode from its store', async () => {
  await using store = await open({ memory: true, readers: 1, strict: true });
  await fill(store);
  assert.is(await store.readers[0]!.run(new URL('./reader_table.js', import.meta.url)), 11);
});

test('strict mode applies to derived client views and to requests sent to a server', async () => {
  const own = { level: 'eventual', timeoutMs: 5_000 };
  await using strict = await connect({ endpoints, strict: true, keys: 'utf8', codec: jsonCodec<number>() });
  await rejects(strict.put('a', 1, own), 'INVALID_ARGUMENT');
  await using lenient = await connect({ endpoints });
  await lenient.put('a', '2', own);
  assert.is(await strict.get('a'), 2);
  const base = `http://${server.clientAddress}`;
  assert.is((await fetch(`${base}/v1/kv/a?level=eventual`, { method: 'PUT', body: '3' })).status, 400);
});

test('serves absolute-form URLs, PowerShell with any Host, and same-origin HTTP/2 requests', async () => {
  const base = `http://${server.clientAddress}`;
  const statusOf = (target: string, headers = {}): Promise<number | undefined> =>
    new Promise((resolve, reject) => {
      get(base, { path: target, headers }, (answer) => resolve(answer.resume().statusCode)).on(
        'error',
        reject,
      );
    });
  assert.is(await statusOf(`${base}/v1/status`), 200);
  const agent = (name: string) => ({
    host: 'store.example',
    'user-agent': `Mozilla/5.0 (Windows NT 10.0) ${name}`,
  });
  assert.is(await statusOf('/v1/status', agent('WindowsPowerShell/5.1')), 200);
  assert.is(await statusOf('/v1/status', agent('Firefox/130.0')), 403);
  assert.is(await statusOf(`${base}/v1/status`, agent('Firefox/130.0')), 200, 'the target replaces Host');
  const session = connectHttp2(base);
  const stream = session.request({ ':path': '/v1/status', origin: base }).end();
  const status = await new Promise((resolve) => stream.on('response', (head) => resolve(head[':status'])));
  session.destroy();
  assert.is(status, 200);
});

test.run();
