/** Tests what REST, the command line and the metrics show of a queue in an incident, and what they change. */
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import { richCodec } from '../../../src/client/rich_codec.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { queue } from '../../../src/layers/queue.ts';
import { claimed, drain } from '../../layers/queue/queue_lab.ts';
import { killAll, kvorum, reuseCommandProcess } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { makeOverdue } from '../overdue_schedule.ts';
import { RestClient } from './rest_client.ts';

reuseCommandProcess();

const HOUR_MS = 3_600_000;
const RICH = { to: 'ann', at: new Date(0), cents: 5n, tags: new Set(['a']) };
const PLAIN = { to: 'ann', at: '1970-01-01T00:00:00.000Z', cents: '5', tags: ['a'] };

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
test.after(() => killAll());

const add = (query: string, body = '1', status = 200) =>
  rest.json(`queues/q/jobs?${query}`, { method: 'POST', body }, status);
const listed = async (state: string) => (await rest.json(`queues/q/jobs?state=${state}`)).jobs;
const richQueue = () => queue(store, 'q', { codec: richCodec() });

async function run(status: number, ...words: string[]) {
  const ended = await kvorum(['queue', ...words, '--endpoints', server.tcp]);
  assert.is(ended.status, status, `${words.join(' ')}: ${ended.stderr}`);
  return ended;
}
const runJson = async (...words: string[]) => JSON.parse((await run(0, ...words, '--json')).stdout);

test('REST shows the last error of a waiting job, and runs it now', async () => {
  await add('id=a&maxAttempts=2&backoff=1h');
  await (await claimed(queue(store, 'q'))).fail('refused');
  const [{ error, maxAttempts, backoffMs }] = await listed('delayed');
  assert.equal([error, maxAttempts, backoffMs], ['refused', 2, HOUR_MS]);
  assert.equal(await rest.post('queues/q/jobs/a/run'), { id: 'a' });
  assert.is((await listed('ready'))[0].error, 'refused');
  const job = await claimed(queue(store, 'q'));
  assert.match((await rest.post('queues/q/jobs/a/run', undefined, 400)).detail, 'is running');
  await job.fail('again');
  assert.match((await rest.post('queues/q/jobs/a/run', undefined, 400)).detail, 'is dead');
  await rest.post('queues/q/jobs/b/run', undefined, 404);
});

test('REST takes dead from the body of a failure, and retries only the job that is named', async () => {
  for (const id of ['a', 'b']) {
    await add(`id=${id}`);
    const [{ fence }] = (await rest.post('queues/q/claims')).jobs;
    await rest.post(`queues/q/jobs/${id}/fail?fence=${fence}`, { error: 'no', dead: true });
  }
  assert.equal(await rest.post('queues/q/retry?id=a'), { retried: 1 });
  assert.equal(await rest.post('queues/q/retry?id=a'), { retried: 0 });
  assert.is((await listed('dead')).length, 1);
});

test('REST reads dead alike in the URL and the body, and refuses what it would ignore', async () => {
  const cases: [query: string, dead: unknown, outcome: string][] = [
    ['', 'true', 'dead'],
    ['', 1, 'dead'],
    ...[null, '', false, 'false', 0].map((dead): [string, unknown, string] => ['', dead, 'delayed']),
    ...[null, true, 'true'].map((dead): [string, unknown, string] => ['dead=true', dead, 'dead']),
    ['dead=false', false, 'delayed'],
    ['dead=true', false, 'active'],
    ['dead=false', true, 'active'],
    ['', 'maybe', 'active'],
    ['dead=true', 'for good', 'active'],
    ['', { toString: 0 }, 'active'],
  ];
  for (const [id, [query, dead, outcome]] of cases.entries()) {
    await add(`id=${id}`);
    const [{ fence }] = (await rest.post('queues/q/claims')).jobs;
    const path = `queues/q/jobs/${id}/fail?fence=${fence}&backoff=1h&${query}`;
    const { detail } = await rest.post(path, { dead }, outcome === 'active' ? 400 : 200);
    if (outcome === 'active') assert.match(detail, 'dead');
    assert.is((await queue(store, 'q').get(String(id)))?.state, outcome, JSON.stringify([query, dead]));
  }
});

test('REST shows damaged dead letters and claims beside the others', async () => {
  await add('id=z&maxAttempts=1');
  await (await claimed(queue(store, 'q'))).fail('refused');
  const odd = { toString: 0, valueOf: 0 };
  const records = ['{', 'null', JSON.stringify({ error: odd, attempts: 'many' }), 'x'.repeat(50_000)];
  for (const [at, text] of records.entries()) await store.put(['queue', 'q', 'dead', `d${at}`], text);
  await store.put(['queue', 'q', 'active', 'a'], JSON.stringify({ by: [odd, odd] }));
  await store.put(['queue', 'q', 'active', 'b'], JSON.stringify({ since: odd }));
  const damaged = [0, 'the record of this dead letter is damaged'];
  for (const jobs of [await listed('dead'), (await rest.json('queues/q')).deadJobs])
    assert.equal(
      jobs.map(({ attempts, error }: Record<string, unknown>) => [attempts, error]),
      [...records.map(() => damaged), [1, 'refused']],
    );
  assert.is((await listed('active')).length, 2);
  await add('id=next');
  assert.is((await rest.post('queues/q/claims?limit=5')).jobs.at(-1).id, 'next');
});

test('REST reports what became of a job when its id is taken', async () => {
  const jobs = queue(store, 'q');
  const { revision, ...added } = await add('id=a&runAt=2100-01-01T01:00+01:00');
  assert.equal(added, { id: 'a', added: true, outcome: 'added' });
  assert.is((await listed('delayed'))[0].runAtMs, Date.UTC(2100, 0));
  assert.equal(await add('id=a', '2'), { id: 'a', added: false, outcome: 'kept', revision });
  assert.is((await add('id=a&replace', '3')).outcome, 'replaced');
  const job = await claimed(jobs);
  assert.is((await add('id=a&runAgain', '4')).outcome, 'next');
  await job.ack();
  assert.equal([job.payload, await drain(jobs)], [3, [4]]);
  const times = ['tomorrow', '1800000000', '2100-01-01T00:00', '9999-01-01', '2100-01-01&delay=1s'];
  for (const query of ['replace', 'runAgain', 'maxAttempts=0', ...times.map((time) => `runAt=${time}`)])
    await add(query, '1', 400);
  assert.is(await store.count(), 0);
});

test('stored rules bind a REST worker, also when it extends a claim', async () => {
  const rules = { visibilityMs: HOUR_MS, maxAttempts: 1, concurrency: 1 };
  const put = (query: string, status = 200) =>
    rest.json(`queues/q/rules?${query}`, { method: 'PUT' }, status);
  await queue(store, 'q').setRules(rules);
  for (const id of ['a', 'b']) await add(`id=${id}`);
  const { jobs } = await rest.post('queues/q/claims?limit=2&concurrency=9');
  assert.is(jobs.length, 1);
  await rest.post(`queues/q/jobs/a/extend?fence=${jobs[0].fence}`);
  assert.ok((await listed('active'))[0].claimedUntilMs > Date.now() + HOUR_MS / 2, 'the claim was shortened');
  await rest.post(`queues/q/jobs/a/fail?fence=${jobs[0].fence}&maxAttempts=9`);
  assert.is((await listed('dead')).length, 1);

  assert.equal([await rest.json('queues/q/rules'), (await rest.json('queues/q')).rules], [rules, rules]);
  assert.equal(await put('backoff=0&visibility=1s'), { ...rules, visibilityMs: 1_000, backoffMs: 0 });
  for (const query of ['', 'concurrency=0', 'visibilityMs=5']) await put(query, 400);
  assert.equal(await queue(store, 'q').rules(), { ...rules, visibilityMs: 1_000, backoffMs: 0 });
  await rest.json('queues/q/rules', { method: 'DELETE' });
  assert.equal(await rest.json('queues/q/rules'), {});
});

test('REST reads a queue when a schedule or a next job has a large payload', async () => {
  const jobs = richQueue();
  const large = { ...RICH, text: 'x'.repeat(120_000) };
  await jobs.enqueue(1, { id: 'a' });
  await claimed(jobs);
  await jobs.enqueue(large, { id: 'a', runAgain: true });
  await jobs.schedule('big', large, { everyMs: HOUR_MS });
  await makeOverdue(store, 'q', 'big', HOUR_MS);
  const { waitingJobs, lagMs, overdueSchedules } = await rest.json('queues/q');
  assert.match(waitingJobs[0].payload, /^\{"to":"ann",.{1900,2000}x"\}$/);
  assert.equal([lagMs >= HOUR_MS, overdueSchedules], [true, 1]);
  assert.ok((await rest.json('queues/q/schedules')).schedules[0].overdueMs >= HOUR_MS);
  assert.match((await rest.json('queues/q/jobs/a', { method: 'DELETE' }, 400)).detail, 'is running');
});

test('REST lists the value of a rich payload of any size, and a plain one as it is', async () => {
  const dates = Array.from({ length: 5_000 }, () => new Date(0));
  for (const payload of [RICH, { dates, last: 1 }]) await richQueue().enqueue(payload);
  const lookalike = '{"n":12345678901234567890,"meta":{"values":{},"v":1}}';
  await add('delay=1h', lookalike);
  const [small, large] = await listed('ready');
  assert.equal(JSON.parse(small.payload), PLAIN);
  assert.match(large.payload, /^\{"dates":\["1970.*\.\.\..*Z"\],"last":1\}$/);
  assert.is((await listed('delayed'))[0].payload, lookalike);
  // A queue of plain JSON wraps a value that looks like a wrapper.
  await richQueue().clear();
  for (const json of ['x', 'x'.repeat(9_000)]) await queue(store, 'q').enqueue({ $kvorum: 'rich/1', json });
  const texts = (await listed('ready')).map(({ payload }: { payload: string }) =>
    payload.replace(/x[x.]*/, 'x'),
  );
  assert.equal(texts, Array(2).fill('{"$kvorum":"rich/1","json":"x"}'));
});

test('a REST worker gets plain payloads only when it asks for them', async () => {
  for (const payload of [RICH, RICH, PLAIN]) await richQueue().enqueue(payload);
  const payloads = async (query: string) =>
    (await rest.post(`queues/q/claims?${query}`)).jobs.map(({ payload }: { payload: unknown }) => payload);
  assert.equal(await payloads(''), [JSON.parse(Buffer.from(richCodec().encode(RICH)).toString())]);
  assert.equal(await payloads('plain&limit=2'), [PLAIN, PLAIN]);
  await add('', '{"$kvorum":"rich/1","json":1,"meta":{"values":["Date"],"v":1}}');
  assert.equal(await payloads('plain'), []);
  assert.match((await listed('dead'))[0].error, 'do not fit');
});

test('REST and the command line show how the last run of a schedule ended', async () => {
  const jobs = queue(store, 'q', { maxAttempts: 1 });
  await jobs.schedule('bill', 1, { everyMs: HOUR_MS });
  await makeOverdue(store, 'q', 'bill', 1_000);
  await (await claimed(jobs)).fail('no\x1b[2J\nbank');
  await jobs.clear({ state: 'dead' });
  const [{ lastEnd, overdueMs }] = (await rest.json('queues/q/schedules')).schedules;
  assert.equal([lastEnd.outcome, lastEnd.error, overdueMs], ['dead', 'no\x1b[2J\nbank', undefined]);
  await makeOverdue(store, 'q', 'bill', HOUR_MS);
  assert.match((await run(0, 'list')).stdout, /^q +0 +0 +0 +0 +1 h.* 1 overdue schedule$/m);
  const { stdout } = await run(0, 'schedules', 'q');
  assert.match(stdout, /^bill +every 1 h +\S+Z +1 h.* dead \S+Z +no\S+bank$/m);
  assert.not.match(stdout, '\x1b');
});

test('REST shows the rate and newest error of the queues that the caller may read, also of empty ones', async () => {
  for (const name of ['a', 'b', 'c', 'd']) {
    const jobs = queue(store, name, { backoffMs: 0 });
    await jobs.enqueue(1, { id: 'j' });
    await (await claimed(jobs)).fail(`error of ${name}`);
    if (name !== 'b') await (await claimed(jobs)).postpone();
    else await (await claimed(jobs)).ack();
  }
  const first = await rest.json('queues?limit=1');
  const { lastMinute, newestFailure } = first.queues[0].activity;
  assert.equal(
    [lastMinute, newestFailure.error, first.emptyQueues],
    [{ done: 0, failed: 1 }, 'error of a', undefined],
  );
  const [empty, ...others] = (await rest.json(`queues?limit=1&cursor=${first.cursor}`)).emptyQueues;
  assert.equal([empty.name, empty.activity.lastMinute, others], ['b', { done: 1, failed: 1 }, []]);

  const { auth } = store;
  for (const name of ['root', 'ann']) await auth.addUser(name, 'pw');
  await auth.addRole('ann');
  await auth.grant('ann', 'read', { prefix: encodeTuple(['queue', 'c']) });
  await auth.grant('ann', 'read', { prefix: encodeTuple(['queue', 'b', 'dead']) });
  for (const name of ['root', 'ann']) await auth.grantRole(name, name);
  await auth.enable();
  const headers = { authorization: `Basic ${btoa('ann:pw')}` };
  assert.equal(JSON.stringify(await rest.json('queues', { headers })).match(/error of ./g), ['error of c']);
  assert.is((await rest.json('queues/c', { headers })).activity.newestFailure.error, 'error of c');
  await rest.json('queues/c/rules?concurrency=1', { method: 'PUT', headers }, 403);
});

test('the command line shows rich payloads as values, and keeps the stored form for programs', async () => {
  await richQueue().enqueue({ cents: 5n, tags: new Set(['a']) }, { id: 'a' });
  await richQueue().schedule('s', 5n, { everyMs: HOUR_MS });
  assert.match((await run(0, 'jobs', 'q')).stdout, '{"cents":"5","tags":["a"]}');
  for (const { payload, plain } of [await runJson('get', 'q', 'a'), (await runJson('jobs', 'q')).jobs[0]])
    assert.equal([payload.$kvorum, payload.json, plain], ['rich/1', plain, { cents: '5', tags: ['a'] }]);
  assert.is((await runJson('schedules', 'q'))[0].plain, '5');
  await run(0, 'add', 'q', JSON.stringify((await runJson('get', 'q', 'a')).payload), '--id', 'copy');
  assert.equal((await richQueue().get('copy'))?.payload, { cents: 5n, tags: new Set(['a']) });
});

test('the command line replaces a job, shows its last error and runs it now', async () => {
  const jobs = queue(store, 'q');
  const addA = (...flags: string[]) => runJson('add', 'q', '1', '--id', 'a', ...flags);
  const { revision, ...added } = await addA('--run-at', '2100-01-01');
  assert.equal([added, revision > 0], [{ id: 'a', added: true, outcome: 'added' }, true]);
  assert.is((await jobs.length()).delayed, 1);
  const { stdout, stderr } = await run(0, 'add', 'q', '2', '--id', 'a');
  assert.equal([stdout, stderr.includes('nothing was added')], ['a\n', true]);
  assert.is((await addA('--replace', '--max-attempts', '7', '--backoff', '1h')).outcome, 'replaced');
  await (await claimed(jobs)).fail('refused');
  assert.match((await run(0, 'jobs', 'q', '--state', 'delayed')).stdout, /error\na +1 .* refused\n/);
  assert.is((await jobs.get('a'))?.maxAttempts, 7);
  await run(0, 'run', 'q', 'a');
  await claimed(jobs);
  assert.match((await run(1, 'run', 'q', 'a')).stderr, 'is running');
  assert.is((await addA('--run-again')).outcome, 'next');
  await run(2, 'run', 'q', 'b');
  await run(1, 'add', 'q', '1', '--run-at', 'noon');
});

test('the command line changes the given rules, keeps the others, and removes all', async () => {
  assert.match((await run(0, 'rules', 'q')).stderr, 'no stored rules');
  await run(0, 'rules', 'q', '--visibility', '1m', '--max-attempts', '3');
  const { stdout } = await run(0, 'rules', 'q', '--concurrency', '2', '--backoff', '0');
  assert.match(stdout, /^visibility +1 min$/m);
  const rules = { visibilityMs: 60_000, maxAttempts: 3, backoffMs: 0, concurrency: 2 };
  assert.equal([await runJson('rules', 'q'), await queue(store, 'q').rules()], [rules, rules]);
  assert.equal(await runJson('rules', 'q', '--reset', '--concurrency', '1'), { concurrency: 1 });
  await run(0, 'rules', 'q', '--reset');
  assert.is(await store.count(), 0);
});

test('metrics count the attempts of at most 100 queues, also when they are empty', async () => {
  const jobs = queue(store, 'a"\nb', { backoffMs: 0 });
  await jobs.enqueue(1);
  await (await claimed(jobs)).fail('secret');
  await (await claimed(jobs)).ack();
  for (const name of ['a'.repeat(101), ...Array.from({ length: 110 }, (_, n) => `q${n}`)])
    await queue(store, name).claim();
  await queue(store.withPrefix(['tenant']), 'a').claim();
  let text = '';
  await until(async () => {
    text = await (await fetch(`http://${server.tcp}/metrics`)).text();
    return text.includes('kvorum_queue_attempts_total{queue="a\\"\\nb",result="done"} 1');
  });
  assert.match(text, 'kvorum_queue_attempts_total{queue="a\\"\\nb",result="failed"} 1');
  for (const name of ['wait', 'run']) {
    assert.match(text, `kvorum_queue_${name}_seconds_count{queue="a\\"\\nb"} 2`);
    assert.is(text.split(`\nkvorum_queue_${name}_seconds_count{`).length - 1, 100);
  }
  assert.not.match(text, /secret|queue="a+"/);
});

test('extend shortens a claim only when it is given a length', async () => {
  const minutesLeft = async () =>
    Math.round(((await listed('active'))[0].claimedUntilMs - Date.now()) / 600_000) * 10;
  await add('id=a');
  const [{ fence }] = (await rest.post('queues/q/claims?visibility=1h')).jobs;
  await rest.post(`queues/q/jobs/a/extend?fence=${fence}`);
  assert.is(await minutesLeft(), 60);
  await rest.post(`queues/q/jobs/a/extend?fence=${fence}&visibility=10m`);
  assert.is(await minutesLeft(), 10);
  await rest.post(`queues/q/jobs/a/postpone?fence=${fence}`);
  await rest.json(`queues/q/jobs/a/extend?fence=${fence}`, { method: 'POST' }, 409);

  const job = await claimed(queue(store, 'q'));
  await job.extend(HOUR_MS);
  await job.extend();
  assert.is(await minutesLeft(), 60);
  await job.extend(HOUR_MS / 6);
  assert.is(await minutesLeft(), 10);
});

test('says that a queue is empty when its name may be misspelt, and still pauses it', async () => {
  await queue(store, 'mails').enqueue(1);
  for (const line of [
    'resume',
    'rules --concurrency 1',
    'clear --yes',
    'retry --all',
    'list',
    'pause',
    'pause',
  ]) {
    const [verb, ...flags] = line.split(' ');
    assert.match(
      (await run(0, verb!, 'mials', ...flags)).stderr,
      /"mials" has no jobs.*did you mean "mails"/,
    );
  }
  assert.ok(await queue(store, 'mials').isPaused());
  assert.is((await run(0, 'pause', 'mails')).stderr, '');
  assert.equal(await rest.post('queues/mials/pause'), { paused: true, empty: true });
  assert.equal(await rest.post('queues/mails/resume'), { paused: false });
});

test('refuses a timestamp in place of a delay', async () => {
  const { detail } = await rest.post(`queues/mails/jobs?delay=${Date.parse('2027-03-01')}ms`, {}, 400);
  assert.match(detail, 'timestamp');
});

test.run();
