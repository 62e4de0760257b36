/** Tests that each job's end is its own: waits, stopped jobs, late and large results, and revived groups. */
import * as assert from 'uvu/assert';
import type { KvError } from '../../../src/foundation/errors.ts';
import { log } from '../../../src/layers/log.ts';
import { type AddResult, type Job, type Queue, queue } from '../../../src/layers/queue.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { claimed, drain, EMPTY, failNext, intercept, now, quiet, scenario } from './queue_lab.ts';

useVirtualTime();

const KEEP = { keepDoneMs: 600_000 };
const LARGE = '"'.repeat(100_000);
const REPLACE = { id: 'a', replace: true };

async function endOf<T>(jobs: Queue<T>, job: string | AddResult): Promise<unknown> {
  const end = await jobs.wait(job, { timeoutMs: 60_000 });
  return end?.state === 'done' ? end.result : end?.state;
}

async function runOne<T>(jobs: Queue<T>): Promise<void> {
  const job = await claimed(jobs);
  await job.ack(job.payload);
}

scenario('answers each add with its own job when an id is used again', async (store, client) => {
  const [jobs, other] = [queue<number>(store, 'jobs'), queue<number>(client(), 'jobs')];
  await jobs.setRules(KEEP);
  const added = [await jobs.add(1, { id: 'a' }), await jobs.add(0, { id: 'a' })];
  const running = await claimed(jobs);
  added.push(await jobs.add(2, REPLACE), await jobs.add(3, REPLACE));
  const newest = endOf(other, 'a');
  await sleep(10);
  await running.ack(1);
  await runOne(jobs);
  added.push(await jobs.add(4, { id: 'a' }));
  await jobs.cancel('a');
  assert.equal([await newest, await jobs.getDone('a')], [3, undefined]);
  added.push(await jobs.add(5, { id: 'a' }));
  await runOne(jobs);
  assert.equal(await Promise.all(added.map((one) => endOf(other, one))), [1, 1, 3, 3, undefined, 5]);
  await store.maintenance.compact((await store.put('x', 'y')).revision);
  assert.is(await endOf(other, added[0]!), 5);
  await rejects(jobs.wait({ ...added[0]!, revision: -1 }), 'INVALID_ARGUMENT');
});

scenario('answers an add in a transaction with its own job, also beside an ack', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.setRules(KEEP);
  const first = await store.transaction((tx) => jobs.in(tx).add(1, { id: 'a' }));
  await runOne(jobs);
  await jobs.enqueue(0);
  const other = await claimed(jobs);
  const second = await store.transaction((tx) => {
    jobs.in(tx).ack(other);
    return jobs.in(tx).add(2, { id: 'a' });
  });
  await runOne(jobs);
  await jobs.add(3, { id: 'a' }).then(() => runOne(jobs));
  assert.equal([await endOf(jobs, first), await endOf(jobs, JSON.parse(JSON.stringify(second)))], [1, 2]);
});

test('outlasts an outage that has begun before a wait, a follow, or the write of a late result', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const { store } = lab.follower(leader);
    const others = [...lab.nodes.values()].filter((one) => one.store !== store).map(({ id }) => id);
    const [jobs, events] = [queue<number>(store, 'jobs'), log<number>(store, 'events', { keepMs: 600_000 })];
    await jobs.setRules({ ...KEEP, visibilityMs: 1_000 });
    await events.append(7);
    const [late, waiting] = [await jobs.add(1), await jobs.add(2, { delayMs: 60_000 })];
    const outage = Promise.withResolvers<void>();
    const handle = async (job: Job<number>): Promise<number> => {
      if (job.payload === 2) return 2;
      await store.transaction((tx) => jobs.in(tx).ack(job));
      for (const id of others) lab.crash(id);
      outage.resolve();
      return 1;
    };
    await using _ = jobs.work(handle, quiet);
    await outage.promise;
    const entries = events.follow()[Symbol.asyncIterator]();
    const begun = Promise.all([jobs.wait(waiting, { timeoutMs: 120_000 }), entries.next()]);
    begun.catch(() => undefined);
    await sleep(40_000);
    for (const id of others) await lab.startNode(id);
    const [end, entry] = await begun;
    await entries.return!();
    assert.equal([end?.state, entry.value.value, (await jobs.getDone(late.id))?.result], ['done', 7, 1]);
  }));

scenario('keeps the time of a job that replaces a running one, or refuses it', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.enqueue(1, { id: 'a' });
  const [running, runAt] = [await claimed(jobs), now() + 5_000];
  assert.is((await jobs.add(2, { ...REPLACE, runAt })).outcome, 'next');
  await sleep(2_000);
  await running.ack();
  const next = await jobs.get('a');
  assert.equal(next?.state === 'delayed' && [next.payload, next.runAtMs], [2, Math.ceil(runAt)]);
  const id = await jobs.enqueue(3);
  await claimed(jobs);
  await rejects(jobs.add(4, { id, replace: true }), 'INVALID_ARGUMENT');
});

test('stops a running job from another node after the leader has gone', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const { store } = lab.follower(leader);
    const jobs = queue<number>(store.withPrefix(['shop']), 'jobs');
    await jobs.setRules({ ...KEEP, concurrency: 1 });
    const [stuck, next] = [await jobs.add(1, { group: 'g' }), await jobs.add(2, { group: 'g' })];
    const [heard, began] = [[] as unknown[], Promise.withResolvers<AbortSignal>()];
    const handler = async ({ payload, signal }: Job<number>): Promise<number> => {
      began.resolve(signal);
      if (payload === 1) await until(() => signal.aborted, 'the abort', 60_000);
      signal.throwIfAborted();
      return payload;
    };
    await using _ = jobs.work(handler, { onError: (error, job) => job && heard.push(error) });
    const signal = await began.promise;
    await sleep(200);
    lab.crash(leader.id);
    await lab.leader();
    const startMs = now();
    assert.equal(
      [await jobs.cancel(stuck.id), await jobs.cancel(stuck.id, { running: true })],
      [false, true],
    );
    await until(() => signal.aborted);
    assert.ok(now() - startMs < 1_000);
    assert.equal(
      [(signal.reason as KvError).code, await endOf(jobs, stuck), await endOf(jobs, next), heard],
      ['CANCELLED', undefined, 2, []],
    );
  }));

scenario('reports nothing when a stopped handler has not looked at its signal', async (store, client) => {
  const [jobs, operator] = [queue<number>(store, 'jobs'), queue(client(), 'jobs')];
  const [heard, reasons] = [[] as unknown[], [] as unknown[]];
  const handler = async (job: Job<number>): Promise<void> => {
    await operator.cancel(job.id, { running: true });
    if (job.payload === 0) return;
    const ending = job.payload === 1 ? job.progress(1) : store.transaction((tx) => jobs.in(tx).ack(job));
    const error = await rejects(ending, 'JOB_LOST');
    reasons.push((job.signal.reason as KvError).code);
    throw error;
  };
  await jobs.enqueueMany([0, 1, 2].map((payload) => ({ payload })));
  const worker = jobs.work(handler, { onError: (error) => heard.push(error) });
  await until(() => reasons.length === 2);
  await worker.close();
  assert.equal([reasons, heard, await jobs.length()], [['CANCELLED', 'CANCELLED'], [], EMPTY]);
  await sleep(100_000);
  assert.is(await store.count(), 0);
});

scenario("shows a stopped run as its schedule's last end, also at a quota", async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.schedule('tick', 1, { everyMs: 1_000 });
  assert.ok(await jobs.cancel((await claimed(jobs)).id, { running: true }));
  assert.is((await jobs.schedules())[0]?.lastEnd?.outcome, 'cancelled');
  const { id } = await claimed(jobs);
  await store.maintenance.setQuota(['queue', 'jobs'], { maxKeys: 1, maxBytes: 1 });
  await sleep(1_000);
  assert.ok(await jobs.cancel(id, { running: true }));
});

scenario('gives wait what a handler returns after its ack in a transaction', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.setRules(KEEP);
  const results = ['late', undefined, LARGE, 1n];
  const handler = async (job: Job<number>): Promise<unknown> => {
    await store.transaction((tx) => jobs.in(tx).ack(job));
    await sleep(job.payload === 4 ? 40_000 : 500);
    return results[job.payload];
  };
  await using _ = jobs.work(handler, quiet);
  const added = [];
  for (const payload of [0, 1, 2]) {
    added.push(await jobs.add(payload, { id: 'a' }));
    assert.is(await endOf(jobs, added.at(-1)!), results[payload]);
  }
  for (const payload of [3, 4])
    assert.is((await rejects(endOf(jobs, await jobs.add(payload)), 'NOT_FOUND')).details?.['state'], 'done');
  assert.is(await endOf(jobs, added[0]!), 'late');
});

scenario(
  'keeps a large result through a failed write, and starts the job that follows',
  async (store, client) => {
    const own = client();
    const [jobs, workers] = [queue<number>(store, 'jobs'), queue<number>(own, 'jobs')];
    await jobs.setRules(KEEP);
    const [added, runs, heard] = [[await jobs.add(1, REPLACE)], [] as number[], [] as unknown[]];
    const handler = async ({ payload }: Job<number>): Promise<string> => {
      runs.push(payload);
      if (payload === 1) added.push(await jobs.add(2, REPLACE));
      failNext(own, payload === 1 ? 'before' : 'after');
      return LARGE + payload;
    };
    const worker = workers.work(handler, { onError: (error) => heard.push(error) });
    assert.ok(
      (await endOf(jobs, added[0]!)) === `${LARGE}1` && (await endOf(jobs, added[1]!)) === `${LARGE}2`,
    );
    await worker.close();
    assert.equal([runs, heard], [[1, 2], []]);
  },
);

test('records a lost result when a large one meets the quota on a follower', () =>
  withLab(3, async (lab) => {
    const { store } = lab.follower(await lab.leader());
    const jobs = queue<number>(store, 'jobs');
    await jobs.setRules(KEEP);
    const added = await jobs.add(1);
    await store.maintenance.setQuota(['queue', 'jobs'], { maxBytes: 1 });
    await sleep(1_000);
    await rejects((await claimed(jobs)).ack(LARGE), 'QUOTA_EXCEEDED');
    assert.match((await rejects(jobs.wait(added), 'NOT_FOUND')).message, 'no room');
  }));

scenario('merges reports of any JSON value, and rejects only an awaited one', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  const id = await jobs.enqueue(1);
  const job = await claimed(jobs);
  const shown = async () => Reflect.get((await jobs.get(id))!, 'progress');
  for (const progress of [{ page: 2, of: Array(200).fill(0) }, 7, null, false, '"'.repeat(500)]) {
    await job.progress(progress);
    await job.extend();
    assert.equal(await shown(), progress);
  }
  let calls = 0;
  const restore = intercept(store, (send) => {
    calls++;
    return send();
  });
  await Promise.all(Array.from({ length: 1_000 }, (_, at) => job.progress(at)));
  restore();
  assert.equal([await shown(), calls <= 2], [999, true]);
  await job.ack();
  const unhandled: unknown[] = [];
  const note = (error: unknown): void => void unhandled.push(error);
  process.on('unhandledRejection', note);
  void job.progress(1);
  await rejects(job.progress({}), 'JOB_LOST');
  await sleep(100);
  process.off('unhandledRejection', note);
  assert.equal(unhandled, []);
});

scenario('merges the rules of concurrent calls, and removes one with null', async (store, client) => {
  const jobs = queue(store, 'jobs');
  const rate = { limit: 1, windowMs: 10 };
  await Promise.all([jobs.setRules({ rate }), queue(client(), 'jobs').setRules({ maxAttempts: 2 })]);
  await jobs.setRules({});
  assert.equal(await jobs.rules(), { maxAttempts: 2, rate });
  await jobs.setRules({ rate: null, backoffMs: null, maxAttempts: undefined });
  assert.equal(await jobs.rules(), { maxAttempts: 2 });
  await jobs.setRules({ maxAttempts: null });
  assert.is(await store.count(), 0);
});

scenario("revives dead letters in their group's order, ahead of its waiting jobs", async (store) => {
  const jobs = queue<number>(store, 'jobs', { maxAttempts: 1 });
  // More than a batch, with ids that sort against the order.
  const order = Array.from({ length: 250 }, (_, at) => at);
  for (const part of [order.slice(0, 100), order.slice(100)])
    await jobs.enqueueMany(part.map((payload) => ({ payload, id: `j${999 - payload}`, group: 'g' })));
  const failing = jobs.work(() => Promise.reject(new Error('down')), quiet);
  await until(async () => (await jobs.length()).dead === order.length);
  await failing.close();
  // The first one dies a second time, after all others.
  await jobs.retryDead('j999');
  await (await claimed(jobs)).fail('again');
  await sleep(60_000);
  await jobs.enqueue(250, { group: 'g' });
  assert.is(await jobs.retryAllDead(), order.length);
  assert.ok((await jobs.lagMs()) < 1_000);
  assert.ok(await jobs.cancel('j998'));
  assert.equal(await drain(jobs), [0, ...order.slice(2), 250]);
});

scenario('counts the wait behind a running job as lag, whichever group it is in', async (store) => {
  const jobs = queue<number>(store, 'jobs', { visibilityMs: 600_000 });
  await jobs.enqueueMany([1, 2].map((payload) => ({ payload, group: 'z' })));
  await claimed(jobs);
  await sleep(60_000);
  await jobs.enqueueMany(Array.from({ length: 200 }, (_, at) => ({ payload: at, group: `g${at % 50}` })));
  assert.ok((await jobs.lagMs()) >= 60_000);
});

test.run();
