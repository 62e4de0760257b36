/** Tests that a schedule's run happens once and at its time, or shows as lag. */
import * as assert from 'uvu/assert';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { jsonCodec, open } from '../../../src/index.ts';
import { type Queue, queue } from '../../../src/layers/queue.ts';
import { QueueStore } from '../../../src/node/queues/queue_store.ts';
import { warningsOf } from '../../client/options/words.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { claimed, drain, intercept } from './queue_lab.ts';

const [MINUTE, HOUR] = [60_000, 3_600_000];
const NIGHTLY = { cron: '0 3 * * *' };
const trueNow = Date.now;
test.after.each(() => {
  Date.now = trueNow;
});

/** Opens a store at half past midnight, whose wall clock a test can set. */
async function storeWithClock() {
  const startMs = Date.parse('2030-01-10T00:30Z');
  let offsetMs = startMs - trueNow();
  Date.now = () => trueNow() + offsetMs;
  const store = await open({ memory: true });
  /** The write makes the store clock keep a step forward. */
  const step = async (ms: number): Promise<void> => {
    offsetMs += ms;
    await store.advanceTime(0);
    await store.put('written', '');
  };
  return { store, step, jobs: queue<string>(store, 'jobs'), [Symbol.asyncDispose]: () => store.close() };
}

/** Runs what is due, and returns the times of day in the ids. */
async function runs(jobs: Queue<string>): Promise<string[]> {
  const times: string[] = [];
  for (let job = await jobs.claim(); job !== undefined; job = await jobs.claim()) {
    times.push(new Date(Number(job.id.split('@')[1])).toISOString().slice(11, 16));
    await job.ack();
  }
  return times;
}

for (const changed of [{ ...NIGHTLY, timeZone: 'UTC' }, { cron: '0 5 * * *' }, { everyMs: 9 * HOUR }])
  test(`keeps the run that is due when the rule becomes ${JSON.stringify(changed)}`, async () => {
    await using lab = await storeWithClock();
    await lab.jobs.schedule('bill', 'old', NIGHTLY);
    await lab.step(3 * HOUR);
    await lab.jobs.schedule('bill', 'new', changed);
    assert.equal(await drain(lab.jobs), ['new']);
  });

test('counts a changed interval from the start of the present one', async () => {
  await using lab = await storeWithClock();
  const counts: number[] = [];
  for (let hour = 0; hour < 12; hour++) {
    await lab.jobs.schedule('sweep', '', { everyMs: (hour % 2 === 0 ? 3 : 5) * HOUR });
    await lab.step(HOUR + 1_000);
    counts.push((await drain(lab.jobs)).length);
  }
  assert.equal(counts, [0, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0]);
});

test('runs a schedule that two releases keep turning from a pattern into an interval', async () => {
  await using lab = await storeWithClock();
  const counts: number[] = [];
  for (let hour = 0; hour < 12; hour++) {
    await lab.jobs.schedule('sweep', '', hour % 2 === 0 ? { cron: '0 */4 * * *' } : { everyMs: 4 * HOUR });
    await lab.step(HOUR + 1_000);
    counts.push((await drain(lab.jobs)).length);
  }
  assert.equal(counts, [0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 1]);
});

test('does not repeat a run that fires while its schedule is being changed', async () => {
  await using lab = await storeWithClock();
  const { store, step, jobs } = lab;
  await jobs.schedule('bill', '', NIGHTLY);
  let fired: string[] = [];
  const restore = intercept(store, async (send, [name]) => {
    if (typeof name === 'string') return send();
    restore();
    await step(3 * HOUR);
    fired = await runs(jobs);
    return send();
  });
  await jobs.schedule('bill', '', { cron: '0 3,15 * * *' });
  assert.equal([fired, await runs(jobs)], [['03:00'], []]);
});

test('deletes the waiting run of a removed schedule, and leaves no key', async () => {
  await using lab = await storeWithClock();
  const { jobs } = lab;
  await jobs.schedule('bill', 'run', { ...NIGHTLY, priority: -1 });
  await lab.step(3 * HOUR);
  await jobs.enqueue('other');
  await (await jobs.claim())!.ack();
  assert.is((await jobs.length()).ready, 1);
  await jobs.unschedule('bill');
  assert.equal([await drain(jobs), await lab.store.count({ prefix: ['queue'] })], [[], 0]);
});

test('holds dates by the wall clock and delays by the store clock when the two differ', async () => {
  await using lab = await storeWithClock();
  const { jobs, step } = lab;
  await step(2 * HOUR);
  await step(-2 * HOUR);
  await jobs.enqueue('date', { runAt: Date.now() + HOUR });
  await jobs.enqueue('delay', { delayMs: 10 * MINUTE });
  await jobs.schedule('one', 'run', { cron: '0 1 * * *' });
  const state = async () => [
    await jobs.length(),
    (await jobs.list({ state: 'delayed' })).entries.length,
    await jobs.peek(),
  ];
  assert.equal(await state(), [{ ready: 0, delayed: 2, active: 0, dead: 0 }, 2, []]);
  assert.equal([await jobs.lagMs(), await jobs.clear({ state: 'ready' }), await drain(jobs)], [0, 0, []]);
  await step(HOUR + MINUTE);
  assert.is(Math.round((await jobs.lagMs()) / MINUTE), 31);
  assert.equal(
    (await jobs.peek()).map(({ payload }) => payload),
    ['run', 'date'],
  );
  assert.equal(await drain(jobs), ['run', 'date']);
});

test('fires no time twice when the clock goes back, and resumes the times that a wrong clock left out', async () => {
  await using lab = await storeWithClock();
  const { jobs, step } = lab;
  await jobs.schedule('often', '', { cron: '0 * * * *' });
  const times: string[] = [];
  for (const hours of [5, -5, 1, 1, -1, 1, 1, 1, 1, 1]) {
    await step(hours * HOUR);
    times.push((await runs(jobs)).join() || '-');
  }
  // The first run stands for 01:00 and for 05:00.
  assert.equal(times, ['01:00', '-', '-', '02:00', '-', '-', '03:00', '04:00', '-', '06:00']);
});

test('shows an overdue run as lag, and remembers how the last run has ended', async () => {
  await using lab = await storeWithClock();
  const { store, step } = lab;
  const jobs = queue<string>(store, 'jobs', { maxAttempts: 2, backoffMs: 0 });
  await jobs.schedule('bill', '', NIGHTLY);
  await step(2.5 * HOUR + 48 * HOUR);
  const hoursOf = (ms = 0) => Math.round(ms / HOUR);
  assert.equal([hoursOf(await jobs.lagMs()), hoursOf((await jobs.schedules())[0]!.overdueMs)], [48, 48]);
  const ends: unknown[] = [];
  for (const end of ['fail', 'fail', 'ack', 'transaction']) {
    if (end !== 'fail') await step(24 * HOUR);
    const job = (await jobs.claim())!;
    if (end === 'transaction') await store.transaction((tx) => jobs.in(tx).ack(job));
    else await (end === 'ack' ? job.ack() : job.fail('no card'));
    const [{ lastEnd, overdueMs }] = (await jobs.schedules()) as [
      Awaited<ReturnType<typeof jobs.schedules>>[0],
    ];
    ends.push([lastEnd?.outcome, lastEnd?.error, hoursOf(Date.now() - lastEnd!.endedAtMs) === 0, overdueMs]);
  }
  const done = ['done', undefined, true, undefined];
  assert.equal(ends, [
    ['retrying', 'no card', true, undefined],
    ['dead', 'no card', true, undefined],
    done,
    done,
  ]);
  assert.is(await jobs.lagMs(), 0);
});

async function storeWithClaimedRun() {
  const lab = await storeWithClock();
  const jobs = queue<string>(lab.store, 'jobs', { visibilityMs: HOUR });
  await jobs.schedule('tick', '', { everyMs: MINUTE });
  await lab.step(MINUTE);
  const outcome = async () => (await jobs.schedules())[0]?.lastEnd?.outcome;
  return { ...lab, jobs, run: await claimed(jobs), outcome };
}

for (const event of ['its schedule fires', 'its schedule is removed', 'the history is compacted'] as const)
  test(`acknowledges a run in the first attempt of a transaction when ${event} meanwhile`, async () => {
    await using lab = await storeWithClaimedRun();
    const { store, jobs, run } = lab;
    let attempts = 0;
    await store.transaction(async (tx) => {
      await tx.increment('runs');
      assert.is(++attempts, 1);
      await lab.step(MINUTE);
      if (event === 'its schedule fires') await claimed(jobs);
      else if (event === 'its schedule is removed') await jobs.unschedule('tick');
      else await store.maintenance.compact((await store.put('written', '')).revision);
      jobs.in(tx).ack(run);
    });
    assert.is(await jobs.get(run.id), undefined);
    if (event === 'its schedule is removed') assert.is(await store.count({ prefix: ['queue'] }), 0);
    else assert.is(await lab.outcome(), 'done');
  });

test('commits a run that only deletes, and warns that its end is not recorded, when the store is full', async () => {
  await using lab = await storeWithClaimedRun();
  const { store, jobs, run } = lab;
  await store.maintenance.changeAlarm('raise', { type: 'nospace', member: 0 });
  const warnings = await warningsOf(() =>
    store.transaction((tx) => {
      tx.delete('written');
      jobs.in(tx).ack(run);
    }),
  );
  assert.equal([await store.get('written'), await jobs.get(run.id)], [undefined, undefined]);
  assert.match(warnings.join(), 'the schedule "tick" of the queue "jobs"');
});

test('repeats a transaction when a job has come to follow its run, and it has read that none does', async () => {
  await using lab = await storeWithClaimedRun();
  const { store, jobs, run } = lab;
  const seen: boolean[] = [];
  await store.transaction(async (tx) => {
    seen.push((await tx.get(['queue', 'jobs', 'again', run.id])) !== undefined);
    if (seen.length === 1) await jobs.add('next', { id: run.id, runAgain: true });
    jobs.in(tx).ack(run);
  });
  assert.equal([seen, await drain(jobs)], [[false, true], ['next']]);
});

test('records no end of a run when its transaction has lost the claim to another worker', async () => {
  await using lab = await storeWithClaimedRun();
  const { store, jobs, run } = lab;
  await run.postpone();
  assert.is((await claimed(jobs)).id, run.id);
  await rejects(
    store.transaction((tx) => jobs.in(tx).ack(run)),
    'JOB_LOST',
  );
  assert.is(await lab.outcome(), undefined);
});

/** Writes schedules as release 0.4.0 and an import do, without the keys that order them. */
const putRaw = (store: Awaited<ReturnType<typeof open>>, count: number, record: object) =>
  store.withCodec(jsonCodec()).batch(
    Array.from({ length: count }, (_, at) => ({
      type: 'put',
      key: ['queue', 'jobs', 'schedule', `raw${at}`],
      value: { ...record, payload: 'raw' },
    })),
  );

test('shows the lag of a schedule that no worker has seen since it was imported', async () => {
  await using lab = await storeWithClock();
  await putRaw(lab.store, 2, { everyMs: HOUR, nextRunMs: Date.now() + HOUR });
  assert.is(await lab.jobs.lagMs(), 0);
  await lab.step(3 * HOUR);
  assert.is(Math.round((await lab.jobs.lagMs()) / HOUR), 2);
  assert.is((await lab.jobs.peek()).length, 2);
});

test('waits no longer than its interval when a clock that was ahead has chosen the first run', async () => {
  await using lab = await storeWithClock();
  await putRaw(lab.store, 1, { everyMs: HOUR, nextRunMs: Date.now() + 24 * HOUR });
  assert.equal(await runs(lab.jobs), []);
  await lab.step(HOUR - 60_000);
  assert.equal(await runs(lab.jobs), []);
  await lab.step(120_000);
  assert.equal(await runs(lab.jobs), ['01:30']);
});

test('fires a schedule that an import writes at the moment of its run', async () => {
  await using lab = await storeWithClock();
  const { store, step, jobs } = lab;
  const [raw, key] = [store.withCodec(jsonCodec()), ['queue', 'jobs', 'schedule', 'bill']];
  await jobs.schedule('bill', '', { everyMs: HOUR });
  await step(HOUR + 1_000);
  const { commit } = QueueStore.prototype;
  QueueStore.prototype.commit = async function (batch, addsJobs) {
    if (addsJobs && batch.moves.length > 0) {
      QueueStore.prototype.commit = commit;
      await raw.put(key, await raw.get(key));
    }
    return commit.call(this, batch, addsJobs);
  };
  assert.equal([...(await runs(jobs)), ...(await runs(jobs))], ['01:30']);
  assert.is(QueueStore.prototype.commit, commit);
});

test('reads only the due schedule to fire it', async () => {
  await using lab = await storeWithClock();
  const { store, step, jobs } = lab;
  await putRaw(store, 3_000, { everyMs: 100 * HOUR, nextRunMs: Date.now() + 100 * HOUR });
  await jobs.schedule('often', 'often', { everyMs: MINUTE });
  assert.equal(await drain(jobs), []);
  const parse = JSON.parse;
  let parsed = 0;
  JSON.parse = (text: string) => {
    parsed++;
    return parse(text);
  };
  await step(MINUTE + 1_000);
  assert.equal(await drain(jobs).finally(() => (JSON.parse = parse)), ['often']);
  assert.ok(parsed < 100, `${parsed} values were parsed`);
});

test('lets other work run while it fires patterns that are slow to evaluate', async () => {
  const { clock } = realPorts();
  const { monotonicMs } = clock;
  // Only a look at the clock takes time. The store keeps the function with which it was opened.
  let nowMs = monotonicMs();
  Object.assign(clock, { monotonicMs: () => nowMs++ });
  await using lab = await storeWithClock().finally(() => Object.assign(clock, { monotonicMs }));
  await putRaw(lab.store, 40, { cron: '0 0 30 2 *', nextRunMs: Date.now() - 1 });
  // A claim may return before all have fired.
  for (let run = 0; run < 40; run++) assert.ok(await lab.jobs.claim({ waitMs: 60_000 }));
  const { entries } = await lab.store.range({ prefix: ['queue', 'jobs', 'value'] });
  assert.is(entries.length, 40);
  assert.ok(new Set(entries.map(({ modRevision }) => modRevision)).size >= 3);
});

for (const end of ['ack', 'transaction'] as const)
  test(`leaves lastEnd alone when an ordinary job with a run's form of id ends by ${end}`, async () => {
    await using lab = await storeWithClaimedRun();
    const { store, jobs, run, outcome } = lab;
    for (const id of ['tick@7', `tick@${Date.now() + 1_000}`]) {
      await jobs.enqueue('by hand', { id });
      const job = await claimed(jobs);
      assert.is(job.id, id);
      await (end === 'ack' ? job.ack() : store.transaction((tx) => jobs.in(tx).ack(job)));
    }
    assert.is(await outcome(), undefined);
    await run.ack();
    assert.is(await outcome(), 'done');
  });

test.run();
