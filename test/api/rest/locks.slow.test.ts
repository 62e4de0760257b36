/**
 * Tests locks and elections over REST: mutual exclusion, FIFO order, and cleanup after waiters that give up.
 */
// waits: for leases to end
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

let testServer: TestServer;
let rest: RestClient;
test.before(async () => {
  testServer = await startTestServer();
  rest = new RestClient(testServer.tcp);
});
test.after(() => testServer.stop());

const remove = (path: string, status = 200) => rest.json(path, { method: 'DELETE' }, status);
const queueLength = async (name: string): Promise<number> =>
  (await rest.json(`kv?prefix=${name}/&keysOnly`)).entries.length;
const waitForQueueLength = (name: string, count: number) =>
  eventually(`${count} places of ${name}`, async () =>
    (await queueLength(name)) === count ? true : undefined,
  );

test('passes a REST lock to the next waiter when the holder releases it', async () => {
  const first = await rest.post('locks/jobs/daily?ttl=30s');
  assert.equal(first.key, `jobs/daily/${first.lease}`);
  assert.is((await rest.json(`leases/${first.lease}`)).ttlMs, 30_000);
  const second = rest.post('locks/jobs/daily?ttl=30s&wait=20s');
  await waitForQueueLength('jobs/daily', 2);
  assert.is((await rest.post('locks/jobs/daily?wait=50ms', undefined, 504)).code, 'TIMEOUT');
  assert.is((await rest.post('locks/jobs/daily?wait=0', undefined, 504)).code, 'TIMEOUT');
  await waitForQueueLength('jobs/daily', 2);
  await remove(`locks/jobs/daily?lease=${first.lease}`);
  const { lease, revision } = await second;
  assert.ok(revision > first.revision);
  assert.is((await remove(`locks/jobs/daily?lease=${first.lease}`, 404)).code, 'NOT_FOUND');
  // Revoking a lease releases its lock.
  await remove(`leases/${lease}`);
  assert.is(await queueLength('jobs/daily'), 0);
  await rest.post('locks/jobs/daily?wait=0');
});

test('removes a waiter from the lock queue when its REST client disconnects', async () => {
  const { lease } = await rest.post('locks/busy');
  const hangUp = new AbortController();
  const gone = rest
    .request('locks/busy', { method: 'POST', signal: hangUp.signal })
    .catch((error: Error) => error.name);
  await waitForQueueLength('busy', 2);
  hangUp.abort();
  assert.is(await gone, 'AbortError');
  await waitForQueueLength('busy', 1);
  await eventually('its lease has ended', async () => {
    const { leases } = await rest.json('leases');
    return leases.at(-1) === lease ? true : undefined;
  });
});

test('keeps the lease of a lock waiter alive while its REST client waits', async () => {
  const { lease } = await rest.post('locks/long');
  const second = rest.post('locks/long?ttl=1s&wait=20s');
  await waitForQueueLength('long', 2);
  // This lease has the same TTL but starts later. Once it expires, the waiter's lease would have expired too
  // without keep-alives.
  const younger = (await rest.post('leases?ttl=1s')).lease;
  await eventually('the lease that nobody keeps alive has ended', async () => {
    const { leases } = await rest.json('leases');
    return leases.includes(younger) ? undefined : true;
  });
  await remove(`locks/long?lease=${lease}`);
  assert.is((await second).key, `long/${(await second).lease}`);
});

test('returns 503 with Retry-After to REST lock waiters when the node shuts down', async () => {
  const other = await startTestServer();
  const client = new RestClient(other.tcp);
  await client.post('locks/a');
  const second = client.request('locks/a', { method: 'POST' });
  await eventually('two places', async () =>
    (await client.json('kv?prefix=a/')).entries.length === 2 ? true : undefined,
  );
  await other.stop();
  const response = await second;
  assert.equal([response.status, response.headers.get('retry-after')], [503, '1']);
});

test('library clients and REST clients wait in the same lock queue', async () => {
  const store = testServer.embedded();
  const lock = await store.lock('shared');
  const waits = rest.post('locks/shared?wait=20s');
  await waitForQueueLength('shared', 2);
  await lock.release();
  await waits;
  await store.close();
});

test('queues a lease only once when a REST client repeats its lock request', async () => {
  const { lease } = await rest.post('leases?ttl=1m');
  const place = await rest.post(`locks/mine?lease=${lease}`);
  assert.equal(await rest.post(`locks/mine?lease=${lease}`), place);
  assert.match(
    (await rest.post(`locks/mine?lease=${lease}&ttl=5s`, undefined, 400)).detail,
    'either lease or ttl',
  );
  assert.is((await rest.post('locks/mine?lease=77', undefined, 404)).code, 'LEASE_NOT_FOUND');
  await remove(`locks/mine?lease=${lease}`);
  assert.is((await rest.json(`leases/${lease}`)).keys.length, 0);
});

test('a REST election leader proclaims and resigns, and the next candidate takes over', async () => {
  const path = 'elections/primary';
  const campaign = (body: string) => rest.json(`${path}?ttl=30s&wait=20s`, { method: 'POST', body });
  assert.is((await rest.json(path, {}, 404)).detail, 'the election has no leader');
  const first = await campaign('10.0.0.1');
  const second = campaign('10.0.0.2');
  await waitForQueueLength('primary', 2);
  const leader = await rest.json(path);
  assert.equal(
    [leader.value, leader.lease, leader.createRevision],
    ['10.0.0.1', first.lease, first.revision],
  );
  const proclaim = (lease: string, status: number) =>
    rest.json(`${path}?lease=${lease}`, { method: 'PUT', body: '10.0.0.3' }, status);
  await proclaim(first.lease, 200);
  assert.is((await rest.json(path)).value, '10.0.0.3');
  await remove(`${path}?lease=${first.lease}`);
  assert.is((await proclaim(first.lease, 409)).code, 'NOT_ELECTED');
  const { lease } = await second;
  assert.equal((await rest.json(path)).lease, lease);
});

test.run();
