/** Tests ids, priorities, schedules, the calls that manage jobs, and acknowledgements in transactions. */
import * as assert from 'uvu/assert';
import { internalsOf } from '../../../src/client/internals.ts';
import { nextRunUnder } from '../../../src/layer_rules/queue/schedule_rule.ts';
import { type Job, queue, type Schedule } from '../../../src/layers/queue.ts';
import { NO_WRITE_ID } from '../../../src/wire/commands/operation_codec.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { codeOf, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { claimed, drain, EMPTY, failNext, now, quiet, scenario } from './queue_lab.ts';

useVirtualTime();

scenario('adds a job once while its id is taken or remembered', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  failNext(store, 'after');
  await rejects(jobs.enqueue('first', { id: 'a/ü' }), 'TIMEOUT');
  assert.is(await jobs.enqueue('second', { id: 'a/ü' }), 'a/ü');
  await jobs.enqueueMany(['third', 'fourth'].map((payload) => ({ payload, id: 'b', rememberMs: 1_000 })));
  const again = () =>
    store.transaction((tx) => ['a/ü', 'b', 'b'].map((id) => jobs.in(tx).enqueue(`${id} again`, { id })));
  await again();
  assert.equal(await drain(jobs), ['first', 'third']);
  await again();
  assert.equal(await drain(jobs), ['a/ü again']);
  await sleep(1_500);
  await again();
  assert.equal([await drain(jobs), await store.count()], [['a/ü again', 'b again'], 0]);
});

scenario('keeps the order of one millisecond when jobs have their own ids', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  const ids = ['z', undefined, 'b', 'a', undefined, '0'];
  for (const options of [{}, { priority: -3 }, { priority: 3, delayMs: 5 }]) {
    await jobs.enqueueMany(ids.map((id, payload) => ({ id, payload, ...options })));
    await sleep(10);
    assert.is((await jobs.get('b'))?.priority, options.priority ?? 0);
    assert.equal([await drain(jobs), await store.count()], [[0, 1, 2, 3, 4, 5], 0]);
  }
});

scenario('adds no run of a schedule while the last one waits', async (store, client) => {
  const jobs = queue(store, 'jobs', { concurrency: 1 });
  await jobs.schedule('tick', 1, { everyMs: 100 });
  let runs = 0;
  for (const _ of [1, 2]) queue(client(), 'jobs', { concurrency: 1 }).work(() => ++runs && sleep(350), quiet);
  await sleep(3_000);
  assert.equal([runs, (await jobs.length()).ready], [9, 1]);
});

scenario('runs higher priorities first, also after a delay, a failure or death', async (store) => {
  const jobs = queue<number>(store, 'jobs', { backoffMs: 10 });
  const priorities = [0, -1_000, 5, 1_000, -3];
  await jobs.enqueueMany(priorities.map((priority) => ({ payload: priority, priority })));
  await jobs.enqueue(7, { priority: 7, runAt: new Date(now() + 200) });
  await (await claimed(jobs)).fail('later');
  await (await claimed(jobs)).fail('for good', { retry: false });
  await sleep(300);
  assert.is(await jobs.retryAllDead(), 1);
  const order = [1_000, 7, 5, 0, -3, -1_000];
  assert.equal(
    (await jobs.peek()).map(({ payload }) => payload),
    order,
  );
  assert.ok((await jobs.lagMs()) >= 300);
  assert.equal([await drain(jobs), await jobs.lagMs(), await store.count()], [order, 0, 0]);
});

scenario('finds, lists and cancels jobs in every state but a running one', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  const active = await jobs.enqueue('active');
  await claimed(jobs);
  const dead = await jobs.enqueue('dead');
  await (await claimed(jobs)).fail('no', { retry: false });
  const due = await jobs.enqueue('due', { delayMs: 5 });
  const delayed = await jobs.enqueue('delayed', { id: 'own', rememberMs: 9_000, delayMs: 9_000 });
  const ready = await jobs.enqueue('ready');
  const moved = await jobs.enqueue('moved', { priority: -1 });
  await store.delete(['queue', 'jobs', 'place', moved]);
  await sleep(10);
  const ids = [active, dead, due, delayed, ready, moved, 'none', ''];
  const states = await Promise.all(ids.map(async (id) => (await jobs.get(id))?.state));
  assert.equal(states, ['active', 'dead', 'ready', 'delayed', 'ready', 'ready', undefined, undefined]);
  const first = await jobs.list({ state: 'ready', limit: 2 });
  const second = await jobs.list({ state: 'ready', cursor: first.cursor });
  assert.equal(
    [...first.entries, ...second.entries].map(({ payload }) => payload),
    ['due', 'ready', 'moved'],
  );
  assert.is(second.cursor, undefined);
  await rejects(jobs.list({ state: 'dead', cursor: first.cursor }), 'INVALID_ARGUMENT');
  for (const state of ['active', 'dead', 'delayed'] as const)
    assert.equal(
      (await jobs.list({ state })).entries.map(({ payload }) => payload),
      [state],
    );
  const cancelled = await Promise.all(ids.map((id) => jobs.cancel(id)));
  assert.equal([cancelled, await store.count()], [[false, true, true, true, true, true, false, false], 2]);
});

scenario(
  'counts and adds jobs when the store has neither range nor calls, as in a reader thread',
  async (store) => {
    const jobs = queue(store, 'jobs');
    Object.assign(internalsOf(store).core.channel, { call: undefined, range: undefined });
    await jobs.enqueueMany([{ payload: 1 }, { payload: 2, delayMs: 9_000 }]);
    assert.equal(await jobs.length(), { ...EMPTY, ready: 1, delayed: 1 });
    await rejects(jobs.claim(), 'INVALID_ARGUMENT');
  },
);

scenario('clears waiting jobs, and dead ones only when asked', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.enqueueMany(
    Array.from({ length: 500 }, (_, n) => ({ payload: n, delayMs: n < 450 ? 0 : 9_000 })),
  );
  await claimed(jobs);
  await (await claimed(jobs)).fail('no', { retry: false });
  assert.equal([await jobs.clear(), await jobs.length()], [498, { ...EMPTY, active: 1, dead: 1 }]);
  assert.equal([await jobs.clear({ state: 'dead' }), await store.count()], [1, 2]);
});

scenario('hands out nothing while the queue is paused', async (store, client) => {
  const jobs = queue(store, 'jobs');
  let runs = 0;
  await using _ = queue(client(), 'jobs').work(() => runs++);
  await jobs.pause();
  await jobs.enqueue(1);
  await sleep(500);
  assert.equal([runs, await jobs.claim(), await jobs.isPaused()], [0, undefined, true]);
  await jobs.resume();
  await until(() => runs === 1, 'the job runs', 50);
});

scenario('uses no attempt when a job is postponed, or given back by close', async (store) => {
  const jobs = queue(store, 'jobs', { maxAttempts: 1 });
  await jobs.enqueue(1);
  const started: Job<unknown>[] = [];
  const worker = jobs.work((job) => (started.push(job) === 1 ? job.postpone(200) : new Promise(() => 0)));
  await sleep(150);
  assert.is(started.length, 1);
  await sleep(150);
  await worker.close({ timeoutMs: 50 });
  assert.equal(
    started.map(({ signal }) => signal.reason?.code),
    [undefined, 'CLOSED'],
  );
  assert.is((await claimed(jobs)).attempt, 1);
});

scenario('aborts the signal when an extension finds the claim lost', async (store) => {
  const jobs = queue(store, 'jobs', { visibilityMs: 300 });
  const id = await jobs.enqueue(1);
  let signal: AbortSignal | undefined;
  await using _ = jobs.work(async (job) => {
    signal = job.signal;
    await store.delete(['queue', 'jobs', 'active', id]);
    await sleep(500);
  }, quiet);
  await sleep(200);
  assert.is(signal?.reason.code, 'JOB_LOST');
});

scenario('commits the writes and the end of a job together, and only for the holder', async (store) => {
  const jobs = queue(store, 'jobs', { visibilityMs: 100 });
  await jobs.enqueue(1);
  const [stale, holder] = [await claimed(jobs), await claimed(jobs)];
  let runs = 0;
  const finish = (job: Job<unknown>) =>
    store.transaction(async (tx) => {
      await tx.increment('count');
      if (++runs === 2) await store.put('count', '10');
      jobs.in(tx).ack(job);
    });
  await rejects(finish(stale), 'JOB_LOST');
  await finish(holder);
  await rejects(finish(holder), 'JOB_LOST');
  assert.equal([runs, String(Buffer.from((await store.get('count'))!)), await store.count()], [4, '11', 1]);
});

scenario(
  'reports nothing when a handler ends its job in a long transaction, and adds it again',
  async (store) => {
    const jobs = queue<number>(store, 'jobs', { visibilityMs: 90 });
    await jobs.enqueue(0, { id: 'chain' });
    const [seen, errors]: [number[], unknown[]] = [[], []];
    const handler = (job: Job<number>) =>
      store.transaction(async (tx) => {
        seen.push(job.payload);
        await tx.get('anything');
        await sleep(200);
        jobs.in(tx).ack(job);
        if (job.payload < 2) jobs.in(tx).enqueue(job.payload + 1, { id: job.id });
      });
    await using _ = jobs.work(handler, { onError: (error) => errors.push(error) });
    await until(async () => (await store.count()) === 0);
    assert.equal([seen, errors], [[0, 1, 2], []]);
  },
);

scenario(
  'fires a schedule once for all workers, and once for the runs that it missed',
  async (store, client) => {
    const jobs = queue<string>(store, 'jobs');
    const startMs = now();
    await jobs.schedule('tick', 'old', { everyMs: 1_000 });
    await sleep(3_500);
    await jobs.schedule('tick', 'new', { everyMs: 1_000 });
    const runs: string[] = [];
    for (const _ of [1, 2, 3])
      queue(client(), 'jobs').work(({ id, payload }) => runs.push(`${id} ${payload}`));
    await sleep(2_000);
    const expected = {
      name: 'tick',
      everyMs: 1_000,
      nextRunMs: startMs + 6_000,
      payload: 'new',
      lastRunMs: startMs + 5_000,
    };
    const [{ lastEnd, ...schedule }] = (await jobs.schedules()) as [Schedule<string>];
    assert.equal([schedule, lastEnd?.outcome, lastEnd?.runMs], [expected, 'done', startMs + 5_000]);
    assert.equal([await jobs.unschedule('tick'), await jobs.unschedule('tick')], [true, false]);
    await sleep(2_000);
    assert.equal(
      runs,
      [1_000, 4_000, 5_000].map((ms) => `tick@${startMs + ms} new`),
    );
  },
);

test('fires once a day in its time zone when the clocks change', () => {
  const rule = { cron: '30 2 * * *', timeZone: 'Europe/Berlin' };
  const after = (ms: number) => nextRunUnder(rule, undefined, { storeMs: 0, wallMs: ms });
  const runsFrom = (time: string): string[] => {
    let ms = Date.parse(time);
    return [1, 2, 3].map(() => {
      ms = after(ms);
      return new Date(ms).toISOString().slice(5, 16);
    });
  };
  assert.equal(runsFrom('2027-03-27T00:00Z'), ['03-27T01:30', '03-28T01:00', '03-29T00:30']);
  assert.equal(runsFrom('2027-10-30T00:00Z'), ['10-30T00:30', '10-31T00:30', '11-01T01:30']);
  assert.is(after(Date.parse('2027-10-31T01:10Z')), Date.parse('2027-11-01T01:30Z'));
});

test("goes on through a follower when the leader crashes, and keeps its jobs' claims", () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const jobs = queue<number>(lab.follower(leader).store, 'jobs');
    const done: number[] = [];
    await using _ = jobs.work(({ payload }) => sleep(500).then(() => done.push(payload)), {
      concurrency: 2,
      ...quiet,
    });
    await jobs.enqueue(1);
    await sleep(100);
    lab.crash(leader.id);
    await sleep(2_000);
    await jobs.enqueue(2);
    await sleep(1_000);
    assert.equal([done, await jobs.length()], [[1, 2], EMPTY]);
  }));

scenario('refuses the call and changes nothing when a new argument is wrong', async (store) => {
  const jobs = queue(store, 'jobs');
  const wrong = <T>(value: unknown): T => value as T;
  const other = queue(store, 'other');
  await other.enqueue(1);
  const foreign = await claimed(other);
  const exempt = {
    type: 'txn',
    id: NO_WRITE_ID,
    compares: [],
    success: [],
    failure: [],
    isExempt: true,
  } as const;
  const options = [
    ...[
      { id: '' },
      { id: 7 },
      { id: 'a\n' },
      { jobId: 'a' },
      { id: '..' },
      { rememberMs: 5 },
      { priority: 0.5 },
    ],
    ...[{ runAt: 1_900_000_000 }, { runAt: new Date(Number.NaN) }, { runAt: new Date(), delayMs: 5 }],
  ];
  const rules = [
    ...[{}, { everyMs: 0 }, { everyMs: 5, cron: '* * * * *' }, { everyMs: 5, timeZone: 'UTC' }],
    ...[{ cron: 'daily' }, { cron: '0 0 31 2 *' }, { cron: '* * * * *', timeZone: 'Mars/Base' }],
  ];
  for (const one of options)
    assert.is(await codeOf(jobs.enqueue(1, wrong(one))), 'INVALID_ARGUMENT', JSON.stringify(one));
  for (const one of rules)
    assert.is(await codeOf(jobs.schedule('s', 1, one)), 'INVALID_ARGUMENT', JSON.stringify(one));
  const calls = [
    () => jobs.enqueueMany(wrong([1, 2])),
    () => jobs.enqueueMany([{ payload: 1 }, { payload: 2, priority: 2_000 }]),
    () => jobs.list(wrong(undefined)),
    () => jobs.clear(wrong({ state: 'active' })),
    () => jobs.clear(wrong({ status: 'dead' })),
    () => jobs.clear(wrong({ state: null })),
    () => jobs.enqueueMany(wrong([{ payload: 1, opts: {} }])),
    () => foreign.fail('no', wrong({ retries: false })),
    () => foreign.postpone(now()),
    () => jobs.get(wrong(7)),
    () => foreign.postpone(-1),
    () => store.transaction((tx) => jobs.in(tx).ack(foreign)),
    () => internalsOf(store).core.write(exempt, {}),
  ];
  for (const call of calls) assert.is(await codeOf(call), 'INVALID_ARGUMENT', String(call));
  assert.is(await store.count(), 2);
});

test.run();
