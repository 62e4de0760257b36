/** Tests the groups of a queue: their order, their seats, and the calls that manage their jobs. */

import * as assert from 'uvu/assert';
import { NO_RULES } from '../../../src/layers/queue/options.ts';
import { type Queue, queue } from '../../../src/layers/queue.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { claimed, drain, EMPTY, quiet, scenario } from './queue_lab.ts';

useVirtualTime();

/** The first letter of a payload is its group, and the payload is its id. */
const fill = (jobs: Queue<string>, payloads: string) =>
  jobs.enqueueMany(payloads.split(' ').map((payload) => ({ payload, id: payload, group: payload[0] })));

async function claimAll(jobs: Queue<string>) {
  const held = [];
  for (let job = await jobs.claim(); job !== undefined; job = await jobs.claim()) held.push(job);
  return held;
}
const payloadsOf = (held: readonly { payload: string }[]): string =>
  held.map(({ payload }) => payload).join(' ');

scenario('takes turns among the groups, and leaves no key behind', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  await fill(jobs, 'a1 a2 a3 a4 b1 b2 c1');
  assert.equal(await jobs.length(), { ...EMPTY, ready: 7 });
  assert.equal([(await drain(jobs)).join(' '), await store.count()], ['a1 b1 c1 a2 b2 a3 a4', 0]);
});

scenario('orders a group by its commits, whatever the clocks of the producers say', async (store, client) => {
  const jobs = queue<number>(store, 'jobs');
  const other = client();
  await other.transaction(async (tx) => {
    queue(other, 'jobs').in(tx).enqueue(2, { group: 'a' });
    queue(other, 'jobs').in(tx).enqueue(3, { group: 'a' });
    await sleep(50);
    await jobs.enqueue(1, { group: 'a' });
  });
  assert.equal(await drain(jobs), [1, 2, 3]);
});

scenario('keeps a seat through a failure, a postponement and a claim that runs out', async (store) => {
  const jobs = queue<string>(store, 'jobs', { backoffMs: 0, visibilityMs: 500 });
  // A generated id and a retry in the same millisecond could imply a key without notes.
  for (const payload of ['a1', 'a2']) await jobs.enqueue(payload, { group: 'a' });
  await (await claimed(jobs)).fail('once');
  const second = await claimed(jobs);
  assert.equal([second.payload, second.group, await jobs.claim()], ['a1', 'a', undefined]);
  await second.postpone(100);
  assert.is(await jobs.claim(), undefined);
  assert.is((await claimed(jobs)).payload, 'a1');
  await sleep(600);
  assert.equal([await drain(jobs), await store.count()], [['a1', 'a2'], 0]);
});

scenario('frees the seat of a dead letter, which returns to its place when it is revived', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  for (const payload of ['a1', 'a2', 'a3']) await jobs.enqueue(payload, { group: 'a' });
  const first = await claimed(jobs);
  await first.fail('for good', { retry: false });
  assert.is((await jobs.get(first.id))?.group, 'a');
  const second = await claimed(jobs);
  await jobs.retryDead(first.id);
  assert.is(await jobs.claim(), undefined);
  await second.ack();
  assert.equal([await drain(jobs), await store.count()], [['a1', 'a3'], 0]);
});

scenario('frees the seat of a job whose payload is lost', async (store) => {
  const jobs = queue<string>(store, 'jobs', { maxAttempts: 1, visibilityMs: 100 });
  await fill(jobs, 'a1 a2');
  await store.delete(['queue', 'jobs', 'value', 'a1']);
  assert.equal([(await claimed(jobs)).payload, (await jobs.length()).dead], ['a2', 1]);
});

scenario('follows groupConcurrency when it is raised and lowered', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  await fill(jobs, 'a1 a2 a3 a4 a5 b1');
  const first = await claimAll(jobs);
  await jobs.setRules({ groupConcurrency: 3 });
  const more = await claimAll(jobs);
  assert.equal([payloadsOf(first), payloadsOf(more)], ['a1 b1', 'a2 a3']);
  await jobs.setRules(NO_RULES);
  for (const job of more) await job.ack();
  assert.is(await jobs.claim(), undefined);
  await first[0]!.ack();
  assert.is(payloadsOf(await claimAll(jobs)), 'a4');
});

scenario('holds a hundred seats with the longest ids', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  await jobs.setRules({ groupConcurrency: 100 });
  const ids = Array.from({ length: 101 }, (_, n) => String(n).padEnd(256, '€'));
  await jobs.enqueueMany(ids.map((id) => ({ payload: '', id, group: '€'.repeat(256) })));
  assert.equal(
    (await claimAll(jobs)).map(({ id }) => id),
    ids.slice(0, 100),
  );
});

scenario('puts a job at the end when it reuses the id of one that had a seat', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  await fill(jobs, 'a1 a2');
  const job = await claimed(jobs);
  await store.transaction((tx) => {
    jobs.in(tx).ack(job);
    jobs.in(tx).enqueue('again', { id: 'a1', group: 'a' });
  });
  assert.equal([await drain(jobs), await store.count()], [['a2', 'again'], 0]);
});

scenario('finds, lists, cancels and clears jobs that have no seat', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  await fill(jobs, 'a1 a2 a3 a4 b1 b2');
  await sleep(200);
  assert.ok((await jobs.lagMs()) >= 200);
  const running = await claimed(jobs);
  const { state, group } = (await jobs.get('a3'))!;
  assert.equal(
    [state, group, await jobs.runNow('a3'), payloadsOf(await jobs.peek())],
    ['ready', 'a', true, 'b1'],
  );
  const page = await jobs.list({ state: 'ready', limit: 2 });
  const rest = await jobs.list({ state: 'ready', cursor: page.cursor });
  assert.is(payloadsOf([...page.entries, ...rest.entries]), 'a2 a3 a4 b2 b1');
  const groups = await jobs.groups({ limit: 1 });
  assert.equal(groups.entries, [{ name: 'a', seated: ['a1'], waiting: 3 }]);
  assert.equal(await jobs.groups({ cursor: groups.cursor }), {
    entries: [{ name: 'b', seated: ['b1'], waiting: 1 }],
    cursor: undefined,
  });
  assert.equal([await jobs.cancel('a2'), await jobs.cancel('b1')], [true, true]);
  const next = await claimed(jobs);
  assert.equal([next.payload, await jobs.clear()], ['b2', 2]);
  for (const job of [running, next]) await job.ack();
  assert.equal([await drain(jobs), await store.count()], [[], 0]);
});

scenario('refuses options that would break the order of a group', async (store) => {
  const jobs = queue(store, 'jobs');
  for (const option of [
    { delayMs: 1 },
    { runAt: new Date() },
    { priority: 1 },
    { id: 'a', replace: true },
    { id: 'a', runAgain: true },
    { group: '' },
    { group: 'a\n' },
  ])
    await rejects(jobs.enqueue(1, { group: 'a', ...option }), 'INVALID_ARGUMENT');
  const cancelling = store.transaction((tx) => jobs.in(tx).cancel(jobs.in(tx).enqueue(1, { group: 'a' })));
  assert.match((await rejects(cancelling, 'INVALID_ARGUMENT')).message, 'when this transaction commits');
  assert.is(await store.count(), 0);
});

scenario('reaches every group when there are more than a step or the dispatcher notes', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  const done = new Set<number>();
  await jobs.pause();
  const worker = jobs.work(({ payload }) => done.add(payload), { concurrency: 200 });
  for (let from = 0; from < 10_500; from += 1_500)
    await jobs.enqueueMany(
      Array.from({ length: 1_500 }, (_, n) => ({ payload: from + n, group: `${from + n}` })),
    );
  await jobs.resume();
  await until(async () => done.size === 10_500 && (await store.count()) === 0, 'all jobs', 60_000);
  await worker.close();
});

scenario('finds every group that has changed while the queue had no dispatcher', async (store) => {
  const jobs = queue<string>(store, 'jobs');
  // Their order as text differs from that of their bytes.
  const names = Array.from({ length: 300 }, (_, n) => `${['\u{1f600}', '\uffee', 'a'][n % 3]}${n}`);
  await jobs.enqueueMany(names.filter((_, n) => n % 2 === 0).map((group) => ({ payload: '', group })));
  const held = await claimAll(jobs);
  await sleep(60_000);
  for (const job of held) await job.ack();
  const lineOf = (group: string, n: number) =>
    Array.from({ length: n % 50 === 1 ? 100 : Number(n % 4 > 0) }, () => ({ payload: group, group }));
  const added = await jobs.enqueueMany(names.flatMap(lineOf));
  assert.equal([held.length, (await drain(jobs)).length, await store.count()], [150, added.length, 0]);
});

test('keeps the seats and the order through a new leader', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const jobs = queue<string>(lab.follower(leader).store, 'jobs');
    await fill(jobs, 'a1 a2 a3 b1 b2');
    const [held, ended] = await claimAll(jobs);
    await ended!.ack();
    await lab.stopNode(leader.id);
    await lab.leader();
    const started: string[] = [];
    const worker = jobs.work(({ payload }) => started.push(payload), { concurrency: 5, ...quiet });
    await sleep(2_000);
    assert.equal(started, ['b2']);
    await held!.ack();
    await until(() => started.length === 3);
    assert.equal(started, ['b2', 'a2', 'a3']);
    await worker.close();
  }));

test.run();
