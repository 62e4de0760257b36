/** Tests the results and the progress of jobs, and the wait for their end. */
import * as assert from 'uvu/assert';
import type { ErrorCode, KvError } from '../../../src/foundation/errors.ts';
import { richCodec, type Transaction } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { queue } from '../../../src/layers/queue.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { failureOf, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { pending, sleep, until } from '../../support/waiting.ts';
import { claimed, drain, EMPTY, now, scenario } from './queue_lab.ts';

useVirtualTime();

const KEEP = { keepDoneMs: 5_000 };

scenario('keeps the result of a handler, an ack and a transaction for keepDoneMs', async (store) => {
  const jobs = queue<number>(store, 'jobs', { codec: richCodec() });
  await jobs.setRules(KEEP);
  const ids = await jobs.enqueueMany([
    { payload: 1, group: 'a' },
    { payload: 2, group: 'a' },
    { payload: 3, group: 'a' },
  ]);
  await (await claimed(jobs)).ack(1n);
  const second = await claimed(jobs);
  await store.transaction((tx) => jobs.in(tx).ack(second, null));
  await using _ = jobs.work(() => new Set(['ü']));
  const last = await jobs.wait(ids[2]!);
  assert.ok(last?.state === 'done' && Math.abs(last.doneAtMs - now()) < 100);
  assert.equal(
    { ...last, doneAtMs: 0 },
    { id: ids[2], state: 'done', attempts: 1, doneAtMs: 0, group: 'a', result: new Set(['ü']) },
  );
  const results = await Promise.all(ids.slice(0, 2).map(async (id) => (await jobs.getDone(id))?.result));
  assert.equal([results, await jobs.get(ids[0]!), await jobs.length()], [[1n, null], undefined, EMPTY]);
  await sleep(6_000);
  assert.equal([await jobs.getDone(ids[0]!), await store.count()], [undefined, 1]);
});

scenario('finishes a job whose result is too large or no JSON, and reports that', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.setRules(KEEP);
  const codes: string[] = [];
  await using _ = jobs.work(({ payload }) => ['x'.repeat(262_142), 'x'.repeat(262_143), 1n][payload], {
    onError: (error) => codes.push((error as KvError).code),
  });
  const lengths = [];
  for (const payload of [0, 1, 2]) {
    const end = await jobs.wait(await jobs.enqueue(payload)).catch((error: KvError) => error.code);
    lengths.push(typeof end === 'object' && end.state === 'done' ? String(end.result).length : end);
  }
  assert.equal(
    [lengths, codes],
    [
      [262_142, 'NOT_FOUND', 'NOT_FOUND'],
      ['VALUE_TOO_LARGE', 'INVALID_ARGUMENT'],
    ],
  );
});

test('finishes a job without its result at the quota, and tells the worker through a follower', () =>
  withLab(3, async (lab) => {
    const { store } = lab.follower(await lab.leader());
    const jobs = queue<number>(store, 'jobs');
    await jobs.setRules(KEEP);
    await store.maintenance.setQuota(['queue', 'jobs'], { maxBytes: 15_000 });
    await sleep(1_000);
    const ids = await jobs.enqueueMany([1, 2, 3].map((payload) => ({ payload })));
    const result = 'x'.repeat(10_000);
    await (await claimed(jobs)).ack(result);
    assert.match((await rejects((await claimed(jobs)).ack(result), 'QUOTA_EXCEEDED')).message, 'is done');
    const codes: string[] = [];
    const worker = jobs.work(() => result, { onError: (error) => codes.push((error as KvError).code) });
    await rejects(jobs.wait(ids[2]!), 'NOT_FOUND');
    await worker.close();
    const results = await Promise.all(ids.map(async (id) => (await jobs.getDone(id))!.result));
    assert.equal([results, codes], [[result, undefined, undefined], ['QUOTA_EXCEEDED']]);
  }));

scenario(
  'waits through retries for the present job with an id, and not for an earlier one',
  async (store) => {
    const jobs = queue<number>(store, 'jobs', { backoffMs: 0 });
    await rejects(jobs.wait('a'), 'INVALID_ARGUMENT');
    await jobs.setRules(KEEP);
    assert.is(await jobs.wait('a'), undefined);
    await jobs.enqueue(1, { id: 'a' });
    await (await claimed(jobs)).ack('first');
    await jobs.enqueue(2, { id: 'a' });
    const waiting = jobs.wait('a');
    await (await claimed(jobs)).fail('once');
    assert.ok(await pending(waiting));
    await rejects(jobs.wait('a', { timeoutMs: 50 }), 'TIMEOUT');
    await rejects(jobs.wait('a', { signal: AbortSignal.abort() }), 'CANCELLED');
    await (await claimed(jobs)).ack('second');
    const end = await waiting;
    assert.equal(end?.state === 'done' && [end.result, end.attempts], ['second', 2]);
  },
);

scenario('ends a wait when the job dies or is cancelled, or the store closes', async (store, client) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.setRules(KEEP);
  const [dying, cancelled, left] = await jobs.enqueueMany([1, 2, 3].map((payload) => ({ payload })));
  const other = client();
  const closed = rejects(queue(other, 'jobs').wait(left!), 'CLOSED');
  const ends = Promise.all([jobs.wait(dying!), jobs.wait(cancelled!)]);
  await sleep(10);
  await (await claimed(jobs)).fail('for good', { retry: false });
  await Promise.all([jobs.cancel(cancelled!), other.close(), closed]);
  const [dead, none] = await ends;
  assert.equal([dead?.state === 'dead' && dead.error, none], ['for good', undefined]);
});

scenario('shows progress until the attempt ends, and extends the claim with it', async (store) => {
  const jobs = queue<number>(store, 'jobs', { visibilityMs: 1_000, backoffMs: 0 });
  const id = await jobs.enqueue(1);
  const job = await claimed(jobs);
  const shown = async () => Reflect.get((await jobs.get(id))!, 'progress');
  for (const progress of [0, '', 'page "2"\n', 0.5]) {
    await sleep(600);
    await job.progress(progress);
    assert.equal([await shown(), await jobs.claim()], [progress, undefined]);
  }
  await job.extend();
  assert.is(await shown(), 0.5);
  for (const wrong of [Number.NaN, 'x'.repeat(1_023), undefined, new Date()])
    await rejects(job.progress(wrong as never), 'INVALID_ARGUMENT');
  await job.fail('once');
  await until(async () => (await jobs.claim()) !== undefined);
  assert.is(await shown(), undefined);
  await rejects(job.progress(1), 'JOB_LOST');
});

scenario('replaces a dead letter by a later job with runAgain', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  await jobs.enqueue('old', { id: 'a' });
  await (await claimed(jobs)).fail('for good', { retry: false });
  assert.is((await jobs.add('plain', { id: 'a' })).outcome, 'kept');
  assert.is((await jobs.add('new', { id: 'a', runAgain: true })).outcome, 'replaced');
  assert.equal([await drain(jobs), await store.count()], [['new'], 0]);
});

scenario('commits nothing when a call that the transaction has not awaited fails', async (store) => {
  const [jobs, records] = [queue<number>(store, 'jobs'), collection<object>(store, 'records')];
  await records.ready();
  await jobs.enqueue(1);
  const job = await claimed(jobs);
  const mistakes: [ErrorCode, (tx: Transaction) => Promise<unknown>][] = [
    ['SCHEMA_VIOLATION', (tx) => records.in(tx).put('a', { n: 1n })],
    ['INVALID_ARGUMENT', (tx) => jobs.in(tx).add(2, { priority: 0.5 })],
    ['INVALID_ARGUMENT', (tx) => tx.increment('n', { by: 0.5 })],
  ];
  for (const [code, mistake] of mistakes)
    for (const waitMs of [0, 10]) {
      const ending = store.transaction((tx) => {
        void mistake(tx);
        jobs.in(tx).ack(job);
        return waitMs > 0 ? sleep(waitMs) : undefined;
      });
      const error = await failureOf(ending);
      assert.ok(error.code === code || (waitMs === 0 && /pending/.test(error.message)), error.message);
    }
  assert.is((await jobs.get(job.id))?.state, 'active');
  await store.transaction(async (tx) => {
    for (const [code, mistake] of mistakes) await rejects(mistake(tx), code);
    jobs.in(tx).ack(job);
  });
  assert.equal(await jobs.length(), EMPTY);
});

scenario(
  "drops progress that its job's end overtakes, and names the cause of a later call",
  async (store) => {
    const jobs = queue<number>(store, 'jobs');
    await jobs.setRules(KEEP);
    const reports: Promise<void>[] = [];
    let late = async (): Promise<void> => undefined;
    await using _ = jobs.work((job) => {
      for (const percent of [25, 50, 75, 100]) reports.push(job.progress(percent));
      late = () => job.progress(100);
    });
    await jobs.wait(await jobs.enqueue(1));
    await Promise.all(reports);
    assert.match((await rejects(late(), 'JOB_LOST')).message, 'await');
  },
);

test.run();
