/** Tests that a write retried with the same `Idempotency-Key` is applied once. */
import * as assert from 'uvu/assert';
import { writeIdOf } from '../../../src/service/write_key.ts';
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

const openSession = async (): Promise<number> => (await rest.post('sessions')).session;
const revision = (): number => testServer.server.service.status().revision;

/**
 * Sends a request several times and asserts that the repeats return the same response and change no visible
 * state.
 */
async function sendRepeatedly(
  path: string,
  options: RequestInit,
  key: string,
): Promise<{ status: number; body: Record<string, unknown> }> {
  const request = { ...options, headers: { ...options.headers, 'idempotency-key': key } };
  const shown = async () => {
    const response = await rest.request(path, request);
    return { status: response.status, etag: response.headers.get('etag'), body: await response.json() };
  };
  const first = await shown();
  const after = revision();
  assert.equal(await Promise.all([shown(), shown()]), [first, first], path);
  assert.is(revision(), after, `${path} was applied again`);
  return first as { status: number; body: Record<string, unknown> };
}

test('applies each kind of write once per Idempotency-Key, and repeats its response', async () => {
  const session = await openSession();
  let sequence = 0;
  const write = (path: string, options: RequestInit) =>
    sendRepeatedly(path, options, `${session}.${++sequence}`);
  const post = (path: string, body?: object) =>
    write(path, { method: 'POST', ...(body && { body: JSON.stringify(body) }) });
  const put = (path: string, headers = {}) => write(path, { method: 'PUT', body: 'x', headers });

  assert.is((await put('kv/a')).status, 200);
  assert.is((await put('kv/b', { 'if-none-match': '*' })).status, 200);
  assert.is((await put('kv/b', { 'if-none-match': '*' })).status, 412);
  assert.is((await write('kv/b', { method: 'DELETE', headers: { 'if-match': '*' } })).status, 200);
  assert.is((await write('kv/a', { method: 'DELETE' })).status, 200);
  assert.is((await write('kv/a', { method: 'DELETE' })).status, 404);
  const operations = [{ type: 'put', key: 'c', value: '1' }];
  assert.is((await post('batch', { operations })).body['succeeded'], true);
  const compare = [{ key: 'c', version: 1 }];
  assert.is((await post('txn', { compare, then: operations })).body['succeeded'], true);
  assert.is((await post('txn', { compare, then: operations })).body['succeeded'], false);
  const { body } = await post('leases?ttl=1m');
  assert.is((await put(`kv/leased?lease=${body['lease']}`)).status, 200);
  assert.is((await write(`leases/${body['lease']}`, { method: 'DELETE' })).status, 200);
  assert.equal((await rest.json('leases')).leases, []);
});

test('keeps the responses of the last 1,000 writes for idempotent retries', async () => {
  const session = await openSession();
  const put = (sequence: number, status: number) =>
    rest.json(
      'kv/old',
      { method: 'PUT', body: 'x', headers: { 'idempotency-key': `${session}.${sequence}` } },
      status,
    );
  const first = await put(1, 200);
  await put(1_000, 200);
  assert.equal(await put(1, 200), first);
  await put(1_001, 200);
  const late = await put(1, 410);
  assert.equal([late.code, late.maybeApplied], ['SESSION_EXPIRED', true]);
  assert.equal(writeIdOf('7.5000', 100), { session: 7, sequence: 5_000, acknowledgedBelow: 4_901 });
});

test('rejects an Idempotency-Key that is malformed, reused or of an unknown session', async () => {
  const session = await openSession();
  const write = (key: string, status: number, method = 'PUT') =>
    rest.json(
      'kv/never',
      { method, ...(method === 'PUT' && { body: 'x' }), headers: { 'idempotency-key': key } },
      status,
    );
  for (const key of [
    '',
    '7',
    `${session}.0`,
    `0.1`,
    `${session}.1.2`,
    'a uuid',
    `${session}.9999999999999999`,
  ])
    assert.match((await write(key, 400)).detail, 'expected SESSION.SEQUENCE');
  assert.match(
    (await write('999999999.1', 410)).detail,
    'unknown or expired session 999999999; open a new session',
  );
  await write(`${session}.1`, 404, 'DELETE');
  assert.match((await write(`${session}.1`, 400)).detail, 'was already used for a different write');
  await rest.json(`sessions/${session}`, { method: 'DELETE' });
  assert.is((await write(`${session}.2`, 410)).code, 'SESSION_EXPIRED');
  await rest.json('kv/never', {}, 404);
});

test('rejects an Idempotency-Key on a write that does not support it', async () => {
  const headers = { 'idempotency-key': '1.1' };
  const request = { method: 'POST', body: '{"key":"n"}', headers };
  assert.match(
    (await rest.json('increment', request, 400)).detail,
    'POST /v1/increment does not support Idempotency-Key',
  );
  assert.is((await rest.request('status', { headers })).status, 200);
});

test.run();
