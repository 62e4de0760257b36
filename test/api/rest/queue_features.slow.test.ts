/** Tests groups, rates, results, progress and waiting workers through REST and the command line. */
import { readdirSync, readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import { richCodec } from '../../../src/client/rich_codec.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { queue } from '../../../src/layers/queue.ts';
import { claimed } from '../../layers/queue/queue_lab.ts';
import { rejects } from '../../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

reuseCommandProcess();

const HOUR_MS = 3_600_000;
const EXACT = '{"n":12345678901234567890,"price":1.10}';
const ANN = { authorization: `Basic ${btoa('ann:pw')}` };

let server: TestServer;
let rest: RestClient;
let store: Store;
let auditDirectory: string;
test.before.each(async () => {
  auditDirectory = temporaryDirectory();
  server = await startTestServer({ audit: { directory: auditDirectory, reads: 'yes' } });
  rest = new RestClient(server.tcp);
  store = server.embedded();
});
test.after.each(async () => {
  await store.close();
  await server.stop();
});
test.after(() => killAll());

const send = (path: string, body: string, status = 200) =>
  rest.json(`queues/q/${path}`, { method: 'POST', body }, status);
const add = (query: string, status = 200) => send(`jobs?${query}`, '1', status);
const setRules = (query: string, status = 200) =>
  rest.json(`queues/q/rules?${query}`, { method: 'PUT' }, status);
const listed = async (state: string) => (await rest.json(`queues/q/jobs?state=${state}`)).jobs;

/** Adds and claims a job, and returns the path of each call on its claim. */
async function begin(id: string, query = ''): Promise<(verb: string) => string> {
  await add(`id=${id}&${query}`);
  const [{ fence }] = (await rest.post('queues/q/claims')).jobs;
  return (verb) => `jobs/${id}/${verb}?fence=${fence}`;
}

async function run(status: number, ...words: string[]) {
  const ended = await kvorum(['queue', ...words, '--endpoints', server.tcp]);
  assert.is(ended.status, status, `${words.join(' ')}: ${ended.stderr}`);
  return ended;
}
const runJson = async (...words: string[]) => JSON.parse((await run(0, ...words, '--json')).stdout);

async function letAnnRead(name: string): Promise<void> {
  const { auth } = store;
  for (const user of ['root', 'ann']) await auth.addUser(user, 'pw');
  await auth.addRole('ann');
  await auth.grant('ann', 'read', { prefix: encodeTuple(['queue', name]) });
  for (const user of ['root', 'ann']) await auth.grantRole(user, user);
  await auth.enable();
}

const watchCount = async (): Promise<number> =>
  Number(/^kvorum_watches (\d+)$/m.exec(await (await fetch(`http://${server.tcp}/metrics`)).text())?.[1]);

test('REST runs the jobs of a group in order, and pages through the groups', async () => {
  for (const query of ['id=a1&group=a', 'id=a2&group=a', 'id=b1&group=b%2F%C3%A9']) await add(query);
  const { jobs } = await rest.post('queues/q/claims?limit=9');
  assert.equal(jobs.map(({ id, group }: Record<string, string>) => `${id} ${group}`).sort(), [
    'a1 a',
    'b1 b/é',
  ]);
  assert.equal(
    (await listed('ready')).map(({ id, group }: Record<string, string>) => [id, group]),
    [['a2', 'a']],
  );
  const first = await rest.json('queues/q/groups?limit=1');
  assert.equal(first.groups, [{ name: 'a', seated: ['a1'], waiting: 1 }]);
  assert.equal(await rest.json(`queues/q/groups?cursor=${first.cursor}`), {
    groups: [{ name: 'b/é', seated: ['b1'], waiting: 0 }],
  });
  // A worker may send the whole claim back.
  const a1 = jobs.find(({ id }: { id: string }) => id === 'a1');
  await rest.post(`queues/q/jobs/a1/extend?fence=${a1.fence}`, a1);
  await rest.post(`queues/q/jobs/a1/ack?fence=${a1.fence}`, a1);
  assert.is((await rest.post('queues/q/claims')).jobs[0].id, 'a2');
  for (const query of ['group=', 'group=%0A', 'group=a&delay=1s', 'group=a&priority=1'])
    assert.match((await add(query, 400)).detail, 'group');
});

test('REST lists a group when all its seats have the longest ids', async () => {
  await setRules('groupConcurrency=100');
  const ids = Array.from({ length: 100 }, (_, at) => String(at).padEnd(256, '€'));
  await queue(store, 'q').enqueueMany(ids.map((id) => ({ id, group: 'a', payload: 1 })));
  await rest.post('queues/q/claims');
  assert.equal((await rest.json('queues/q/groups')).groups, [{ name: 'a', seated: ids, waiting: 0 }]);
});

test('REST stores the new rules, which bind its workers, and refuses a malformed one', async () => {
  const rules = {
    groupConcurrency: 3,
    rate: { limit: 2, windowMs: HOUR_MS },
    groupRate: { limit: 10, windowMs: 500 },
    keepDoneMs: 60_000,
  };
  assert.equal(await setRules('groupConcurrency=3&rate=2/1h&groupRate=10/500ms&keepDone=1m'), rules);
  for (const id of 'abc') await add(`id=${id}`);
  assert.is((await rest.post('queues/q/claims?limit=9')).jobs.length, 2);
  for (const rate of ['', '10', '0/1s', '10/0', '10/1', '10/s', '1.5/1s', '10/1s/2', '1/999999d'])
    assert.match((await setRules(`rate=${rate}`, 400)).detail, 'rate');
  for (const query of ['groupConcurrency=101', 'keepDone=0', 'keepDoneMs=5']) await setRules(query, 400);
  await rest.post('queues/q/claims?rate=1/1s', undefined, 400);
  assert.equal([await rest.json('queues/q/rules'), (await rest.json('queues/q')).rules], [rules, rules]);
});

test('REST and the command line return every digit of a result', async () => {
  await setRules('keepDone=1h');
  const path = await begin('a', 'group=g');
  await rest.json('queues/q/done/a', {}, 404);
  assert.match((await send(path('ack'), '{"n":', 400)).detail, 'not valid JSON');
  assert.is((await send(path('ack'), JSON.stringify('é'.repeat(131_072)), 413)).code, 'VALUE_TOO_LARGE');
  assert.equal(await send(path('ack'), EXACT), { id: 'a' });
  for (const query of ['', '?wait=1s']) {
    const text = await (await rest.request(`queues/q/done/a${query}`)).text();
    assert.is(
      text.replace(/\d{13},/, '0,'),
      `{"id":"a","state":"done","attempts":1,"doneAtMs":0,"group":"g","result":${EXACT}}`,
    );
  }
  assert.match(
    (await run(0, 'get', 'q', 'a')).stdout,
    /"state":"done".*"group":"g".*"n":12345678901234567890/,
  );

  await send((await begin('b'))('ack'), '');
  assert.equal(Object.keys(await rest.json('queues/q/done/b')), ['id', 'state', 'attempts', 'doneAtMs']);
  const largest = '"'.repeat(131_071);
  await send((await begin('c'))('ack'), JSON.stringify(largest));
  assert.is((await rest.json('queues/q/done/c')).result, largest);
  await store.put(['queue', 'q', 'done', 'd'], '{"result":"{"}');
  assert.is((await rest.json('queues/q/done/d')).result, undefined);
});

test('REST ignores a result when the queue keeps no done jobs, and refuses to wait there', async () => {
  assert.equal(await send((await begin('a'))('ack'), JSON.stringify('x'.repeat(20_000))), { id: 'a' });
  assert.match((await rest.json('queues/q/done/a', {}, 404)).detail, 'keepDone');
  assert.match((await rest.json('queues/q/done/a?wait=1s', {}, 400)).detail, 'keepDone');
});

test('REST tells a worker when a quota has left no room for its result', async () => {
  await setRules('keepDone=1h');
  const path = await begin('a');
  await store.maintenance.setQuota(['queue', 'q'], { maxBytes: 1_000 });
  // A new quota binds once the node has measured its keys.
  const large = { method: 'POST', body: JSON.stringify('x'.repeat(5_000)) };
  await until(async () =>
    (await (await rest.request('queues/q/jobs', large)).text()).includes('QUOTA_EXCEEDED'),
  );
  assert.equal(await send(path('ack'), JSON.stringify('x'.repeat(5_000))), { id: 'a', withoutResult: true });
  const { state, result, resultError } = await rest.json('queues/q/done/a');
  assert.equal([state, result, /no room/.test(resultError)], ['done', undefined, true]);
});

test('REST keeps a large result, and waits for the job of a revision', async () => {
  await setRules('keepDone=1h');
  const [large, { revision }] = ['"'.repeat(100_000), await add('id=a')];
  const path = await begin('a');
  const next = await send('jobs?id=a&replace=true', JSON.stringify(large));
  await send(path('ack'), JSON.stringify(large));
  await send(path('ack'), JSON.stringify(large), 409);
  const job = await claimed(queue(store, 'q'));
  assert.ok(job.payload === large);
  await job.ack('second');
  const resultOf = async (at: number) => (await rest.json(`queues/q/done/a?wait=5s&revision=${at}`)).result;
  assert.ok((await resultOf(revision)) === large);
  assert.is(await resultOf(next.revision), 'second');
});

test('REST and the command line stop a running job, which the metrics count as cancelled', async () => {
  const paths = [await begin('a'), await begin('b')];
  await rest.json('queues/q/jobs/a', { method: 'DELETE' }, 400);
  await rest.json('queues/q/jobs/a?running=true', { method: 'DELETE' });
  await run(0, 'cancel', 'q', 'b', '--running');
  for (const path of paths) assert.is((await send(path('ack'), '', 409)).code, 'JOB_LOST');
  const text = await (await fetch(`http://${server.tcp}/metrics`)).text();
  for (const sample of ['"cancelled"} 2', '"done"} 0']) assert.match(text, `{queue="q",result=${sample}`);
});

test('REST and the command line merge rules and quotas, and remove a limit with null', async () => {
  await setRules('rate=1/1s&concurrency=2&keepDone=1s');
  assert.equal(await setRules('rate=null&maxAttempts=3'), {
    maxAttempts: 3,
    concurrency: 2,
    keepDoneMs: 1_000,
  });
  assert.equal(await runJson('rules', 'q', '--keep-done', 'null'), { maxAttempts: 3, concurrency: 2 });
  for (const limits of ['--bytes 1000 --rate 500', '--keys 7 --rate null'])
    await kvorum(['quota', 'set', 'q', '--queue', ...limits.split(' '), '--endpoints', server.tcp]);
  const { maxBytes, maxKeys, maxRequestsPerSecond } = (await store.maintenance.quotas())[0]!;
  assert.equal([maxBytes, maxKeys, maxRequestsPerSecond], [1_000, 7, 0]);
});

test('REST waits until a job is done or dead, and stops watching when its caller leaves', async () => {
  await setRules('keepDone=1h');
  const [a, b] = [await begin('a'), await begin('b')];
  assert.is((await rest.json('queues/q/done/a?wait=10ms', {}, 504)).code, 'TIMEOUT');
  await rest.json('queues/q/done/absent?wait=1m', {}, 404);
  await rest.json('queues/q/done/a?wait=2m', {}, 400);
  const idle = await watchCount();
  const leaving = new AbortController();
  const left = rest
    .request('queues/q/done/a?wait=1m', { signal: leaving.signal })
    .catch((error: Error) => error.name);
  await until(async () => (await watchCount()) > idle);
  leaving.abort();
  assert.is(await left, 'AbortError');
  await until(async () => (await watchCount()) === idle);

  const ends = Promise.all(['a', 'b'].map((id) => rest.json(`queues/q/done/${id}?wait=1m`)));
  await until(async () => (await watchCount()) === idle + 4);
  await send(a('ack'), '7');
  await send(`${b('fail')}&dead`, '{"error":"refused"}');
  const [done, dead] = await ends;
  assert.equal([done.result, dead.state, dead.error, dead.payload], [7, 'dead', 'refused', '1']);
});

test('REST shows the progress of a job, and delays its retry exactly', async () => {
  const path = await begin('a');
  for (const progress of [0, 0.5, '007', 'Infinity', '12345678901234567890', 'step 2']) {
    await send(`${path('extend')}&progress=${progress}`, '');
    assert.is((await listed('active'))[0].progress, progress);
  }
  assert.match((await send(`${path('extend')}&progress=${'x'.repeat(257)}`, '', 400)).detail, '256');
  assert.match((await send(`${path('fail')}&delay=1h`, '{"dead":true}', 400)).detail, 'either dead or delay');
  await send(`${path('fail')}&delay=1h`, '{"error":"busy"}');
  const [{ runAtMs, failedAtMs, attempts, error, progress }] = await listed('delayed');
  assert.equal(
    [Math.round((runAtMs - failedAtMs) / 1_000), attempts, error, progress],
    [3_600, 1, 'busy', undefined],
  );
});

test('a reader of a queue gets its groups and done jobs and nothing more, and the audit log says so', async () => {
  await setRules('keepDone=1h');
  await send((await begin('a'))('ack'), '"secret result"');
  const path = await begin('b', 'group=g');
  await letAnnRead('q');
  const asAnn = (method: string, url: string, status: number, body?: string) =>
    rest.json(`queues/${url}`, { method, headers: ANN, ...(body && { body }) }, status);
  assert.is((await asAnn('GET', 'q/groups', 200)).groups[0].name, 'g');
  assert.is((await asAnn('GET', 'q/done/a', 200)).result, 'secret result');
  await asAnn('GET', 'q/done/b?wait=10ms', 504);
  for (const url of ['p/groups', 'p/done/a', 'p/done/a?wait=1s']) await asAnn('GET', url, 403);
  for (const url of ['jobs?group=g', path('ack')]) await asAnn('POST', `q/${url}`, 403, '1');
  for (const url of [`${path('extend')}&progress=1`, `${path('fail')}&delay=1s`])
    await asAnn('POST', `q/${url}`, 403);
  await asAnn('PUT', 'q/rules?rate=1/1s', 403);
  await rest.json('queues/q/done/a', {}, 401);

  const log = (): string =>
    readdirSync(auditDirectory)
      .filter((name) => name.endsWith('.jsonl'))
      .map((name) => readFileSync(`${auditDirectory}/${name}`, 'utf8'))
      .join('');
  const has = (operation: string, result: string, ...parts: string[]): boolean => {
    const key = Buffer.from(encodeTuple(['queue', ...parts])).toString('base64');
    const fields = ['"user":"ann"', `"operation":"${operation}"`, `"result":"${result}"`, `"base64:${key}"`];
    return log()
      .split('\n')
      .some((line) => fields.every((field) => line.includes(field)));
  };
  await until(() => has('txn', 'PERMISSION_DENIED', 'q', 'rules'), 'the last record');
  assert.ok(has('get', 'OK', 'q', 'group', 'g'));
  assert.ok(has('get', 'OK', 'q', 'done', 'a'));
  assert.ok(has('watch', 'OK', 'q', 'dead', 'b'));
  assert.ok(has('get', 'PERMISSION_DENIED', 'p', 'done', 'a'));
  assert.ok(has('work', 'PERMISSION_DENIED', 'q'));
  assert.not.match(log(), 'secret result');
});

test('the command line adds to a group, and shows groups and progress as text', async () => {
  const group = 'a b\u202e';
  for (const id of ['a', 'b']) await run(0, 'add', 'q', '1', '--id', id, '--group', group);
  await run(0, 'add', 'q', '1', '--id', 'c', '--group', 'z');
  assert.match((await run(1, 'add', 'q', '1', '--group', 'z', '--delay', '1s')).stderr, 'group');
  await (await claimed(queue(store, 'q'))).progress('half\x1b[2J\nway\x9b');
  const jobs = (await run(0, 'jobs', 'q', '--state', 'active')).stdout;
  assert.match(jobs, /^id +group +progress +attempts.*\na +a b\S+ +half\S+way\S+ +1 /);
  const got = (await run(0, 'get', 'q', 'a')).stdout;
  assert.equal([JSON.parse(got).group, JSON.parse(got).progress], [group, 'half\x1b[2J\nway\x9b']);
  const { stdout, stderr } = await run(0, 'groups', 'q', '--limit', '1');
  assert.match(stdout, /^group +waiting +seated\na b\S+ +1 +a\n$/);
  assert.match(stderr, /--cursor ['"]a b/);
  for (const text of [jobs, got, stdout, stderr])
    assert.not.match(text.replaceAll('\n', ''), /[\p{Cc}\u202e]/u);
  assert.equal(await runJson('groups', 'q', '--cursor', group), {
    groups: [{ name: 'z', seated: ['c'], waiting: 0 }],
  });
  assert.match((await run(0, 'groups', 'other')).stderr, 'no groups');
});

test('the command line keeps the new rules when it changes another, and shows a rich result', async () => {
  await run(
    0,
    'rules',
    'q',
    ...'--rate 10/1s --group-rate 5/1m --group-concurrency 2 --keep-done 1d'.split(' '),
  );
  const { stdout } = await run(0, 'rules', 'q', '--max-attempts', '3');
  assert.equal(stdout.trim().replace(/ +/g, ' ').split('\n').slice(1), [
    'max-attempts 3',
    'group-concurrency 2',
    'rate 10 per 1 s',
    'group-rate 5 per 1 min',
    'keep-done 1 d',
  ]);
  assert.match((await run(1, 'rules', 'q', '--rate', '10')).stderr, /--rate is "10".*10\/1s/);
  const jobs = queue(store, 'q', { codec: richCodec() });
  assert.equal((await jobs.rules()).groupRate, { limit: 5, windowMs: 60_000 });
  await jobs.enqueue(1, { id: 'a' });
  await (await claimed(jobs)).ack({ cents: 5n });
  const { result, plain } = await runJson('get', 'q', 'a');
  assert.equal([result.$kvorum, plain], ['rich/1', { cents: '5' }]);
  await run(2, 'get', 'q', 'b');
});

test('lists an empty queue while workers wait on it, to those who may read it', async () => {
  const stop = new AbortController();
  const waits = ['q', 'q', 'secret'].map((name) =>
    rejects(queue(store, name).claim({ waitMs: HOUR_MS, signal: stop.signal }), 'CANCELLED'),
  );
  await queue(store, 'r').enqueue(1);
  await until(async () => (await rest.json('queues')).emptyQueues?.length === 2);
  assert.match(
    (await run(0, 'list')).stdout,
    /\nq +0 +0 +0 +0 +- +2 waiting workers\nr .*\nsecret .* 1 waiting worker\n$/,
  );
  const named = await run(0, 'list', 'q', '--json');
  assert.equal([JSON.parse(named.stdout)[0].waitingWorkers, named.stderr], [2, '']);
  await letAnnRead('q');
  assert.equal((await rest.json('queues', { headers: ANN })).emptyQueues, [
    { name: 'q', activity: { lastMinute: { done: 0, failed: 0 }, waitingWorkers: 2 } },
  ]);
  const namesOfAnn = async () =>
    (await runJson('list', '--user', 'ann:pw')).map(({ name }: { name: string }) => name);
  assert.equal(await namesOfAnn(), ['q']);
  stop.abort();
  await Promise.all(waits);
  assert.equal(await namesOfAnn(), []);
});

test('metrics count the jobs without a seat as ready', async () => {
  for (const id of 'abc') await add(`id=${id}&group=g`);
  await rest.post('queues/q/claims');
  let text = '';
  await until(async () => {
    text = await (await fetch(`http://${server.tcp}/metrics`)).text();
    return text.includes('kvorum_queue_jobs{');
  });
  assert.match(text, 'kvorum_queue_jobs{queue="q",state="ready"} 2\n');
});

test.run();
