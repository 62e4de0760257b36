/** Tests queues and their workers in virtual time, with separate clients of one node and injected faults. */
import * as assert from 'uvu/assert';
import { stringCodec } from '../../../src/client/codecs.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { queue } from '../../../src/layers/queue.ts';
import { codeOf, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { pending, sleep, until } from '../../support/waiting.ts';
import { claimed, EMPTY, failNext, intercept, now, scenario } from './queue_lab.ts';

useVirtualTime();

scenario('delivers in order and leaves no key when jobs are acknowledged', async (store) => {
  const jobs = queue<number>(store.withCodec(stringCodec).withTupleKeys().withPrefix('app/'), 'jobs');
  const ids = await Promise.all(Array.from({ length: 20 }, (_, n) => jobs.enqueue(n)));
  assert.equal(await jobs.peek({ limit: 1 }), [{ id: ids[0], payload: 0, attempts: 0 }]);
  assert.is((await store.withPrefix('app/').withTupleKeys().range(['queue', 'jobs'])).count, 40);
  assert.is(await queue(store, 'jobs').claim(), undefined);
  for (const [n, id] of ids.entries()) {
    const job = await claimed(jobs);
    assert.equal([job.id, job.payload, job.attempt], [id, n, 1]);
    assert.equal(await jobs.length(), { ...EMPTY, ready: 19 - n, active: 1 });
    await job.ack();
    await rejects(job.ack(), 'JOB_LOST');
  }
  assert.is(await store.count(), 0);
});

scenario('enqueues only when the transaction commits', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  const aborted = store.transaction((tx) => {
    jobs.in(tx).enqueue('never');
    throw new KvError('CANCELLED', 'changed my mind');
  });
  await rejects(aborted, 'CANCELLED');
  await store.transaction((tx) => ['a', 'b'].map((payload) => jobs.in(tx).enqueue(payload)));
  assert.is((await jobs.peek()).map(({ payload }) => payload).join(), 'a,b');
});

scenario('holds a job back when it has a delay', async (store, client) => {
  const jobs = queue<string>(store, 'jobs');
  const waiting = claimed(queue(client(), 'jobs'));
  assert.ok(await pending(waiting));
  const startMs = now();
  await jobs.enqueue('late', { delayMs: 200 });
  assert.equal([await jobs.length(), await jobs.peek()], [{ ...EMPTY, delayed: 1 }, []]);
  await waiting;
  assert.ok(now() - startMs >= 200 && now() - startMs < 250);
  await jobs.enqueue('due', { delayMs: 5 });
  await until(async () => (await jobs.length()).ready === 1);
  await jobs.enqueue('new');
  assert.is((await jobs.peek()).map(({ payload }) => payload).join(), 'due,new');
});

scenario('backs off and then keeps a dead letter when a job keeps failing', async (store) => {
  const jobs = queue<string>(store, 'jobs', { maxAttempts: 3, backoffMs: 100 });
  const id = await jobs.enqueue('bad');
  let job = await claimed(jobs);
  for (const delayMs of [100, 200]) {
    const failedMs = now();
    await job.fail(Object.create(null));
    job = await claimed(jobs);
    // The store's clock and the test's round to different milliseconds.
    assert.ok(now() - failedMs >= 0.75 * delayMs - 1 && now() - failedMs < delayMs + 50);
  }
  const buriedMs = now();
  await job.fail('boom');
  const { failedAtMs } = (await jobs.deadLetters()).entries[0]!;
  assert.ok(Math.abs(failedAtMs - buriedMs) <= 1);
  const entries = [{ id, payload: 'bad', attempts: 3, error: 'boom', failedAtMs }];
  assert.equal(await jobs.deadLetters(), { entries, cursor: undefined });
  assert.equal(
    [await jobs.retryDead(id), await jobs.retryDead(id), await jobs.deleteDead(id)],
    [true, false, false],
  );
  job = await claimed(jobs);
  assert.equal([job.payload, job.attempt], ['bad', 1]);
});

scenario('fences the old holder and counts an attempt when a claim times out', async (store, client) => {
  const options = { visibilityMs: 100, maxAttempts: 2, concurrency: 1 };
  const jobs = queue(store, 'jobs', options);
  const id = await jobs.enqueue('x');
  const first = await claimed(jobs);
  await first.extend(300);
  const competitor = queue(client(), 'jobs', options);
  assert.is(await competitor.claim({ waitMs: 200 }), undefined);
  const second = await claimed(competitor);
  assert.ok(second.fence > first.fence && second.attempt === 2);
  for (const late of [first.ack, first.fail, first.extend]) await rejects(() => late(), 'JOB_LOST');
  assert.is(await jobs.claim({ waitMs: 200 }), undefined);
  assert.match((await jobs.deadLetters({ limit: 1 })).entries[0]!.error, 'visibility timeout');
  assert.ok(await jobs.deleteDead(id));
  assert.is(await store.count(), 0);
});

scenario(
  'gets the same job when a claim is repeated, and loses none when the outcome of an ack is unknown',
  async (store) => {
    const jobs = queue(store, 'jobs', { visibilityMs: 100 });
    await jobs.enqueueMany([{ payload: 'x' }, { payload: 'y' }]);
    failNext(store, 'after');
    const job = await claimed(jobs);
    assert.equal([job.payload, job.attempt, await jobs.clear()], ['x', 1, 1]);
    failNext(store, 'after');
    await rejects(job.ack(), 'TIMEOUT');
    await rejects(job.fail(), 'JOB_LOST');
    assert.equal(await jobs.length(), EMPTY);
  },
);

scenario('ends a wait when its signal aborts or the store closes', async (store) => {
  const jobs = queue(store, 'jobs');
  const stop = new AbortController();
  const cancelled = codeOf(jobs.claim({ waitMs: Number.POSITIVE_INFINITY, signal: stop.signal }));
  const closed = codeOf(jobs.claim({ waitMs: Number.POSITIVE_INFINITY }));
  const errors: unknown[] = [];
  const worker = jobs.work(() => undefined, { onError: (error) => errors.push(error) });
  assert.ok(await pending(cancelled));
  stop.abort();
  assert.is(await cancelled, 'CANCELLED');
  await store.close();
  await worker.close();
  assert.equal([await closed, errors], ['CLOSED', []]);
});

scenario('hands each new job to one waiting claim at once', async (store, client) => {
  const competitors = [queue(client(), 'jobs'), queue(client(), 'jobs')];
  const claims = competitors.map(claimed);
  assert.ok(await pending(Promise.race(claims)));
  await queue(store, 'jobs').enqueue('first');
  await Promise.race(claims);
  await sleep(20);
  const startMs = now();
  await queue(store, 'jobs').enqueue('second');
  assert.equal((await Promise.all(claims)).map(({ payload }) => payload).sort(), ['first', 'second']);
  assert.ok(now() - startMs < 20);
});

scenario('makes one call in ten seconds when a worker is idle', async (store, client) => {
  let calls = 0;
  intercept(store, (send) => ++calls && send());
  let hasRun = false;
  await using _ = queue(store, 'jobs').work(() => (hasRun = true));
  await sleep(15_000);
  assert.is(calls, 2);
  await queue(client(), 'jobs').enqueue('x');
  await until(() => hasRun, 'the job runs', 20);
});

scenario('extends a running job and waits for it when the worker closes', async (store, client) => {
  const jobs = queue(store, 'jobs', { visibilityMs: 90 });
  await jobs.enqueue('long');
  let finish: ((value: unknown) => void) | undefined;
  const worker = jobs.work(() => new Promise((resolve) => (finish = resolve)), { concurrency: 2 });
  await until(() => finish !== undefined);
  const competitor = queue(client(), 'jobs');
  assert.is(await competitor.claim({ waitMs: 300 }), undefined);
  const closing = worker.close();
  assert.is(await competitor.claim({ waitMs: 300 }), undefined);
  await jobs.enqueue('next');
  assert.ok(await pending(closing));
  finish?.(undefined);
  await closing;
  assert.equal(await jobs.length(), { ...EMPTY, ready: 1 });
});

scenario('keeps the concurrency limit when workers are in separate clients', async (store, client) => {
  const jobs = queue<number>(store, 'jobs');
  await Promise.all(Array.from({ length: 60 }, (_, n) => jobs.enqueue(n)));
  const seen = { running: 0, most: 0, done: 0 };
  const handler = async (): Promise<void> => {
    seen.most = Math.max(seen.most, ++seen.running);
    await sleep(10);
    seen.running--;
    seen.done++;
  };
  const workers = [1, 2, 3, 4].map(() =>
    queue(client(), 'jobs', { concurrency: 3 }).work(handler, { concurrency: 2 }),
  );
  await until(async () => (await store.count()) === 0);
  await Promise.all(workers.map((worker) => worker.close()));
  assert.equal(seen, { running: 0, most: 3, done: 60 });
});

scenario(
  'runs each job once and reports nothing when the first write of a result times out',
  async (store) => {
    const jobs = queue<'before' | 'after'>(store, 'jobs', { visibilityMs: 600 });
    await Promise.all([jobs.enqueue('before'), jobs.enqueue('after')]);
    const events: string[] = [];
    await using _ = jobs.work(
      ({ payload }) => {
        events.push(payload);
        failNext(store, payload);
      },
      { onError: (error) => events.push((error as KvError).code) },
    );
    await until(async () => (await store.count()) === 0);
    assert.is(await jobs.claim({ waitMs: 300 }), undefined);
    assert.equal(events, ['before', 'after']);
  },
);

scenario('reports only real errors when handlers throw, end their job or lose it', async (store) => {
  const jobs = queue<string>(store, 'jobs', { maxAttempts: 1 });
  for (const payload of ['throws', 'acks', 'loses']) await jobs.enqueue(payload);
  const errors: string[] = [];
  const worker = jobs.work(
    async (job) => {
      if (job.payload === 'throws') throw new KvError('INTERNAL', 'boom');
      if (job.payload === 'acks') return job.ack();
      await job.extend(1);
      await jobs.claim({ waitMs: 20 });
    },
    { onError: (error, job) => errors.push(`${job?.payload} ${(error as KvError).code}`) },
  );
  await until(() => errors.length === 2);
  await worker.close();
  assert.equal(errors, ['throws INTERNAL', 'loses JOB_LOST']);
  const first = await jobs.deadLetters({ limit: 1 });
  const second = await jobs.deadLetters({ cursor: first.cursor });
  assert.is([...first.entries, ...second.entries].map(({ payload }) => payload).join(), 'throws,loses');
});

scenario('warns when a handler throws and there is no onError', async (store) => {
  const jobs = queue(store, 'jobs');
  await jobs.enqueue('x');
  const { emitWarning } = process;
  const warnings: unknown[] = [];
  process.emitWarning = (warning) => void warnings.push(warning);
  await using _ = jobs.work(() => Promise.reject(new Error('boom')));
  await until(() => warnings.length > 0).finally(() => (process.emitWarning = emitWarning));
  assert.equal(warnings, ['a worker of the queue "jobs": boom']);
});

scenario('claims fewer jobs at once when their payloads exceed a response', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  for (let n = 0; n < 5; n++) await jobs.enqueue('x'.repeat(4_000_000));
  const errors: unknown[] = [];
  await using _ = jobs.work(() => undefined, { concurrency: 5, onError: (error) => errors.push(error) });
  await until(async () => (await store.count()) === 0);
  assert.equal(errors, []);
});

scenario('refuses the call and changes nothing when an argument is wrong', async (store) => {
  const jobs = queue(store, 'jobs');
  const wrong = <T>(value: unknown): T => value as T;
  const calls = [
    () => queue(wrong({}), 'jobs'),
    () => queue(store, ''),
    () => queue(store, 'jobs', { visibilityMs: 0 }),
    () => queue(store, 'jobs', { concurrency: 1_001 }),
    () => queue(store, 'jobs', wrong({ attempts: 3 })),
    () => jobs.enqueue(undefined),
    () => jobs.enqueue(1n),
    () => jobs.enqueue(1, { delayMs: Number.NaN }),
    () => jobs.enqueue(1, wrong({ delay: 5 })),
    () => store.transaction((tx) => jobs.in(tx).enqueue(undefined)),
    () => jobs.in(wrong(store)),
    () => jobs.claim({ waitMs: -1 }),
    () => jobs.work(wrong(undefined)),
    () => jobs.work(() => undefined, { onError: wrong(1) }),
    () => jobs.peek({ limit: 0 }),
    () => jobs.retryDead(wrong(7)),
  ];
  for (const call of calls) assert.is(await codeOf(call), 'INVALID_ARGUMENT', String(call));
  assert.is(await store.count(), 0);
  await jobs.enqueue(null);
  await rejects((await claimed(jobs)).extend(0), 'INVALID_ARGUMENT');
});

for (const [count, sizeBytes] of [
  [20, 1024 * 1024],
  [3, 8 * 1024 * 1024 - 2],
] as const)
  scenario(
    `runs each of ${count} jobs with its payload when together they exceed a response`,
    async (store) => {
      const jobs = queue<string>(store, 'large');
      for (let i = 0; i < count; i++) await jobs.enqueue('x'.repeat(sizeBytes));
      const sizes: (number | undefined)[] = [];
      const worker = jobs.work(({ payload }) => void sizes.push(payload?.length), { concurrency: count });
      await until(() => sizes.length === count);
      await worker.close();
      assert.equal(sizes, Array(count).fill(sizeBytes));
      assert.equal(await jobs.length(), EMPTY);
    },
  );

scenario('neither runs nor acknowledges a job whose payload is gone', async (store) => {
  const jobs = queue<string>(store, 'q', { maxAttempts: 1, visibilityMs: 500 });
  const id = await jobs.enqueue('lost');
  await jobs.enqueue('kept');
  await store.delete(['queue', 'q', 'value', id]);
  const payloads: string[] = [];
  const worker = jobs.work(({ payload }) => void payloads.push(payload));
  await sleep(2_000);
  await worker.close();
  assert.equal([payloads, await jobs.length()], [['kept'], { ...EMPTY, dead: 1 }]);
});

test.run();
