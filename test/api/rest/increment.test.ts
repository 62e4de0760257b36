/** Counters over REST. */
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

test('REST increment adds the given amount, 1 by default, and stores the counter as text', async () => {
  assert.equal(await rest.post('increment', { key: 'visits' }), { value: 1 });
  assert.equal(await rest.post('increment', { key: 'visits', by: -5 }), { value: -4 });
  assert.equal(await rest.post('increment', { key: '/wA=', keyEncoding: 'base64', by: 2 }), { value: 2 });
  assert.is(await (await rest.request('kv/visits')).text(), '-4');
  assert.is(
    await (await rest.request(`kv?keyBase64=${Buffer.of(0xff, 0).toString('base64url')}`)).text(),
    '2',
  );
});

test('applies every concurrent REST increment, and returns a distinct sum to each', async () => {
  const sums = await Promise.all(Array.from({ length: 50 }, () => rest.post('increment', { key: 'many' })));
  assert.equal(
    sums.map(({ value }) => value).sort((a, b) => a - b),
    Array.from({ length: 50 }, (_, at) => at + 1),
  );
});

test("REST increment keeps the counter's TTL unless a new one is given", async () => {
  const expiry = async () =>
    (await rest.json('kv/brief', { headers: { accept: 'application/json' } })).expiresAtMs;
  await rest.post('increment', { key: 'brief', ttlMs: 60_000, keepTtl: true });
  const first = await expiry();
  assert.type(first, 'number');
  await rest.post('increment', { key: 'brief' });
  await rest.post('increment', { key: 'brief', ttlMs: 900_000, keepTtl: true });
  const { results } = await rest.post('txn', { then: [{ type: 'increment', key: 'brief', by: -2 }] });
  assert.equal([results, await expiry()], [[{ type: 'increment', value: 1 }], first]);
  await rest.post('increment', { key: 'brief', ttlMs: 0 }, 400);
  assert.is(await expiry(), first);
});

test('REST increment rejects a non-numeric value, an invalid key or an unknown field', async () => {
  await rest.json('kv/name', { method: 'PUT', body: 'Ann' });
  assert.match((await rest.post('increment', { key: 'name' }, 400)).detail, 'is not an integer: "Ann"');
  assert.match((await rest.post('increment', { key: 'a', by: 0.5 }, 400)).detail, 'by is 0.5, allowed:');
  assert.match(
    (await rest.post('increment', { key: 'a', expires: '5s' }, 400)).detail,
    'has no option expires',
  );
  assert.match((await rest.post('increment', {}, 400)).detail, 'key is missing');
  assert.match((await rest.post('increment', { key: '' }, 400)).detail, 'the key is empty');
  assert.is((await rest.post('increment', { key: 'k'.repeat(100_000) }, 413)).code, 'KEY_TOO_LARGE');
});

test('rounds a fractional ttlMs up in a body and in a query', async () => {
  const put = { type: 'put', key: 'part', value: '1', ttlMs: 60_000.25 };
  await rest.post('increment', { key: 'part', ttlMs: 60_000.25 });
  await rest.post('batch', { operations: [put] });
  await rest.post('txn', { then: [put] });
  await rest.post('txn', { then: [{ ...put, ttlMs: -0.25 }] }, 400);
  assert.is((await rest.json('leases?ttlMs=60000.25', { method: 'POST' })).ttlMs, 60_001);
});

test.run();
