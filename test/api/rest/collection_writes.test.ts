/** Every REST route that writes a record keeps its collection's indexes or refuses, unless it is raw. */
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import { collection } from '../../../src/layers/collections.ts';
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

const keyOf = (...parts: string[]): string => Buffer.from(encodeTuple(['collection', ...parts])).toString();
const urlOf = (...parts: string[]): string => `kv?key=${encodeURIComponent(keyOf(...parts))}`;
const putOf = (email: string): RequestInit => ({ method: 'PUT', body: JSON.stringify({ email }) });

async function filled(name: string) {
  const indexes = { email: { unique: true } };
  const users = collection<{ email: string }>(testServer.server.store, name, { indexes });
  for (const id of ['ann', 'bob']) await users.put(id, { email: id });
  await users.ready();
  return users;
}

test('keeps the indexes in a put, a delete and the delete of a tree', async () => {
  const users = await filled('kept');
  await rest.json(urlOf('kept', 'record', 'ann'), putOf('new'));
  assert.is((await users.findOne('email', 'new'))?.id, 'ann');
  await rest.json(urlOf('kept', 'record', 'eve'), putOf('bob'), 409);
  await rest.json(urlOf('kept', 'record', 'bob'), { method: 'DELETE' });
  assert.equal((await users.check()).problems, []);
  await rest.json(`tree?prefix=${encodeURIComponent(keyOf('kept', 'record'))}`, { method: 'DELETE' });
  assert.is(await testServer.server.store.count({ prefix: ['collection', 'kept', 'index'] }), 0);
});

test('refuses the writes that cannot keep the indexes', async () => {
  await filled('refused');
  const { revision } = await rest.json('status');
  const key = keyOf('refused', 'record', 'ann');
  await rest.post('batch', { operations: [{ type: 'put', key, value: '{}' }] }, 400);
  await rest.post('txn', { then: [], else: [{ type: 'txn', then: [{ type: 'delete', key }] }] }, 400);
  await rest.post('txn', { then: [{ type: 'deleteRange', prefix: keyOf('refused', 'record') }] }, 400);
  await rest.post('increment', { key: keyOf('refused', 'record', 'count') }, 400);
  await rest.json(`${urlOf('refused', 'record', 'ann')}&appendRevision`, putOf('new'), 400);
  await rest.json(urlOf('refused', 'index', 'email', 'ann'), { method: 'DELETE' }, 400);
  await rest.json(`${urlOf('refused', 'record', 'ann')}&raw&keepIndexes`, putOf('new'), 400);
  assert.is((await rest.json('status')).revision, revision);
});

test("refuses a put when its key is the text of a record's tuple", async () => {
  const url = `kv/${encodeURIComponent('["collection", "users", "record", "ann"]')}`;
  assert.match(JSON.stringify(await rest.json(url, putOf('new'), 400)), 'keyBase64');
  await rest.json(`${url}?raw`, putOf('new'));
});

test('bypasses the indexes when the request says that it is raw', async () => {
  const users = await filled('raw');
  await rest.json(`${urlOf('raw', 'record', 'a')}&raw`, putOf('ann'));
  await rest.json(`${urlOf('raw', 'record', 'b')}&keepIndexes=false`, putOf('ann'));
  const put = (id: string) => [{ type: 'put', key: keyOf('raw', 'record', id), value: '{"email":"ann"}' }];
  await rest.post('batch', { operations: put('c'), raw: true });
  await rest.post('txn', { then: put('d'), raw: true });
  for (const id of 'abcd') assert.equal(await users.get(id), { email: 'ann' });
  assert.equal(await rest.post('increment', { key: keyOf('raw', 'record', 'n'), raw: true }), { value: 1 });
});

test('names the new key when REST appends a revision to a tuple or a text', async () => {
  const { store } = testServer.server;
  const digits = (revision: number): string => String(revision).padStart(16, '0');
  const textOf = (...parts: string[]): string => Buffer.from(encodeTuple(parts)).toString();
  const put = { type: 'put', key: textOf('events', 'acme'), value: 'v', appendRevision: true };
  const plain = { type: 'put', key: 'plain', value: 'v' };
  const one = await rest.json(`kv?key=${encodeURIComponent(put.key)}&appendRevision`, putOf('v'));
  const batch = await rest.post('batch', { operations: [plain, put, { ...put, key: 'mail/' }] });
  const compare = [{ key: 'absent', exists: true }];
  const txn = await rest.post('txn', { compare, then: [plain], else: [{ type: 'txn', then: [put] }] });
  const keys = [one, batch, txn].map(({ revision }) => textOf('events', 'acme', digits(revision)));
  assert.is(one.key, keys[0]);
  for (const key of keys) assert.is((await store.getEntry(key))?.version, 1);
  assert.ok(await store.getEntry(`mail/${digits(batch.revision)}`));
  // These bytes are also the tuple of one number.
  const { key, revision } = await rest.json('kv/!mailbox/?appendRevision', putOf('v'));
  assert.is(key, `!mailbox/${digits(revision)}`);
});

test.run();
