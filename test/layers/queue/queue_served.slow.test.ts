/** Tests queues on a real server: over TCP and REST, from the command line, with rights, and in metrics. */
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { open } from '../../../src/embedded/open.ts';
import { queue } from '../../../src/layers/queue.ts';
import { startTestServer, type TestServer } from '../../api/conformance/one_server.ts';
import { RestClient } from '../../api/rest/rest_client.ts';
import { rejects } from '../../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { sleep, until } from '../../support/waiting.ts';
import { claimed, drain, EMPTY, intercept } from './queue_lab.ts';

reuseCommandProcess();

function served(
  title: string,
  run: (server: TestServer, store: Store, rest: RestClient) => Promise<void>,
): void {
  test(title, async () => {
    const server = await startTestServer();
    await run(server, server.embedded(), new RestClient(server.tcp)).finally(() => server.stop());
  });
}

served('takes at most one call for each job when 8 workers share a backlog', async ({ tcp }, store) => {
  const payloads = Array.from({ length: 1_000 }, (_, n) => n);
  await queue(store, 'jobs').enqueueMany(payloads.map((payload) => ({ payload })));
  const clients = await Promise.all(Array.from({ length: 8 }, () => connect({ endpoints: [tcp] })));
  const done: number[] = [];
  let calls = 0;
  const workers = clients.map((client) => {
    intercept(client, (send) => ++calls && send());
    return queue<number>(client, 'jobs').work(({ payload }) => done.push(payload));
  });
  await until(() => done.length === payloads.length);
  await Promise.all(workers.map((worker) => worker.close()));
  await Promise.all(clients.map((client) => client.close()));
  assert.equal(
    done.toSorted((a, b) => a - b),
    payloads,
  );
  assert.ok(calls <= 1_000 + 3 * 8, `${calls} calls`);
});

served(
  'adds the jobs of one queue while the rate of a quota refuses those of another',
  async ({ tcp }, store) => {
    await store.maintenance.setQuota(['queue', 'slow'], { maxRequestsPerSecond: 1 });
    await using client = await connect({ endpoints: [tcp], timeoutMs: 500 });
    const [slow, other] = [queue(client, 'slow'), queue(client, 'other')];
    await slow.enqueue(0);
    const ends = await Promise.allSettled([
      other.enqueue(1),
      other.enqueue(2),
      other.enqueue(3),
      slow.enqueue(4),
    ]);
    assert.equal(
      ends.map((end) => (end.status === 'fulfilled' ? 'added' : end.reason.code)),
      ['added', 'added', 'added', 'RATE_LIMITED'],
    );
  },
);

served('runs each job once when the only worker blocks for longer than its claims last', async (_, store) => {
  const jobs = queue(store, 'jobs', { visibilityMs: 300 });
  for (const n of [1, 2, 3, 4]) await jobs.enqueue(n);
  let runs = 0;
  const compute = () => ++runs && Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150);
  const worker = jobs.work(compute, { concurrency: 4 });
  await until(async () => runs > 4 || (await store.count()) === 0);
  await worker.close();
  assert.is(runs, 4);
});

served('gives no job to a waiting client that has left', async ({ tcp }, store, rest) => {
  const client = await connect({ endpoints: [tcp] });
  const waiting = rejects(queue(client, 'jobs').claim({ waitMs: 60_000 }), 'CLOSED');
  const leave = new AbortController();
  const request = rest.request('queues/jobs/claims?wait=1m', { method: 'POST', signal: leave.signal });
  await sleep(300);
  leave.abort();
  await Promise.all([request.catch((error) => assert.is(error.name, 'AbortError')), client.close(), waiting]);
  await sleep(300);
  await queue(store, 'jobs').enqueue(1);
  assert.equal(await drain(queue(store, 'jobs')), [1]);
});

served('adds, claims and ends jobs over REST', async (_, store, rest) => {
  const jobs = queue(store, 'a/b');
  const base = 'queues/a%2Fb';
  const add = (query: string, body: string | Buffer, status = 200) =>
    rest.json(`${base}/jobs?${query}`, { method: 'POST', body }, status);
  const claim = async () => (await rest.post(`${base}/claims?wait=5s`)).jobs[0];
  const waiting = rest.request(`${base}/claims?wait=5s`, { method: 'POST' });
  const { revision, ...added } = await add('id=x/1&priority=-2', '\ufeff{"n":12345678901234567890}\r\n');
  assert.equal(added, { id: 'x/1', added: true, outcome: 'added' });
  const { revision: later, ...kept } = await add('id=x/1', '2');
  assert.equal([kept, later >= revision], [{ id: 'x/1', added: false, outcome: 'kept' }, true]);
  const text = await (await waiting).text();
  assert.match(text, '"attempt":1,"payload":{"n":12345678901234567890}}');
  const change = (verb: string, fence: number, query = '', body?: object, status = 200) =>
    rest.post(`${base}/jobs/x%2F1/${verb}?fence=${fence}&${query}`, body, status);
  const [{ fence }] = JSON.parse(text).jobs;
  await change('extend', fence, 'visibility=1h');
  await change('postpone', fence, 'delay=10ms');
  assert.is((await change('ack', fence, '', undefined, 409)).code, 'JOB_LOST');
  await change('fail', (await claim()).fence, 'backoff=0');
  await change('fail', (await claim()).fence, 'dead=true', { error: 'no', stack: 'here' });
  const [{ attempts, error, stack }] = (await rest.json(base)).deadJobs;
  assert.equal([attempts, error, stack], [2, 'no', 'here']);
  await rest.post(`${base}/dead/x%2F1/retry`);
  await change('ack', (await claim()).fence);
  for (const body of ['', '{', Buffer.from('\ufeff1', 'utf16le')]) await add('', body, 400);
  for (const query of ['remember=1h', 'priority=high', 'id=', 'id=..', 'delay=-1', 'delayMs=5'])
    await add(query, '1', 400);
  await change('ack', 0, '', undefined, 400);
  assert.equal([await rest.post(`${base}/claims`), await store.count()], [{ jobs: [] }, 0]);
  for (const n of [1, 2, 3, 4, 5]) await add('', String(n));
  assert.equal(await drain(jobs), [1, 2, 3, 4, 5]);
  await store.put(['queue', 'a/b', 'value', await jobs.enqueue(1)], '{ broken');
  assert.equal(
    [await rest.post(`${base}/claims`), await jobs.length()],
    [{ jobs: [] }, { ...EMPTY, dead: 1 }],
  );
});

served(
  "needs the rights to read and write the queue's prefix, also after the wait",
  async ({ tcp }, store, rest) => {
    const { auth } = store;
    await auth.addUser('root', 'secret');
    await auth.addRole('root');
    await auth.grantRole('root', 'root');
    await auth.addUser('worker', 'secret');
    await auth.addRole('mailers');
    await auth.grantRole('worker', 'mailers');
    await kvorum(['role', 'grant', 'mailers', 'readwrite', 'mails', '--queue', '--endpoints', tcp]);
    await auth.grant('mailers', 'read', { prefix: encodeTuple(['queue', 'seen']) });
    await auth.enable();
    await using client = await connect({ endpoints: [tcp], user: 'worker', password: 'secret' });
    for (const name of ['seen', 'mails2']) await rejects(queue(client, name).claim(), 'PERMISSION_DENIED');
    await rest.post('queues/mails/claims', undefined, 401);
    const mails = queue(client, 'mails');
    await mails.enqueue(1, { delayMs: 1 });
    await (await claimed(mails)).ack();
    const waiting = rejects(mails.claim({ waitMs: 60_000 }), 'PERMISSION_DENIED');
    await sleep(200);
    await auth.deleteRole('mailers');
    await waiting;

    // The job and the revocation are written together, so the leader may claim before it learns of that.
    const jobs = queue(store, 'mails');
    for (const isJobFirst of [true, false]) {
      await auth.addRole('mailers');
      await auth.grant('mailers', 'readwrite', { prefix: encodeTuple(['queue', 'mails']) });
      await auth.grantRole('worker', 'mailers');
      const denied = rejects(mails.claim({ waitMs: 9_000 }), 'PERMISSION_DENIED');
      await sleep(200);
      const writes = [() => jobs.enqueue('secret'), () => auth.deleteRole('mailers')];
      await Promise.all([...(isJobFirst ? writes : writes.reverse()).map((write) => write()), denied]);
      const { entries } = await jobs.list({ state: 'ready' });
      assert.equal([entries.map(({ attempts }) => attempts), await jobs.clear()], [[0], 1]);
    }
  },
);

served('manages a queue from the command line', async ({ tcp }, store) => {
  const run = async (status: number, ...words: string[]): Promise<string> => {
    const ended = await kvorum(['queue', ...words, '--endpoints', tcp]);
    assert.is(ended.status, status, `${words.join(' ')}: ${ended.stderr}`);
    return ended.stdout + ended.stderr;
  };
  const jobs = queue(store, 'mails');
  assert.match(await run(0, 'list'), 'no queues');
  assert.is(await run(0, 'add', 'mails', '{"to":"ann"}', '--id', 'a', '--priority', '3'), 'a\n');
  await run(0, 'add', 'mails', '2', '--id', 'b', '--delay', '1h');
  assert.match(await run(1, 'add', 'mails', 'ann'), 'not JSON');
  const job = await claimed(jobs);
  assert.match(await run(1, 'cancel', 'mails', 'a'), 'is running');
  await job.fail('no\x1b[2Jway', { retry: false });
  assert.match(
    await run(0, 'jobs', 'mails', '--state', 'dead'),
    /^a +1 +3 +\S+Z +\{"to":"ann"\} +no\S+way$/m,
  );
  assert.is(JSON.parse(await run(0, 'get', 'mails', 'b')).state, 'delayed');
  await run(1, 'retry', 'mails');
  assert.is(await run(0, 'retry', 'mails', '--all'), 'retried 1 job\n');
  await run(0, 'pause', 'mails');
  assert.match(await run(0, 'list'), /^mails +1 +1 +0 +0 +\d+ m?s +paused$/m);
  await run(0, 'resume', 'mails');
  await run(0, 'cancel', 'mails', 'b');
  for (const verb of ['get', 'cancel', 'retry', 'unschedule']) await run(2, verb, 'mails', 'b');
  assert.match(await run(1, 'clear', 'mails'), '--yes');
  assert.is(await run(0, 'clear', 'mails', '--yes'), 'deleted 1 job\n');
  await jobs.schedule('daily', 1, { cron: '0 3 * * *', timeZone: 'Asia/Tokyo' });
  assert.match(await run(0, 'schedules', 'mails'), /^daily +0 3 \* \* \* \(Asia\/Tokyo\) +\S+T18:00/m);
  await run(0, 'unschedule', 'mails', 'daily');
  assert.is(await store.count(), 0);
  await kvorum(['quota', 'set', 'mails', '--queue', '--keys', '1', '--endpoints', tcp]);
  await until(async () => (await store.maintenance.quotas())[0]!.counted);
  await rejects(jobs.enqueue(1), 'QUOTA_EXCEEDED');
  await kvorum(['quota', 'remove', 'mails', '--queue', '--endpoints', tcp]);
  await jobs.enqueue(1);
});

served('reports the depth and the oldest job of at most 100 queues', async ({ tcp }, store) => {
  await queue(store, 'a"b').enqueueMany([{ payload: 1 }, { payload: 2, delayMs: 60_000 }]);
  for (let n = 0; n < 110; n++) await queue(store, `q${n}`).enqueue(n);
  let text = '';
  await until(async () => {
    text = await (await fetch(`http://${tcp}/metrics`)).text();
    return text.includes('kvorum_queue_jobs{');
  });
  assert.match(text, 'kvorum_queue_jobs{queue="a\\"b",state="delayed"} 1');
  assert.is(text.match(/^kvorum_queue_oldest_job_seconds\{.*\} [\d.]+$/gm)?.length, 100);
});

test.after(() => killAll());

test('retries a dead job when transactions may not nest, and refuses false for options', async () => {
  await using store = await open({ memory: true, config: { limits: { maxTxnDepth: 0 } } });
  const jobs = queue(store, 'jobs', { maxAttempts: 1 });
  const id = await jobs.enqueue('mail');
  const job = await claimed(jobs);
  await rejects(job.fail(new Error('no'), false as never), 'INVALID_ARGUMENT');
  await job.fail(new Error('no'));
  assert.equal([await jobs.retryDead(id), (await jobs.length()).ready], [true, 1]);
});

test.run();
