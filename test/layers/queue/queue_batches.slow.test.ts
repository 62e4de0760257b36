/** Tests how many jobs one transaction holds. */
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import { type EmbeddedStore, open } from '../../../src/index.ts';
import { type EnqueueOptions, type Job, type Queue, queue } from '../../../src/layers/queue.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { claimed, EMPTY } from './queue_lab.ts';

const HOUR = 3_600_000;
const SMALL = { maxTxnOperations: 240 };
const REMEMBERED = { rememberMs: 60_000 };

async function withQueue(limits: object, run: (jobs: Queue<string>, store: EmbeddedStore) => Promise<void>) {
  const store = await open({ memory: true, config: { limits } });
  await run(queue(store, 'jobs', { backoffMs: 0 }), store).finally(() => store.close());
}

const numbered = (count: number, options: EnqueueOptions = {}, payload = 'x') =>
  Array.from({ length: count }, (_, at) => ({ payload, id: `j${at}`, ...options }));

const ADDERS = {
  enqueueMany: (jobs: Queue<string>, _store: Store, many: ReturnType<typeof numbered>) =>
    jobs.enqueueMany(many),
  transaction: (jobs: Queue<string>, store: Store, many: ReturnType<typeof numbered>) =>
    store.transaction((tx) => many.map(({ payload, ...options }) => jobs.in(tx).enqueue(payload, options))),
};

test('adds 2,000 jobs with remembered ids at once when the limits are the defaults', () =>
  withQueue({}, async (jobs) => {
    await jobs.enqueueMany(numbered(2_000, REMEMBERED));
    assert.is((await jobs.length()).ready, 2_000);
  }));

for (const [adder, options, most] of [
  ['enqueueMany', {}, 60],
  ['enqueueMany', REMEMBERED, 48],
  ['transaction', {}, 80],
  ['transaction', REMEMBERED, 60],
] as const)
  test(`${adder} adds ${most} jobs with ids and ${JSON.stringify(options)}, and none when there are more`, () =>
    withQueue(SMALL, async (jobs, store) => {
      await rejects(ADDERS[adder](jobs, store, numbered(most + 1, options)), 'TOO_MANY_OPERATIONS');
      assert.is(await store.count(), 0);
      await ADDERS[adder](jobs, store, numbered(most, options));
      assert.is((await jobs.length()).ready, most);
    }));

for (const [adder, add] of Object.entries(ADDERS)) {
  test(`${adder} removes what an earlier job with the id has left when the batch is large`, () =>
    withQueue(SMALL, async (jobs, store) => {
      const left = ['notes', 'again', 'lapsed'].map((section) => ['queue', 'jobs', section, 'j7']);
      for (const key of left) await store.put(key, '{}');
      await add(jobs, store, numbered(55));
      assert.equal(await store.getMany(left), [undefined, undefined, undefined]);
    }));

  test(`${adder} adds jobs with ids when only their own keys fit in the largest request`, () =>
    withQueue({}, async (jobs, store) => {
      await add(jobs, store, numbered(1_000, {}, 'x'.repeat(16_500)));
      assert.is((await jobs.length()).ready, 1_000);
    }));

  test(`${adder} adds jobs with long ids when only their own keys fit in a lowered request size`, () =>
    withQueue({ maxCommandBytes: 65_536, maxValueBytes: 1_024, maxKeyBytes: 1_024 }, async (jobs, store) => {
      const many = numbered(44).map((job) => ({ ...job, id: job.id!.padEnd(200, '-') }));
      await add(jobs, store, many);
      assert.is((await jobs.length()).ready, many.length);
    }));
}

for (const [kind, many] of [
  ['many', numbered(55)],
  ['large', numbered(2, {}, 'x'.repeat(5_000_000))],
] as const)
  test(`adds ${kind} jobs before later ones with their ids, also when the store closes at once`, () =>
    withQueue(SMALL, async (jobs, store) => {
      const [, { outcome }] = await Promise.all([jobs.enqueueMany(many), jobs.add('later', { id: 'j0' })]);
      assert.is(outcome, 'kept');
      await jobs.clear();
      const [ids] = await Promise.all([jobs.enqueueMany(many), store.close()]);
      assert.is(ids.length, many.length);
    }));

for (const [kind, options, fails, count, keysLeft] of [
  ['ids', {}, false, 80, 0],
  ['priorities', { id: undefined, priority: 2 }, false, 80, 0],
  ['failed before', {}, true, 80, 0],
  ['failed before', {}, true, 120, 120],
] as const)
  test(`acknowledges ${count} jobs in one transaction when they have ${kind}`, () =>
    withQueue(SMALL, async (jobs, store) => {
      const held: Job<string>[] = [];
      for (const job of numbered(count, options)) {
        await jobs.enqueueMany([job]);
        if (fails) await (await jobs.claim())!.fail('once');
        held.push((await jobs.claim())!);
      }
      await store.transaction((tx) => held.map((job) => jobs.in(tx).ack(job)));
      const { entries } = await store.range({ prefix: ['queue', 'jobs'] });
      assert.is(entries.length, keysLeft);
      assert.ok(entries.every(({ expiresAtMs }) => expiresAtMs !== undefined));
    }));

async function claimRuns(jobs: Queue<string>, store: EmbeddedStore, count: number): Promise<Job<string>[]> {
  for (let at = 0; at < count; at++) await jobs.schedule(`s${at}`, 'x', { everyMs: HOUR });
  await store.advanceTime(HOUR);
  const held: Job<string>[] = [];
  while (held.length < count) held.push(await claimed(jobs));
  return held;
}

test('acknowledges the runs of 80 schedules in one transaction, and records the end of each', () =>
  withQueue(SMALL, async (jobs, store) => {
    const runs = await claimRuns(jobs, store, 80);
    await store.transaction((tx) => runs.map((run) => jobs.in(tx).ack(run)));
    const outcomes = (await jobs.schedules()).map(({ lastEnd }) => lastEnd?.outcome);
    assert.equal(outcomes, Array(80).fill('done'));
  }));

for (const [call, count] of [
  ['get', 238],
  ['delete', 237],
] as const)
  test(`acknowledges a run when its transaction also has ${count} calls of ${call}`, () =>
    withQueue(SMALL, async (jobs, store) => {
      const [run] = await claimRuns(jobs, store, 1);
      await store.transaction(async (tx) => {
        for (let at = 0; at < count; at++) await tx[call](`k${at}`);
        jobs.in(tx).ack(run!);
      });
      assert.equal(await jobs.length(), EMPTY);
    }));

test.run();
