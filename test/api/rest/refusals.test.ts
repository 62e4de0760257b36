/** Requests that REST would have to guess at, and the harmless names that it lets pass. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

let testServer: TestServer;
let rest: RestClient;
test.before(async () => {
  testServer = await startTestServer();
  rest = new RestClient(testServer.tcp);
});
test.after(() => testServer.stop());

type Request = readonly [line: string, body?: object];
const PUT = { type: 'put', key: 'k', value: '1' };

function send([line, body]: Request, status: number) {
  const [method, path] = line.split(' ') as [string, string];
  return rest.json(path, { method, ...(body && { body: JSON.stringify(body) }) }, status);
}

async function assertRefused(cases: readonly (readonly [says: string, ...Request])[]): Promise<void> {
  const { revision } = await rest.json('status');
  for (const [says, ...request] of cases) {
    const { code, detail } = await send(request, 400);
    assert.is(code, 'INVALID_ARGUMENT');
    assert.match(detail, says, `${request[0]}: ${detail}`);
  }
  assert.is((await rest.json('status')).revision, revision);
}

const entryOf = (key: string) => rest.json(`kv/${key}`, { headers: { accept: 'application/json' } });

test('refuses an unknown name, and names the nearest valid one', () =>
  assertRefused([
    ['allowed: ttl', 'PUT kv/k?expires_in_ms=5'],
    ['use keepTtl', 'PUT kv/k?keep_ttl'],
    ['has no option revision', 'PUT kv/k?revision=7'],
    ['has no option modRevision', 'DELETE kv/k?modRevision=7'],
    ['use keysOnly', 'GET kv?keyOnly'],
    ['has no option db', 'DELETE kv/k', { db: 1 }],
    ['has no option db', 'POST batch', { operations: [PUT], db: 1 }],
    ['has no option db', 'POST batch', { operations: [{ ...PUT, db: 1 }] }],
    ['has no option db', 'POST txn', { then: [{ type: 'txn', then: [{ ...PUT, db: 1 }] }] }],
    ['use keepTtl', 'POST increment', { key: 'k', keepttl: true }],
    ['use error', 'POST queues/q/jobs/j/fail?fence=1', { eror: 'why' }],
  ]));

test('refuses an unknown value of a flag or of level', () =>
  assertRefused([
    ['true or false', 'GET kv?reverse=disabled'],
    ['true or false', 'PUT kv/k?keepTtl=flase'],
    ['true or false', 'DELETE members/9?force=maybe'],
    ['level', 'PUT kv/k?level=strong'],
  ]));

test('refuses an unclear duration or time, and names the spelling', () =>
  assertRefused([
    ['write 3600s or 3600ms', 'PUT kv/k?ttl=3600'],
    ['write 3600s or 3600ms', 'POST txn', { then: [{ ...PUT, ttl: 3600 }] }],
    ['write 30s or 30ms', 'POST locks/l?wait=30'],
    ['write 30s or 30ms', 'POST queues/q/jobs?delay=30', {}],
    ['write 6m or 180d', 'POST leases?ttl=6M'],
    ['either ttl or ttlMs', 'PUT kv/k?ttl=5s&ttlMs=9000'],
    ['either ttl or ttlMs', 'POST batch', { operations: [{ ...PUT, ttl: '5s', ttlMs: 9000 }] }],
    ['time zone', 'GET kv?at=2026-01-02T10:00'],
    ['time zone', 'GET kv?at=2026-01-02'],
  ]));

test('refuses a put whose time to live is 0 or a timestamp', () =>
  assertRefused([
    ['ttlMs is 0', 'PUT kv/k?ttlMs=0'],
    ['ttl is "0"', 'PUT kv/k?ttl=0'],
    ['ttlMs', 'POST batch', { operations: [{ ...PUT, ttl: 0 }] }],
    ['timestamp', 'PUT kv/k?ttlMs=1799175891123'],
    ['timestamp', 'POST txn', { then: [{ ...PUT, ttlMs: 1_799_175_891_123 }] }],
    ['timestamp', 'POST increment', { key: 'k', ttlMs: 1_799_175_891_123 }],
  ]));

test('refuses a range delete whose bound is empty or null', () =>
  assertRefused([
    ['empty', 'POST txn', { then: [{ type: 'deleteRange', gte: 'a', lt: '' }] }],
    ['lt is null', 'POST txn', { then: [{ type: 'deleteRange', gte: 'a', lt: null }] }],
    ['add ?prefix=', 'DELETE tree?prefix='],
  ]));

test('refuses a range delete that lacks a bound, in every branch of a transaction', () =>
  assertRefused(
    ['start', 'gte', 'gt', 'end', 'lt', 'lte'].flatMap((bound) => {
      const steps = [{ type: 'deleteRange', [bound]: 'bQ==', [`${bound}Encoding`]: 'base64' }];
      const bodies = [{ then: steps }, { then: [], else: steps }, { then: [{ type: 'txn', then: steps }] }];
      return bodies.map((body) => ['add "prefix": ""', 'POST txn', body] as const);
    }),
  ));

test('deletes to an end of the store when the request spells that out', async () => {
  await send(
    ['POST batch', { operations: ['!', '!!', '~', '~~', '~~~'].map((key) => ({ ...PUT, key })) }],
    200,
  );
  const ranges = [{ prefix: '', gt: '~~' }, { prefix: '', lt: '!!' }, { start: '', lte: '!!' }, { key: '~' }];
  const { results } = await rest.post('txn', {
    then: ranges.map((one) => ({ type: 'deleteRange', ...one })),
  });
  assert.equal(results, Array(4).fill({ type: 'delete', deleted: 1 }));
});

test('takes equal ttl and ttlMs, and a wait of 0', async () => {
  await send(['PUT kv/same?ttl=1h&ttlMs=3600000'], 200);
  assert.is(Math.round(((await entryOf('same')).expiresAtMs - Date.now()) / 600_000), 6);
  await send(['POST locks/free?wait=0'], 200);
});

test('lets level on a write and a result that is sent back pass, unless the request is strict', async () => {
  await send(['PUT kv/back'], 200);
  const entry = await entryOf('back');
  const granted = await rest.post('leases?ttl=1h');
  const requests: readonly Request[] = [
    ['PUT kv/back?level=eventual'],
    [`PUT kv?${new URLSearchParams(entry)}`],
    ['POST batch?', { operations: [{ ...entry, type: 'put' }] }],
    ['POST increment?', { key: 'n', level: 'eventual' }],
    [`POST leases/${granted.lease}/keep-alive?`, granted],
    ['DELETE kv/back?', entry],
  ];
  for (const [line, ...body] of requests) {
    await send([`${line}&strict=1`, ...body], 400);
    await send([line, ...body], 200);
  }
});

test('refuses an entry that would lose its expiry when it is sent back', async () => {
  await send(['PUT kv/brief?ttl=1h'], 200);
  const entry = await entryOf('brief');
  await assertRefused([
    ['keepTtl', `PUT kv?${new URLSearchParams(entry)}`],
    ['expiresAtMs', 'POST batch', { operations: [{ ...entry, type: 'put' }] }],
  ]);
  await send(['POST batch', { operations: [{ ...entry, type: 'put', keepTtl: true }] }], 200);
  assert.is((await entryOf('brief')).expiresAtMs, entry.expiresAtMs);
});

test.run();
