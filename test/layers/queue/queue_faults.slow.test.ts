/** Tests that no good job is lost, buried or stuck. */
import { AsyncLocalStorage } from 'node:async_hooks';
import * as assert from 'uvu/assert';
import { type RestoreMode, restorePrefix } from '../../../src/backup/restore_prefix.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { type Job, queue } from '../../../src/layers/queue.ts';
import { RecordWriter, type WriteOptions } from '../../../src/transfer/record_writer.ts';
import type { TransferRecord } from '../../../src/transfer/records.ts';
import { codeOf } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { testPorts, useVirtualTime } from '../../support/virtual_time.ts';
import { pending, sleep, until } from '../../support/waiting.ts';
import { claimed, drain, EMPTY, intercept, now, quiet, scenario } from './queue_lab.ts';

useVirtualTime();

const numbers = (count: number): number[] => Array.from({ length: count }, (_, n) => n);
const sorted = (list: readonly number[]): number[] => list.toSorted((a, b) => a - b);
const unavailable = () => Promise.reject(new KvError('UNAVAILABLE', 'injected'));

async function fill(store: Store, count: number) {
  const jobs = queue<number>(store, 'jobs');
  for (const n of numbers(count)) await jobs.enqueue(n);
  return jobs;
}

/** Imports slowly, in groups of ten records. */
async function importInto(
  store: Store,
  records: readonly TransferRecord[],
  more: Partial<WriteOptions> = {},
) {
  const writer = new RecordWriter(store, { nowMs: async () => now(), onProgress() {}, ...more });
  await writer.write(
    (async function* () {
      for (let from = 0; from < records.length; from += 10)
        yield sleep(300).then(() => records.slice(from, from + 10));
    })(),
  );
  return writer.counts;
}

const restore = (store: Store, revision: number, mode: RestoreMode) =>
  restorePrefix({ store, clock: testPorts.clock, prefix: '', mode, past: () => store.scan({ revision }) });

for (const mover of ['import', 'restore'])
  scenario(
    `runs every job at its first attempt when a worker waits during ${mover}`,
    async (store, client) => {
      await fill(store, 150);
      const { entries, revision } = await store.range('');
      await store.deleteRange({ prefix: '' });
      const done: number[] = [];
      const jobs = queue<number>(client(), 'jobs', { maxAttempts: 1, visibilityMs: 100 });
      await using _ = jobs.work(({ payload }) => done.push(payload), { concurrency: 8, ...quiet });
      intercept(store, (send) => sleep(300).then(send));
      await (mover === 'import' ? importInto(store, entries) : restore(store, revision, 'missing'));
      await sleep(1_000);
      assert.equal([sorted(done), await store.count()], [numbers(150), 0]);
    },
  );

for (const overwrite of [false, true])
  scenario(`doubles no job that has moved on when it is imported, overwrite ${overwrite}`, async (store) => {
    const jobs = await fill(store, 3);
    const { entries } = await store.range('');
    await claimed(jobs);
    await (await claimed(jobs)).fail('later');
    const { written, unchanged, records } = await importInto(store, entries, { overwrite });
    assert.equal(await jobs.length(), { ...EMPTY, ready: 1, delayed: 1, active: 1 });
    assert.equal([written, unchanged, records], [0, 6, 6]);
  });

scenario('imports whole jobs when it skips records, only tries, or lacks payloads', async (store) => {
  const jobs = await fill(store, 15);
  const { entries } = await store.range('');
  await store.deleteRange({ prefix: '' });
  assert.equal([(await importInto(store, entries, { dryRun: true })).written, await store.count()], [30, 0]);
  const { records, skipped, written } = await importInto(store, entries, { skip: 20 });
  assert.equal([records, skipped, written], [30, 20, 20]);
  assert.equal(await drain(jobs), numbers(15).slice(5));
  assert.is((await importInto(store, entries.toReversed())).written, 30);
  assert.equal(await drain(jobs), numbers(15));
});

scenario('restores a job that has moved on as a whole or not at all', async (store) => {
  const jobs = await fill(store, 3);
  const { revision } = await store.range('');
  await (await claimed(jobs)).ack();
  await (await claimed(jobs)).fail('later');
  await restore(store, revision, 'missing');
  assert.equal(await jobs.length(), { ...EMPTY, ready: 2, delayed: 1 });
  await restore(store, revision, 'replace');
  assert.equal([await drain(jobs), await store.count()], [[0, 1, 2], 0]);
});

for (const limit of ['bytes', 'keys', 'space'])
  scenario(`works off a queue, failures included, when it is out of ${limit}`, async (store) => {
    const jobs = queue<number>(store, 'jobs', { concurrency: 2, maxAttempts: 2, backoffMs: 10 });
    const quota = limit === 'bytes' ? { maxBytes: 2_000 } : { maxKeys: 40 };
    await store.maintenance.setQuota(['queue', 'jobs'], quota);
    await until(async () => (await store.maintenance.quotas())[0]!.counted);
    let count = 0;
    while (await jobs.enqueue(count).then(Boolean, () => false)) count++;
    if (limit === 'space') {
      await store.maintenance.removeQuota(['queue', 'jobs']);
      await store.maintenance.changeAlarm('raise', { type: 'nospace', member: 0 });
    }
    assert.is(await codeOf(jobs.enqueue(0)), limit === 'space' ? 'ALARM_NO_SPACE' : 'QUOTA_EXCEEDED');
    const done: number[] = [];
    const handler = ({ payload }: Job<number>) =>
      payload === 0 ? Promise.reject('x'.repeat(900)) : done.push(payload);
    await using _ = jobs.work(handler, { concurrency: 8, ...quiet });
    await sleep(2_000);
    assert.equal([sorted(done), await jobs.length()], [numbers(count).slice(1), { ...EMPTY, dead: 1 }]);
    assert.ok((await jobs.deadLetters()).entries[0]!.error.length <= 300);
  });

scenario('buries only the job that ends its process', async (store, client) => {
  const jobs = await fill(store, 10);
  for (let starts = 0; starts < 12; starts++) {
    const process = client();
    const handler = async ({ payload }: Job<number>) => {
      await sleep(payload === 3 ? 5 : 20);
      if (payload === 3) await process.close();
    };
    queue<number>(process, 'jobs', { visibilityMs: 200 }).work(handler, { concurrency: 10, ...quiet });
    await sleep(600);
    await process.close();
  }
  assert.equal(await jobs.length(), { ...EMPTY, dead: 1 });
  assert.is((await jobs.deadLetters()).entries[0]!.payload, 3);
});

scenario('writes a result after an outage when the worker is closing', async (store) => {
  const jobs = await fill(store, 1);
  let restore: (() => void) | undefined;
  const worker = jobs.work(() => (restore = intercept(store, unavailable)), quiet);
  await until(() => restore !== undefined);
  const closing = worker.close();
  await sleep(7_000);
  assert.ok(await pending(closing));
  restore?.();
  await closing;
  assert.is(await store.count(), 0);
});

for (const [cause, code] of [
  ['an outage outlasts its claim', 'JOB_LOST'],
  ['the store is closed first', 'CLOSED'],
])
  scenario(`names the job whose result is dropped when ${cause}`, async (store) => {
    await fill(store, 1);
    const named: unknown[] = [];
    const worker = queue(store, 'jobs', { visibilityMs: 500 }).work(
      () => (code === 'CLOSED' ? store.close() : intercept(store, unavailable)),
      { onError: (error, job) => job && named.push([(error as KvError).code, job.payload]) },
    );
    await sleep(100);
    await worker.close();
    assert.equal(named, [[code, 0]]);
  });

scenario("keeps one job's asynchronous context from the next", async (store) => {
  const jobs = await fill(store, 3);
  const context = new AsyncLocalStorage<unknown>();
  const seen: unknown[] = [];
  const handler = ({ payload }: Job<number>): void => {
    seen.push(context.getStore());
    context.enterWith(payload);
  };
  await using _ = context.run('worker', () => jobs.work(handler, { concurrency: 2 }));
  await until(() => seen.length === 3);
  context.disable();
  assert.equal(seen, ['worker', 'worker', 'worker']);
});

scenario('keeps the message, stack and causes of what a handler throws', async (store) => {
  const jobs = queue<number>(store, 'jobs', { maxAttempts: 1 });
  const refused = new AggregateError([new RangeError('port')], '');
  const hostile = new Proxy({}, { get: () => assert.unreachable() });
  const thrown = [
    { message: 'used up', status: 429 },
    { code: 7, config: { token: 'secret' } },
    new Error('no', { cause: refused }),
    hostile,
  ];
  for (const n of thrown.keys()) await jobs.enqueue(n);
  await using _ = jobs.work(({ payload }) => Promise.reject(thrown[payload]), quiet);
  await until(async () => (await jobs.length()).dead === thrown.length);
  const { entries } = await jobs.deadLetters();
  assert.equal(
    entries.map(({ error }) => error),
    ['used up (status 429)', 'code: 7, config: ...', 'no', 'an error that cannot be converted to a string'],
  );
  assert.match(entries[2]!.stack!, 'queue_faults');
  assert.is(entries[2]!.cause, 'AggregateError: AggregateError\nRangeError: port');
});

scenario('fails a job, aborts its signal and goes on when the job outlasts timeoutMs', async (store) => {
  await fill(store, 2);
  const jobs = queue<number>(store, 'jobs', { maxAttempts: 1 });
  const started: Job<number>[] = [];
  const handler = (job: Job<number>) => started.push(job) === 1 && new Promise(() => undefined);
  const worker = jobs.work(handler, { timeoutMs: 200, ...quiet });
  await sleep(300);
  assert.equal(await jobs.length(), { ...EMPTY, dead: 1 });
  assert.equal(
    started.map(({ signal }) => signal.reason?.code),
    ['TIMEOUT', undefined],
  );
  await worker.close();
});

for (const skewMs of [-3_600_000, 3_600_000])
  scenario(`keeps delays and claims when a client's clock is off by ${skewMs} ms`, async (store, client) => {
    const clock = { monotonicMs: () => testPorts.clock.monotonicMs(), wallMs: () => now() + skewMs };
    const [right, wrong] = [queue(store, 'jobs'), queue(client({ ...testPorts, clock }), 'jobs')];
    await wrong.enqueue('x', { delayMs: 500 });
    assert.is(await right.claim({ waitMs: 400 }), undefined);
    await claimed(wrong);
    await right.enqueue('y');
    await claimed(right);
    assert.equal([await right.claim({ waitMs: 400 }), await wrong.claim()], [undefined, undefined]);
  });

scenario('goes on when foreign keys and payloads lie in the queue', async (store) => {
  const jobs = await fill(store, 3);
  const [first, second] = await jobs.peek();
  await store.put(['queue', 'jobs', 'ready', '0', 7], 'no job');
  await store.put(['queue', 'jobs', 'value', first!.id], '{ broken');
  const running = await claimed(jobs);
  await store.put(['queue', 'jobs', 'ready', '000000000000001', second!.id], '0');
  assert.equal([running.payload, await drain(jobs)], [1, [2]]);
  assert.match((await jobs.deadLetters()).entries[0]!.error, 'not JSON');
});

test.run();
