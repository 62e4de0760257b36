/** Tests the REST door of a real node with `fetch`. */
import { writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { open } from '../../../src/embedded/open.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, kvorum, type ServedNode, serve, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { RestClient } from './rest_client.ts';

let node: ServedNode;
test.before(async () => {
  const [clientPort, peerPort] = await freePorts(2);
  node = await serve({ data: `${temporaryDirectory()}/node`, clientPort: clientPort!, peerPort: peerPort! });
});
test.after(async () => {
  await node.command.stop();
  await killAll();
});

const sendRequest = (path: string, options?: RequestInit) =>
  new RestClient(node.endpoint).request(path, options);
const json = (path: string, options?: RequestInit, status?: number) =>
  new RestClient(node.endpoint).json(path, options, status);

test('REST GET returns the bytes that were PUT, with the revision as ETag', async () => {
  const body = Uint8Array.from({ length: 1_000 }, (_, i) => i);
  const put = await sendRequest('kv/files/logo%20%C3%BC.png', { method: 'PUT', body });
  const { revision } = (await put.json()) as { revision: number };
  assert.is(put.headers.get('etag'), `"${revision}"`);
  const got = await sendRequest('kv/files/logo%20%C3%BC.png');
  assert.equal(new Uint8Array(await got.arrayBuffer()), body);
  assert.is(got.headers.get('etag'), `"${revision}"`);
  const head = await sendRequest('kv/files/logo%20%C3%BC.png', { method: 'HEAD' });
  assert.equal([head.status, head.headers.get('content-length')], [200, '1000']);
  const unchanged = await sendRequest('kv/files/logo%20%C3%BC.png', {
    headers: { 'if-none-match': `"${revision}"` },
  });
  assert.is(unchanged.status, 304);
  const entry = await json('kv?key=files/logo%20%C3%BC.png', { headers: { accept: 'application/json' } });
  assert.equal([entry.key, entry.valueEncoding, entry.modRevision], ['files/logo ü.png', 'base64', revision]);
  assert.is((await json('kv/files/logo%20%C3%BC.png', { method: 'DELETE' })).revision, revision + 1);
  const missing = await json('kv/files/logo%20%C3%BC.png', {}, 404);
  assert.equal([missing.code, missing.retryable], ['NOT_FOUND', false]);
  await json('kv/files/logo%20%C3%BC.png', { method: 'DELETE' }, 404);
});

test('accepts a binary key through the keyBase64 query parameter', async () => {
  const key = Buffer.of(0xff, 0, 0x2f).toString('base64url');
  await json(`kv?keyBase64=${key}`, { method: 'PUT', body: 'x' });
  const entry = await json(`kv?keyBase64=${key}`, { headers: { accept: 'application/json' } });
  assert.equal([entry.key, entry.keyEncoding, entry.value], ['/wAv', 'base64', 'x']);
  await json(`kv?keyBase64=${key}`, { method: 'DELETE' });
  assert.match((await json('kv/%ff', {}, 400)).detail, 'keyBase64');
});

test('conditional headers turn a REST write into a compare-and-set', async () => {
  const put = (headers: Record<string, string>, status: number) =>
    json('kv/counter', { method: 'PUT', body: '1', headers }, status);
  const { revision } = await put({ 'if-none-match': '*' }, 200);
  await put({ 'if-none-match': '*' }, 412);
  const next = await put({ 'if-match': `"${revision}"` }, 200);
  const late = await sendRequest('kv/counter', {
    method: 'PUT',
    body: '2',
    headers: { 'if-match': `"${revision}"` },
  });
  assert.equal([late.status, late.headers.get('etag')], [412, `"${next.revision}"`]);
  await json('kv/counter', { method: 'DELETE', headers: { 'if-match': `"${revision}"` } }, 412);
  await json('kv/counter', { method: 'DELETE', headers: { 'if-match': '*' } });
  await put({ 'if-match': '*' }, 412);
  await put({ 'if-match': 'W/"7"' }, 412);
});

test('pages through a REST range at one revision, forwards and backwards', async () => {
  for (const name of ['a', 'b', 'c', 'd']) await json(`kv/list/${name}`, { method: 'PUT', body: name });
  const walk = async (query: string): Promise<string[]> => {
    const keys: string[] = [];
    let cursor: string | undefined;
    do {
      const more = cursor === undefined ? '' : `&cursor=${cursor}`;
      const page = await json(`kv?${query}&limit=3${more}`);
      keys.push(...page.entries.map(({ key, value }: { key: string; value?: string }) => `${key}=${value}`));
      // This write must not appear in later pages.
      await json('kv/list/e', { method: 'PUT', body: 'late' });
      cursor = page.cursor;
    } while (cursor !== undefined);
    await json('kv/list/e', { method: 'DELETE' });
    return keys;
  };
  const all = ['list/a=a', 'list/b=b', 'list/c=c', 'list/d=d'];
  assert.equal(await walk('prefix=list/'), all);
  assert.equal(await walk('prefix=list/&reverse=1'), all.toReversed());
  assert.equal(await walk('start=list/b&end=list/d&keysOnly'), ['list/b=undefined', 'list/c=undefined']);
  assert.match((await json('kv?cursor=mine', {}, 400)).detail, 'invalid cursor');
  assert.match((await json('kv?prefix=a&start=b', {}, 400)).detail, 'either prefix or start and end');
});

test('expires a value by TTL and reads past revisions over REST', async () => {
  const { revision } = await json('kv/past?ttl=1h', { method: 'PUT', body: 'old' });
  await json('kv/past', { method: 'PUT', body: 'new' });
  assert.is(await (await sendRequest(`kv/past?revision=${revision}`)).text(), 'old');
  const entry = await json(`kv/past?revision=${revision}`, { headers: { accept: 'application/json' } });
  assert.ok(entry.expiresAtMs > Date.now() + 3_000_000);
  assert.match((await json('kv/past?ttl=soon', { method: 'PUT', body: 'x' }, 400)).detail, /ttl is "soon"/);
  assert.is((await json('kv/past?revision=99999999', {}, 400)).code, 'FUTURE_REVISION');
});

test('runs REST transactions and batches with binary values and conditions', async () => {
  const post = (path: string, body: object, status = 200) =>
    json(path, { method: 'POST', body: JSON.stringify(body) }, status);
  const operations = [
    { type: 'put', key: 'txn/a', value: 'text' },
    { type: 'put', key: 'txn/b', value: '/wA=', valueEncoding: 'base64', ttlMs: 60_000 },
  ];
  assert.is((await post('batch', { operations })).succeeded, true);
  assert.equal(new Uint8Array(await (await sendRequest('kv/txn/b')).arrayBuffer()), Uint8Array.of(0xff, 0));
  const request = {
    compare: [{ key: 'txn/a', value: 'text' }],
    then: [
      { type: 'put', key: 'txn/a', value: 'new', prevKv: true },
      { type: 'range', prefix: 'txn/', keysOnly: true },
    ],
    else: [{ type: 'get', key: 'txn/a' }],
  };
  const done = await post('txn', request);
  assert.equal([done.succeeded, done.results[0].previous.value, done.results[1].count], [true, 'text', 2]);
  const late = await post('txn', request);
  assert.equal([late.succeeded, late.results[0].entries[0].value], [false, 'new']);
  assert.match(
    (await post('txn', { then: [{ type: 'deleteRange', prefixx: 'txn/' }] }, 400)).detail,
    /use prefix/,
  );
  assert.match(
    (await post('txn', { then: [5] }, 400)).detail,
    'then.0 is 5, allowed: a value of type object',
  );
  assert.match((await post('batch', [], 400)).detail, 'allowed: a value of type object');
  assert.match((await json('txn', { method: 'POST', body: '{' }, 400)).detail, 'not valid JSON');
});

test('renews, inspects and revokes a lease over REST, and deletes its keys with it', async () => {
  const post = (path: string, status = 200) => json(path, { method: 'POST' }, status);
  const { lease, ttlMs } = await post('leases?ttl=1h');
  assert.is(ttlMs, 3_600_000);
  const { revision } = await json(`kv/leased?lease=${lease}`, { method: 'PUT', body: 'x' });
  const entry = await json('kv/leased', { headers: { accept: 'application/json' } });
  assert.equal([entry.lease, entry.modRevision], [lease, revision]);
  assert.equal(await post(`leases/${lease}/keep-alive`), { lease, ttlMs });
  const found = await json(`leases/${lease}`);
  assert.equal([found.keys, found.ttlMs], [[{ key: 'leased' }], ttlMs]);
  assert.ok(found.remainingMs > ttlMs / 2 && found.remainingMs <= ttlMs);
  assert.is((await post('leases?ttl=1m&id=c0ffee')).lease, 'c0ffee');
  assert.equal((await json('leases')).leases, [lease, 'c0ffee']);
  assert.is((await json(`leases/${lease}`, { method: 'DELETE' })).revision, revision + 1);
  await json('kv/leased', {}, 404);
  for (const again of [`leases/${lease}`, `leases/${lease}/keep-alive`]) {
    const options = { method: again.endsWith('alive') ? 'POST' : 'GET' };
    assert.is((await json(again, options, 404)).code, 'LEASE_NOT_FOUND');
  }
  assert.is((await json(`leases/${lease}`, { method: 'DELETE' }, 404)).code, 'LEASE_NOT_FOUND');
  assert.is((await json(`kv/a?lease=${lease}`, { method: 'PUT', body: 'x' }, 404)).code, 'LEASE_NOT_FOUND');
  assert.match((await post('leases', 400)).detail, /\?ttl=30s/);
  assert.match((await post('leases?ttl=0', 400)).detail, /ttl is "?0/);
  assert.match((await json('leases/0', {}, 400)).detail, 'not 0');
  for (const path of ['leases', 'leases/1', 'leases/1/keep-alive'])
    await json(path, { method: 'PUT', body: 'x' }, 405);
});

test('restores a store from a snapshot downloaded over REST', async () => {
  await json('kv/saved', { method: 'PUT', body: 'x'.repeat(3_000_000) });
  const response = await sendRequest('snapshot');
  const bytes = new Uint8Array(await response.arrayBuffer());
  assert.is(response.headers.get('content-length'), String(bytes.length));
  const directory = temporaryDirectory();
  writeFileSync(`${directory}/file`, bytes);
  const restored = await kvorum(['restore', `${directory}/file`, '--data', `${directory}/data`]);
  assert.is(restored.status, 0, restored.stderr);
  const store = await open({ path: `${directory}/data` });
  assert.is((await store.get('saved'))?.length, 3_000_000);
  await store.close();
});

test('reports node status and cluster members over REST', async () => {
  assert.is((await json('status')).role, 'leader');
  assert.is((await json('members')).members.length, 1);
  await json('status', { method: 'POST' }, 405);
});

test('a REST watch delivers each revision once, and resumes after a disconnect', async () => {
  const { revision } = await json('kv/seen/1', { method: 'PUT', body: 'one' });
  const store = await connect({ endpoints: [node.endpoint] });
  await store.batch([
    { type: 'put', key: 'seen/2', value: 'two' },
    { type: 'delete', key: 'seen/1' },
  ]);
  await store.close();
  const read = async (path: string, headers: Record<string, string>, messages: number) => {
    const stop = new AbortController();
    const response = await sendRequest(path, { headers, signal: stop.signal });
    assert.is(response.headers.get('content-type'), 'text/event-stream');
    let text = '';
    for await (const part of response.body!.pipeThrough(new TextDecoderStream())) {
      text += part;
      if ((text.match(/^data: .*\n/gm) ?? []).length >= messages) break;
    }
    stop.abort();
    return [...text.matchAll(/^id: (\d+)\ndata: (.*)$/gm)].map(([, id, data]) => [
      Number(id),
      JSON.parse(data!),
    ]);
  };
  const told = await read(`watch?prefix=seen/&from=${revision}`, {}, 2);
  assert.equal(
    told.map(([id, { events }]) => [
      id,
      events.map(({ type, key }: Record<string, string>) => `${type} ${key}`),
    ]),
    [
      [revision, ['put seen/1']],
      [revision + 1, ['put seen/2', 'delete seen/1']],
    ],
  );
  const rest = await read('watch?prefix=seen/', { 'last-event-id': String(revision) }, 1);
  assert.equal(
    rest.map(([id]) => id),
    [revision + 1],
  );
});

test('denies REST requests without permission, and accepts a token instead of a password', async () => {
  const flags = ['--endpoints', node.endpoint];
  for (const args of [
    ['user', 'add', 'root', '--password', 'secret'],
    ['user', 'grant-role', 'root', 'root'],
    ['auth', 'enable'],
  ])
    assert.is((await kvorum([...args, ...flags])).status, 0);
  const basic = (pair: string) => ({ authorization: `Basic ${Buffer.from(pair).toString('base64')}` });
  const refused = await sendRequest('kv/past');
  assert.equal([refused.status, refused.headers.get('www-authenticate')], [401, 'Basic realm="kvorum"']);
  assert.is((await json('kv/past', { headers: basic('root:guess') }, 401)).code, 'AUTH_FAILED');
  assert.is(await (await sendRequest('kv/past', { headers: basic('root:secret') })).text(), 'new');
  const { token } = await json('login', { method: 'POST', headers: basic('root:secret') });
  const post = (path: string, headers: Record<string, string>, status: number, body?: string) =>
    json(path, { method: 'POST', headers, ...(body && { body }) }, status);
  const [known, sum] = [{ authorization: `Bearer ${token}` }, '{"key":"sum"}'];
  await post('increment', {}, 401, sum);
  assert.is((await post('increment', known, 200, sum)).value, 1);
  await post('locks/a', {}, 401);
  const { lease } = await post('locks/a', known, 200);
  await json(`locks/a?lease=${lease}`, { method: 'DELETE' }, 401);
  // Only the owner of a session can use it.
  const { session } = await post('sessions', known, 200);
  const write = (key: string, headers: Record<string, string>, status: number) =>
    json(
      `kv/${key}`,
      { method: 'PUT', body: 'x', headers: { ...headers, 'idempotency-key': `${session}.1` } },
      status,
    );
  await write('own', known, 200);
  await write('own', {}, 401);
  assert.is(
    await (await sendRequest('kv/past', { headers: { authorization: `Bearer ${token}` } })).text(),
    'new',
  );
  assert.is(
    (await json('kv/past', { headers: { authorization: 'Bearer x.1' } }, 401)).code,
    'UNAUTHENTICATED',
  );
});

test('returns 404 for an unknown REST path and 405 for an unsupported method', async () => {
  assert.match((await json('nothing', {}, 404)).detail, 'no route for /v1/nothing');
  assert.is((await sendRequest('kv/a', { method: 'POST' })).headers.get('allow'), 'GET, HEAD, PUT, DELETE');
  await json('kv', { method: 'PUT', body: 'x' }, 405);
});

test.run();
