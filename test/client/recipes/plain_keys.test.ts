/** Tests that only queue entries hold a lock or lead an election, whatever else is stored below its name. */
import * as assert from 'uvu/assert';
import { jsonCodec, type Store, stringCodec } from '../../../src/index.ts';
import { startTestServer, type TestServer } from '../../api/conformance/one_server.ts';
import { RestClient } from '../../api/rest/rest_client.ts';
import { base64 } from '../../support/bytes.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { pending, until } from '../../support/waiting.ts';

const SOON = { timeoutMs: 5_000 };
let server: TestServer;
let store: Store<string, string>;
let rest: RestClient;
test.before(async () => {
  server = await startTestServer();
  store = server.embedded().withCodec(stringCodec);
  rest = new RestClient(server.tcp);
});
test.after(async () => {
  await store.close();
  await server.stop();
});

/** Stores a plain key, a leased key and the entry of another lock below `name`. */
async function putDataBelow(name: string): Promise<void> {
  await store.put(`${name}/1`, 'plain');
  await store.put(`${name}/session`, 'leased', { lease: (await store.leases.grant({ ttlMs: 60_000 })).id });
  await store.lock(`${name}/nested`, SOON);
}

async function etcd(path: string, body: object): Promise<{ message?: string; kv?: { value: string } }> {
  const init = { method: 'POST', body: JSON.stringify(body), signal: AbortSignal.timeout(SOON.timeoutMs) };
  return (await (await fetch(`http://${server.etcd}/v3/${path}`, init)).json()) as object;
}

test('a lock stays exclusive and ordered when many unrelated keys share its prefix', async () => {
  await putDataBelow('many');
  const fill = (prefix: string) =>
    store.batch(Array.from({ length: 1_100 }, (_, i) => ({ type: 'put', key: prefix + i, value: '' })));
  await fill('many/!');
  const first = await store.lock('many', SOON);
  await fill('many/~');
  const second = store.lock('many');
  assert.ok(await pending(second));
  await store.put('many/late', 'x');
  const third = store.lock('many');
  assert.ok(await pending(third));
  await first.release();
  const held = await second;
  assert.ok(await pending(third));
  await held.release();
  await (await third).release();
  assert.is(await store.count({ prefix: 'many/' }), 2_204);
});

test('an election ignores ordinary keys under its prefix', async () => {
  await putDataBelow('office');
  const election = store.election('office');
  assert.is(await election.leader(), undefined);
  const leaders = election.observe()[Symbol.asyncIterator]();
  const first = leaders.next();
  await store.put('office/2', 'plain');
  const leadership = await election.campaign('ada', SOON);
  assert.equal([(await first).value.value, (await election.leader())?.value], ['ada', 'ada']);
  await leadership.resign();
  await election.campaign('grace', SOON);
  assert.is((await leaders.next()).value.value, 'grace');
  await leaders.return?.();
});

test("the REST and etcd lock APIs ignore ordinary keys under the lock's prefix", async () => {
  for (const name of ['rest', 'etcd-lock', 'etcd-office']) await putDataBelow(name);
  await rest.json('elections/rest', {}, 404);
  await rest.json('locks/rest?lease=1', { method: 'DELETE' }, 404);
  assert.is(await store.get('rest/1'), 'plain');
  const { key } = await rest.post('locks/rest?wait=0');
  assert.is((await rest.json('elections/rest')).key, key);
  assert.is((await etcd('lock/lock', { name: base64('etcd-lock') })).message, undefined);
  const name = base64('etcd-office');
  assert.is((await etcd('election/leader', { name })).message, 'election: no leader');
  await etcd('election/campaign', { name, value: base64('ada') });
  assert.is((await etcd('election/leader', { name })).kv?.value, base64('ada'));
});

test('a lock reports, and does not overwrite, an ordinary key that has the name of its entry', async () => {
  await store.put('order/7', 'plain');
  const lease = await store.leases.keepAlive((await store.leases.grant({ ttlMs: 60_000, id: 7n })).id);
  assert.match((await rejects(store.lock('order', { lease }), 'INVALID_ARGUMENT')).message, 'order/7');
  assert.is(await store.get('order/7'), 'plain');
});

test('a lock waits for an entry whose lease ID is decimal, unsigned or zero-padded', async () => {
  const { id: lease } = await store.leases.grant({ ttlMs: 60_000, id: -27n });
  const { id: positive } = await store.leases.grant({ ttlMs: 60_000, id: 27n });
  const spellings = { '-1b': lease, ffffffffffffffe5: lease, 27: positive, '000000000000001B': positive };
  for (const [spelling, id] of Object.entries(spellings)) {
    await store.put(`foreign/${spelling}`, '', { lease: id });
    await rest.post('locks/foreign?wait=0', undefined, 504);
    await store.delete(`foreign/${spelling}`);
  }
});

test("passes a lock to the next waiter when a put detaches the holder's key from its lease", async () => {
  const first = await store.lock('detached');
  const second = store.lock('detached', SOON);
  await until(async () => (await store.count({ prefix: 'detached/' })) === 2);
  await store.put(first.key, 'plain');
  assert.ok((await second).fence > first.fence);
  await until(() => first.signal.aborted);
});

test('rejects a lock or election name that far exceeds the key size limit', async () => {
  const name = base64('n'.repeat(500_000));
  for (const path of ['lock/lock', 'election/leader'])
    assert.match((await etcd(path, { name })).message ?? '', /too large|bytes/, path);
});

test('checks the name of a lock once while a lease takes it repeatedly', async () => {
  using lease = await store.leases.keepAlive(await store.leases.grant({ ttlMs: 60_000 }));
  await (await store.lock('repeated', { lease })).release();
  await store.batch(['repeated', 'other'].map((key) => ({ type: 'put', key, value: 'data' })));
  await (await store.lock('repeated', { lease })).release();
  for (const _ of ['first', 'again']) await rejects(store.lock('other', { lease }), 'INVALID_ARGUMENT');
});

test('refuses a name that is a key, except over the API of etcd', async () => {
  await store.put('user/1', 'Ada');
  await store.put(['user', 1], 'Ada');
  using lease = await store.leases.keepAlive(await store.leases.grant({ ttlMs: 60_000 }));
  for (const take of [
    () => store.lock('user/1'),
    () => store.lock('user/1', { lease, timeoutMs: 0 }),
    () => store.lock(['user', 1]),
    () => store.withPrefix('user/').lock('1'),
    () => store.election('user/1').campaign('me'),
  ])
    assert.match((await rejects(take, 'INVALID_ARGUMENT')).message, 'locks/');
  for (const path of ['locks', 'elections']) await rest.json(`${path}/user%2F1`, { method: 'POST' }, 400);
  assert.is(await store.count('user/'), 1);
  assert.is((await etcd('lock/lock', { name: base64('user/1') })).message, undefined);
});

test('names the lock when its key cannot be decoded', async () => {
  const [json, tuples] = [store.withCodec(jsonCodec()), store.withTupleKeys()];
  const changes = json.watch({ prefix: 'order/' })[Symbol.asyncIterator]().next();
  const watched = rejects(changes, 'INVALID_ARGUMENT');
  await using _ = await store.lock('order/1');
  await using __ = await store.lock(['order', 1]);
  for (const { message } of [await watched, await rejects(json.range('order/'), 'INVALID_ARGUMENT')])
    assert.match(message, 'lock or election "order/1"');
  for (const keysOnly of [false, true]) {
    const { message } = await rejects(tuples.range(['order'], { keysOnly }), 'UNSUPPORTED');
    assert.match(message, 'lock or election ["order", 1]');
  }
});

test.run();
