/** Tests that no attempt is spent on a job that has not begun, and the calls for an incident. */

import * as assert from 'uvu/assert';
import { internalsOf } from '../../../src/client/internals.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import type { WorkRequest } from '../../../src/layer_rules/queue/work_codec.ts';
import { NO_RULES } from '../../../src/layers/queue/options.ts';
import { type Job, queue } from '../../../src/layers/queue.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { codeOf, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { testPorts, useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { claimed, drain, EMPTY, intercept, now, quiet, scenario } from './queue_lab.ts';

useVirtualTime();

const lost = () => new KvError('UNAVAILABLE', 'injected', { maybeApplied: true });
const hasJobs = (answer: unknown): boolean => Object(answer).jobs?.length > 0;

/** Loses the first answer with a job, and every call for a while after it. */
function cutOffAtClaim(store: Store, outageMs: number): void {
  let backAtMs: number | undefined;
  intercept(store, async (send) => {
    if (now() < (backAtMs ?? 0)) throw lost();
    const answer = await send();
    if (backAtMs !== undefined || !hasJobs(answer)) return answer;
    backAtMs = now() + outageMs;
    throw lost();
  });
}

for (const outageMs of [12_000, 60_000])
  for (const kind of ['work', 'claim'])
    scenario(
      `runs a job with one attempt whose claim by ${kind} is lost for ${outageMs} ms`,
      async (store, client) => {
        const options = { maxAttempts: 1, visibilityMs: 20_000 };
        const [jobs, far] = [queue(store, 'jobs', options), client()];
        await jobs.enqueue('invoice');
        cutOffAtClaim(far, outageMs);
        const attempts: number[] = [];
        const run = (job: Job<unknown>) => void attempts.push(job.attempt);
        const remote = queue(far, 'jobs', options);
        if (kind === 'work') remote.work(run, quiet);
        else assert.is(await codeOf(remote.claim()), 'UNAVAILABLE');
        await sleep(1_000);
        // This one takes the claim back once it has run out.
        jobs.work(run, quiet);
        await sleep(outageMs + 5_000);
        const job = kind === 'claim' ? await remote.claim() : undefined;
        if (job !== undefined) await job.ack().then(() => run(job));
        await sleep(25_000);
        assert.equal([attempts, await store.count()], [[1], 0]);
      },
    );

for (const isNewLeader of [false, true])
  test(`claims nothing for a late copy of a call${isNewLeader ? ' that a new leader gets first' : ''}`, () =>
    withLab(3, async (lab) => {
      const first = await lab.leader();
      const { store } = lab.follower(first);
      const jobs = queue<number>(store, 'jobs', { maxAttempts: 1, visibilityMs: 60_000 });
      let late: WorkRequest | undefined;
      const restore = intercept(store, (send, [name, args]) => {
        if (name !== 'work') return send();
        restore();
        [late] = args as [WorkRequest];
        throw lost();
      });
      const ran: number[] = [];
      await jobs.enqueue(1);
      const worker = jobs.work(({ payload }) => sleep(10_000).then(() => ran.push(payload)), quiet);
      await until(async () => (await jobs.length()).active === 1);
      await jobs.enqueue(2);
      if (isNewLeader) lab.crash(first.node.parts.replication.raft.id);
      await sleep(3_000);
      await internalsOf(store).core.channel.call!('work', [{ ...late!, waitMs: 0 }], {});
      await sleep(30_000);
      assert.equal([ran, await jobs.length()], [[1, 2], EMPTY]);
      await worker.close();
    }));

scenario('writes a result after an outage, beside a job that still runs', async (store, client) => {
  const far = client();
  const jobs = queue<number>(store, 'jobs');
  const remote = queue<number>(far, 'jobs', { visibilityMs: 1_000 });
  remote.work(({ payload }) => sleep(payload), { ...quiet, concurrency: 4 });
  await jobs.enqueue(600_000);
  await sleep(100);
  const short = await jobs.enqueue(500);
  await sleep(100);
  const restore = intercept(far, () => Promise.reject(lost()));
  await sleep(20_000);
  assert.ok((await jobs.lagMs()) > 18_000);
  restore();
  await sleep(3_000);
  assert.is(await jobs.get(short), undefined);
});

scenario('runs suspect jobs back to back when the handler acknowledges them', async (store) => {
  const jobs = queue<number>(store, 'jobs', { maxAttempts: 2, visibilityMs: 60_000 });
  for (const n of [1, 2, 3, 4]) await jobs.enqueue(n);
  for (const _ of [1, 2, 3, 4]) await claimed(jobs);
  await sleep(61_000);
  jobs.work((job) => sleep(20).then(() => store.transaction((tx) => jobs.in(tx).ack(job))), {
    concurrency: 8,
  });
  await sleep(1_000);
  assert.equal(await jobs.length(), EMPTY);
});

scenario('begins no job whose claim has run out on its way to a frozen worker', async (store, client) => {
  const options = { visibilityMs: 2_000, maxAttempts: 3 };
  const [jobs, frozen] = [queue(store, 'jobs', options), client()];
  intercept(frozen, async (send) => {
    const answer = await send();
    if (hasJobs(answer)) await sleep(5_000);
    return answer;
  });
  let begun = 0;
  queue(frozen, 'jobs', options).work(() => begun++, quiet);
  await jobs.enqueue('invoice');
  await sleep(3_000);
  const job = await claimed(jobs);
  await job.extend(60_000);
  await sleep(5_000);
  assert.equal([begun, (await jobs.get(job.id))?.attempts], [0, 1]);
});

test('sends an idle worker away from a node that has had no leader for a while', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const alone = lab.follower(leader);
    for (const id of [1, 2, 3]) if (lab.node(id) !== alone) lab.crash(id);
    await sleep(10_000);
    const startMs = testPorts.clock.monotonicMs();
    assert.is(await codeOf(queue(alone.store, 'jobs').claim({ waitMs: 10_000 })), 'NO_LEADER');
    assert.ok(testPorts.clock.monotonicMs() - startMs < 1_000);
  }));

scenario('binds every worker to the stored rules, and a job to its own', async (store, client) => {
  const jobs = queue<string>(store, 'jobs');
  await jobs.setRules({ maxAttempts: 2, backoffMs: 0, concurrency: 1, visibilityMs: 3_000 });
  const careless = queue<string>(client(), 'jobs', { maxAttempts: 1, backoffMs: 60_000 });
  await jobs.enqueueMany([{ payload: 'usual' }, { payload: 'own', maxAttempts: 3, backoffMs: 5_000 }]);
  const first = await claimed(careless);
  assert.is(await careless.claim(), undefined);
  await first.postpone();
  const seen: string[] = [];
  const startMs = now();
  const worker = careless.work(async ({ payload }) => {
    seen.push(`${payload} ${Math.round((now() - startMs) / 1_000)}`);
    await sleep(payload === 'usual' ? 4_000 : 0);
    throw new Error('failed');
  }, quiet);
  await sleep(60_000);
  await worker.close();
  // The backoffs of 5 and 10 s may each be a quarter shorter.
  assert.match(seen.join(), /^usual 0,own 4,usual 4,own [89],own 1[5-9]$/);
  assert.is((await jobs.rules()).concurrency, 1);
  await rejects(jobs.setRules({ maxAtempts: 1 } as never), 'INVALID_ARGUMENT');
  await jobs.setRules(NO_RULES);
  assert.equal([await jobs.clear({ state: 'dead' }), await store.count()], [2, 0]);
});

scenario(
  'peeks in the order of the claims, for jobs that are given back, run out or fall due together',
  async (store) => {
    const jobs = queue<string>(store, 'jobs', { visibilityMs: 5_000 });
    await jobs.enqueue('run out');
    await claimed(jobs);
    await jobs.enqueue('delayed', { delayMs: 10_000 });
    await jobs.enqueueMany([{ payload: 'own id', id: 'z' }, { payload: 'second' }]);
    await (await claimed(jobs)).postpone();
    await jobs.enqueueMany(Array.from({ length: 1_200 }, () => ({ payload: 'usual', delayMs: 20_000 })));
    await jobs.enqueue('urgent', { delayMs: 30_000, priority: 9 });
    await sleep(40_000);
    const order = ['urgent', 'own id', 'second', 'run out', 'delayed', 'usual'];
    assert.equal(
      (await jobs.peek({ limit: 6 })).map(({ payload }) => payload),
      order,
    );
    const taken: Job<string>[] = [];
    for (const _ of order) taken.push(await claimed(jobs));
    assert.equal(
      taken.map(({ payload }) => payload),
      order,
    );
    await taken[4]!.postpone();
    assert.is(Math.round((await jobs.lagMs()) / 1_000), 30);
  },
);

scenario('shows the last error of a job that waits, and runs it now', async (store) => {
  const jobs = queue(store, 'jobs', { backoffMs: 600_000 });
  const id = await jobs.enqueue('mail');
  await (await claimed(jobs)).fail(new Error('mailbox is full'));
  const [listed] = (await jobs.list({ state: 'delayed' })).entries;
  assert.equal(
    [listed?.error, Math.abs(listed!.failedAtMs! - now()) < 100, (await jobs.get(id))?.error],
    ['mailbox is full', true, 'mailbox is full'],
  );
  assert.equal([await jobs.runNow(id), await jobs.runNow('other')], [true, false]);
  const job = await claimed(jobs);
  assert.equal([job.attempt, await jobs.runNow(id)], [2, false]);
  await job.ack();
  assert.is(await store.count(), 0);
});

scenario('tells whether an id was taken, and replaces a waiting or dead job', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  const add = async (payload: string, more = {}) =>
    (await jobs.add(payload, { id: 'a', delayMs: 1_000, ...more })).outcome;
  assert.equal([await add('1'), await add('2')], ['added', 'kept']);
  await sleep(900);
  assert.is(await add('3', { replace: true }), 'replaced');
  await sleep(900);
  assert.is(await jobs.claim(), undefined);
  const job = await claimed(jobs);
  assert.equal([job.payload, await add('4', { replace: true })], ['3', 'next']);
  await jobs.cancel('a');
  await job.fail('wrong', { retry: false });
  assert.equal(
    [await add('5', { replace: true, delayMs: 0 }), await drain(jobs), await store.count()],
    ['replaced', ['5'], 0],
  );
  await rejects(jobs.enqueue('6', { replace: true }), 'INVALID_ARGUMENT');
});

for (const end of ['return', 'ack', 'transaction', 'death'])
  scenario(`runs a job once more after the running one has ended by ${end}`, async (store) => {
    const jobs = queue<string>(store, 'jobs', { maxAttempts: 1 });
    const events: string[] = [];
    const handler = async (job: Job<string>) => {
      events.push(`begin ${job.payload}`);
      await sleep(1_000);
      events.push('end');
      if (end === 'ack') await job.ack();
      else if (end === 'transaction') await store.transaction((tx) => jobs.in(tx).ack(job));
      else if (end === 'death' && job.payload === '1') throw new Error('failed');
    };
    const worker = jobs.work(handler, { ...quiet, concurrency: 2 });
    const outcomes: string[] = [];
    for (const payload of ['1', '2', '3']) {
      outcomes.push((await jobs.add(payload, { id: 'a', runAgain: true })).outcome);
      await sleep(100);
    }
    await sleep(5_000);
    await worker.close();
    assert.equal(
      [outcomes, events, await store.count()],
      [['added', 'next', 'next'], ['begin 1', 'end', 'begin 3', 'end'], 0],
    );
  });

scenario('cancels and replaces jobs with a transaction, or not at all', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  await jobs.enqueueMany([
    { payload: 'old', id: 'a' },
    { payload: 'old', id: 'b' },
  ]);
  const work = (fails: boolean) =>
    store.transaction(async (tx) => {
      const own = jobs.in(tx);
      own.enqueue('never', { id: 'c' });
      assert.equal(
        [await own.cancel('a'), await own.cancel('c'), await own.cancel('d')],
        [true, true, false],
      );
      assert.is((await own.add('new', { id: 'b', replace: true })).outcome, 'replaced');
      if (fails) own.enqueue('', { id: 'b', replace: true });
    });
  await rejects(work(true), 'INVALID_ARGUMENT');
  assert.is((await jobs.length()).ready, 2);
  await work(false);
  assert.equal([await drain(jobs), await store.count()], [['new'], 0]);
});

const AGAIN = { id: 'a', runAgain: true };
for (const [steps, hasFollower, runs] of [
  ['add ack', false, ['new']],
  ['add ack', true, ['new']],
  ['ack add', false, ['new']],
  ['ack add', true, ['old']],
  ['ack replace', true, ['new']],
  ['cancel ack', true, []],
  ['ack cancel', true, []],
  ['add cancel ack', false, []],
  ['cancel add ack', true, ['new']],
] as const)
  scenario(`"${steps}" in a transaction acts as single calls do, follower: ${hasFollower}`, async (store) => {
    const jobs = queue<string>(store, 'jobs');
    await jobs.add('first', AGAIN);
    const job = await claimed(jobs);
    if (hasFollower) await jobs.add('old', AGAIN);
    await store.transaction(async (tx) => {
      for (const step of steps.split(' '))
        if (step === 'ack') jobs.in(tx).ack(job);
        else if (step === 'cancel') await jobs.in(tx).cancel('a');
        else await jobs.in(tx).add('new', { ...AGAIN, replace: step === 'replace' });
    });
    assert.equal([await drain(jobs), await store.count()], [runs, 0]);
  });

scenario('lets the last call win while the job before it waits for its retry', async (store) => {
  const jobs = queue<number>(store, 'jobs', { backoffMs: 0 });
  await jobs.add(1, AGAIN);
  const job = await claimed(jobs);
  await jobs.add(2, AGAIN);
  await job.fail('once');
  assert.is((await jobs.add(3, AGAIN)).outcome, 'next');
  assert.equal(await drain(jobs), [1, 3]);
});

scenario('refuses options beside the list of enqueueMany', async (store) => {
  const { enqueueMany } = queue(store, 'jobs');
  await rejects(
    Reflect.apply(enqueueMany, undefined, [[{ payload: 1 }], { delayMs: 9 }]),
    'INVALID_ARGUMENT',
  );
  assert.is((await Promise.all([[{ payload: 1 }]].map(enqueueMany))).length, 1);
});

test.run();
