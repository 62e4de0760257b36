/** Tests the REST routes that show the cluster, leases, locks and queues in bounded pages. */
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { queue } from '../../../src/layers/queue.ts';
import { REPLICA_READER } from '../../../src/wire/client/log_page_codec.ts';
import { test } from '../../support/suite.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

let server: TestServer;
let rest: RestClient;
let store: Store;
test.before.each(async () => {
  server = await startTestServer();
  rest = new RestClient(server.tcp);
  store = server.embedded();
});
test.after.each(async () => {
  await store.close();
  await server.stop();
});

/** queues.slow.test.ts covers the other fields. */
const countsOf = ({ lagMs: _, overdueSchedules: __, activity: ___, ...counts }: Record<string, unknown>) =>
  counts;

async function pagesOf(path: string) {
  const pages = [await rest.json(path)];
  while (pages.at(-1).cursor !== undefined)
    pages.push(await rest.json(`${path}&cursor=${pages.at(-1).cursor}`));
  return pages;
}

test('reports the backup that is furthest behind, and no replica, when several read the log', async () => {
  const read = (reader: string, archived: number) =>
    server.server.service.archiveLog({ from: archived + 1, archived, reader, maxBytes: 1, waitMs: 0 });
  await store.put('a', '1');
  await read(REPLICA_READER, 0);
  const { node, leader, backup } = await rest.json('cluster');
  assert.equal([leader, backup], [node, undefined]);
  await read('slow', 0);
  const last = server.server.service.status().commitIndex;
  await read('fast', last - 1);
  assert.is((await rest.json('cluster')).backup.lagEntries, last - 1);
  await read('slow', last - 1);
  assert.is((await rest.json('cluster')).backup.lagEntries, 0);
});

test('pages through the leases in ID order when a limit is given', async () => {
  for (const id of ['5', 'ffffffffffffffff', '9', '2', '7']) await rest.post(`leases?ttl=1h&id=${id}`);
  const pages = await pagesOf('leases?limit=2');
  assert.equal(
    pages.map(({ leases }) => leases.map((id: string) => id.replace(/^0+/, ''))),
    [['ffffffffffffffff', '2'], ['5', '7'], ['9']],
  );
  const [{ lease, ttlMs, remainingMs }] = pages[2].times;
  assert.equal([pages[2].count, lease, ttlMs, remainingMs > 0], [5, pages[2].leases[0], 3_600_000, true]);
  assert.equal(Object.keys(await rest.json('leases')), ['revision', 'leases']);
  for (const limit of [0, 101])
    assert.match((await rest.json(`leases?limit=${limit}`, {}, 400)).detail, '1 to 100');
});

test('finds every contender and no other key when the search for locks takes several pages', async () => {
  const { lease, key } = await rest.post('locks/a');
  await rest.json(`kv/a/data?lease=${lease}`, { method: 'PUT' });
  for (let at = 0; at < 21; at++)
    await store.batch(
      Array.from({ length: 1_000 }, (_, n) => ({ type: 'put', key: `m/${at}/${n}`, value: '' })),
    );
  const last = await rest.post('elections/z/z');
  const keysOf = async (prefix: string) =>
    (await pagesOf(`locks?prefix=${prefix}`)).map(({ entries }) =>
      entries.map((entry: { key: string }) => entry.key),
    );
  assert.equal(await keysOf(''), [[key], [last.key]]);
  assert.equal(await keysOf('a/'), [[key]]);
  assert.equal(await keysOf(key.slice(0, -1)), [[]]);
});

test('lists the queues with their counts when other keys lie between them', async () => {
  const names = ['a', 'a\0b', 'mail/ü'];
  for (const name of names) await queue(store, name).enqueue(1);
  await queue(store, 'a').enqueue(2, { delayMs: 3_600_000 });
  await store.put(['queue', 7], 'no queue');
  const listed = (await pagesOf('queues?limit=2')).map(({ queues }) => queues);
  assert.equal(
    listed.map((page) => page.map(({ name }: { name: string }) => name)),
    [names.slice(0, 2), names.slice(2)],
  );
  assert.equal(countsOf(listed[0][0]), { name: 'a', ready: 1, delayed: 1, active: 0, dead: 0 });
  assert.equal(await rest.json('queues?cursor=____'), { queues: [] });
});

test('retries or deletes a dead job once, and only when the caller may write its keys', async () => {
  const jobs = queue(store, 'q', { maxAttempts: 1 });
  const ids = [await jobs.enqueue({ to: 'ann' }), await jobs.enqueue('x'.repeat(100_000))];
  for (const _ of ids) await (await jobs.claim())!.fail('refused');
  const dead = (await pagesOf('queues/q?limit=1')).flatMap(({ deadJobs }) => deadJobs);
  assert.equal(
    dead.map(({ id, error }) => [id, error]),
    ids.map((id) => [id, 'refused']),
  );
  assert.ok(dead[1].payload.length < 2_100);

  await rest.post(`queues/q/dead/${ids[0]}/retry`);
  await rest.post(`queues/q/dead/${ids[0]}/retry`, undefined, 404);
  assert.equal((await rest.json('queues/q')).waitingJobs, [
    { id: ids[0], payload: '{"to":"ann"}', attempts: 0 },
  ]);

  const { auth } = store;
  for (const name of ['root', 'reader']) await auth.addUser(name, 'pw');
  await auth.addRole('reader');
  await auth.grant('reader', 'read', { prefix: '' });
  for (const name of ['root', 'reader']) await auth.grantRole(name, name);
  await auth.enable();
  const as = (user: string, method: string) => ({
    method,
    headers: { authorization: `Basic ${btoa(`${user}:pw`)}` },
  });
  await rest.json(`queues/q/dead/${ids[1]}`, as('reader', 'DELETE'), 403);
  assert.is((await rest.json('queues/q', as('reader', 'GET'))).dead, 1);
  await rest.json(`queues/q/dead/${ids[1]}`, as('root', 'DELETE'));
  assert.equal(await jobs.length(), { ready: 1, delayed: 0, active: 0, dead: 0 });
});

test('lists, cancels, retries and pauses the jobs of the one queue that a user may use', async () => {
  const jobs = queue(store, 'q', { maxAttempts: 1 });
  for (const name of ['other', 'z']) await queue(store, name).enqueue(0);
  for (const id of ['dead', 'active']) await jobs.enqueue(id, { id, priority: id === 'dead' ? 1 : 0 });
  await (await jobs.claim())!.fail(new Error('refused'));
  await jobs.claim();
  await jobs.enqueue('later', { id: 'delayed', delayMs: 3_600_000 });
  await jobs.schedule('nightly', 'x', { cron: '0 3 1 1 *' });
  const { auth } = store;
  for (const name of ['root', 'ann']) await auth.addUser(name, 'pw');
  await auth.addRole('ann');
  await auth.grant('ann', 'readwrite', { prefix: encodeTuple(['queue', 'q']) });
  for (const name of ['root', 'ann']) await auth.grantRole(name, name);
  await auth.enable();
  const { token } = await rest.json('login', {
    method: 'POST',
    headers: { authorization: `Basic ${btoa('ann:pw')}` },
  });
  const ask = (method: string, path: string, status = 200) =>
    rest.json(`queues${path}`, { method, headers: { authorization: `Bearer ${token}` } }, status);

  await ask('POST', '/q/pause');
  assert.equal((await ask('GET', '')).queues.map(countsOf), [
    { name: 'q', ready: 0, delayed: 1, active: 1, dead: 1, paused: true },
  ]);
  for (const state of ['dead', 'active', 'delayed'])
    assert.is((await ask('GET', `/q/jobs?state=${state}`)).jobs[0].id, state);
  assert.match((await ask('GET', '/q/jobs?state=dead')).jobs[0].stack, /^Error: refused\n/);
  assert.is((await ask('GET', '/q/schedules')).schedules[0].cron, '0 3 1 1 *');
  for (const [id, status] of [
    ['delayed', 200],
    ['delayed', 404],
    ['active', 400],
  ] as const)
    await ask('DELETE', `/q/jobs/${id}`, status);
  assert.equal(await ask('POST', '/q/retry'), { retried: 1 });
  await ask('POST', '/q/resume');
  await ask('POST', '/other/pause', 403);
  assert.equal(
    [await jobs.length(), await jobs.isPaused()],
    [{ ready: 1, delayed: 0, active: 1, dead: 0 }, false],
  );
});

test.run();
