/** A wall clock that is behind for a while adds no run to a schedule, and costs it none. */
import * as assert from 'uvu/assert';
import { jsonCodec, open } from '../../../src/index.ts';
import { queue } from '../../../src/layers/queue.ts';
import { test } from '../../support/suite.ts';

const NIGHTLY = { cron: '0 3 * * *' };
const OLD = '2020-01-01T12:00';
const msOf = (time: string): number => Date.parse(`${time.includes('-') ? '' : '2030-01-'}${time}Z`);
const trueNow = Date.now;
test.after.each(() => {
  Date.now = trueNow;
});

function setClock(time: string): void {
  const offsetMs = msOf(time) - trueNow();
  Date.now = () => trueNow() + offsetMs;
}

/** Opens a store at noon on January 10. */
async function openLab() {
  setClock('10T12:00');
  const store = await open({ memory: true, codec: jsonCodec() });
  await store.put('written', '');
  const jobs = queue(store, 'jobs');
  /** Sets the clock to each time, and returns the times of all runs. */
  const runsAt = async (...times: string[]): Promise<string[]> => {
    const runs: string[] = [];
    for (const time of times) {
      setClock(time);
      await store.advanceTime(0);
      await store.put('written', '');
      for (let job = await jobs.claim(); job !== undefined; job = await jobs.claim()) {
        runs.push(new Date(Number(job.id.split('@')[1])).toISOString().slice(0, 16).replace('2030-01-', ''));
        await job.ack();
      }
    }
    return runs;
  };
  return { store, jobs, runsAt, [Symbol.asyncDispose]: () => store.close() };
}

const OLD_CLOCKS = [OLD, '2020-01-02T03:00', '2020-01-09T03:00', '10T02:00', '10T03:00'];
const [createdMs, firstOldMs] = [msOf('10T12:00'), msOf('2020-01-02T03:00')];
const POSITIONS = {
  'this release has stored it': undefined,
  'release 0.4.0 has stored it': {},
  'release 0.5.0 has stored it': { reachedMs: createdMs, gaps: [[0, createdMs, true]] },
  'release 0.5.0 has fired it for 2020': {
    lastRunMs: firstOldMs,
    reachedMs: createdMs,
    gaps: [
      [0, firstOldMs - 1, true],
      [firstOldMs, createdMs, true],
    ],
  },
};

for (const [title, position] of Object.entries(POSITIONS))
  test(`fires for no time before a schedule existed when ${title}`, async () => {
    await using lab = await openLab();
    const record = { ...NIGHTLY, nextRunMs: msOf('11T03:00'), payload: '', ...position };
    if (position !== undefined) await lab.store.put(['queue', 'jobs', 'schedule', 'bill'], record);
    await lab.jobs.schedule('bill', '', NIGHTLY);
    assert.equal(await lab.runsAt(...OLD_CLOCKS, '10T13:00', '11T03:00'), ['11T03:00']);
    assert.equal(await lab.runsAt(...OLD_CLOCKS, '11T13:00', '12T03:00'), ['12T03:00']);
  });

test('does not catch up on missed runs again when an old clock is corrected', async () => {
  await using lab = await openLab();
  await lab.jobs.schedule('bill', '', NIGHTLY);
  assert.equal(await lab.runsAt('20T12:00'), ['11T03:00']);
  assert.equal(await lab.runsAt(OLD, '20T13:00', '15T12:00', '20T14:00'), []);
  assert.equal(await lab.runsAt(OLD, '21T12:00'), ['21T03:00']);
});

test('adds no run for a changed pattern when an old clock is corrected', async () => {
  await using lab = await openLab();
  await lab.jobs.schedule('bill', '', { cron: '0 3 1 * *' });
  await lab.runsAt('20T12:00');
  await lab.jobs.schedule('bill', '', NIGHTLY);
  assert.equal(await lab.runsAt(OLD, '20T13:00', '21T03:00'), ['21T03:00']);
});

test('runs on time when the pattern was changed while the clock was years ahead', async () => {
  await using lab = await openLab();
  await lab.jobs.schedule('bill', '', NIGHTLY);
  setClock('2040-01-01T12:00');
  await lab.store.advanceTime(0);
  await lab.jobs.schedule('bill', '', { cron: '0 2 * * *' });
  assert.equal(await lab.runsAt('2040-01-01T12:01', '10T13:00', '12T02:00'), ['11T03:00', '12T02:00']);
});

test('begins at the right time when a schedule is created under an old clock', async () => {
  await using lab = await openLab();
  await lab.runsAt(OLD);
  await lab.jobs.schedule('bill', '', NIGHTLY);
  assert.equal(await lab.runsAt(OLD, '10T13:00', OLD, '10T14:00', '11T09:00'), ['11T03:00']);
  assert.equal(await lab.runsAt(OLD, '11T13:00', '12T03:00'), ['12T03:00']);
});

for (const isEarlier of [true, false])
  test(`runs on time or late when created ${isEarlier ? 'before' : 'after'} a clock was years ahead`, async () => {
    await using lab = await openLab();
    if (isEarlier) await lab.jobs.schedule('bill', '', NIGHTLY);
    const early = await lab.runsAt('2040-01-01T12:00', '10T13:00');
    await lab.jobs.schedule('bill', '', NIGHTLY);
    const runs = [...early, ...(await lab.runsAt('11T03:00', '12T09:00', '15T12:00', '16T03:00'))];
    assert.equal(runs, ['11T03:00', '12T03:00', '13T03:00', '16T03:00']);
  });

test('keeps firing a stored pattern that a new schedule may not have', async () => {
  await using lab = await openLab();
  const rule = { cron: '0 0 3 ? * 5' };
  const record = { ...rule, nextRunMs: msOf('11T03:00'), payload: '' };
  await lab.store.put(['queue', 'jobs', 'schedule', 'bill'], record);
  await lab.jobs.schedule('bill', '', rule);
  assert.equal(await lab.runsAt('11T03:00', '17T03:00', '18T03:00'), ['11T03:00', '18T03:00']);
});

test.run();
