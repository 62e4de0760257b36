/** Tests the rates of a queue and of its groups, and the delays of retries. */

import * as assert from 'uvu/assert';
import { NO_RULES } from '../../../src/layers/queue/options.ts';
import { queue } from '../../../src/layers/queue.ts';
import { QueueStore } from '../../../src/node/queues/queue_store.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { claimed, drain, EMPTY, now, quiet, scenario } from './queue_lab.ts';

useVirtualTime();

const numbers = (length: number, group?: string) =>
  Array.from({ length }, (_, payload) => ({ payload, group }));

scenario('claims no more than the rate, and writes nothing while jobs wait for it', async (store, client) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.setRules({ rate: { limit: 3, windowMs: 1_000 } });
  await jobs.enqueueMany(numbers(8));
  const [startMs, seconds] = [now(), [] as number[]];
  const note = () => seconds.push(Math.round((now() - startMs) / 1_000));
  for (const _ of [1, 2]) queue(client(), 'jobs').work(note, { concurrency: 4, ...quiet });
  await sleep(200);
  const { revision } = await store.range({ limit: 1 });
  await sleep(700);
  assert.is((await store.range({ limit: 1 })).revision, revision);
  await until(async () => (await store.count()) === 1, 'only the rules to be left', 10_000);
  assert.equal(seconds, [0, 0, 0, 1, 1, 1, 2, 2]);
});

scenario(
  'counts a retry against the rate, and lets a waiting worker go when the rule goes',
  async (store) => {
    const jobs = queue<number>(store, 'jobs', { backoffMs: 0 });
    await jobs.setRules({ rate: { limit: 2, windowMs: 3_600_000 } });
    await jobs.enqueue(1);
    for (const _ of [1, 2]) await (await claimed(jobs)).fail('again');
    assert.is(await jobs.claim({ waitMs: 500 }), undefined);
    const waiting = claimed(jobs);
    await jobs.setRules(NO_RULES);
    assert.is((await waiting).attempt, 3);
  },
);

scenario('answers a claim at the rate without seating all groups first', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.setRules({ rate: { limit: 1, windowMs: 3_600_000 } });
  await jobs.enqueueMany(numbers(1_000).map(({ payload }) => ({ payload, group: `${payload}` })));
  await claimed(jobs);
  assert.is(await jobs.claim(), undefined);
  assert.ok((await store.count({ prefix: ['queue', 'jobs', 'group'] })) <= 256);
});

scenario('delays only the group that has spent its rate', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.setRules({ groupRate: { limit: 2, windowMs: 1_000 }, groupConcurrency: 2 });
  await jobs.enqueueMany([...numbers(5, 'a'), { payload: 10, group: 'b' }, { payload: 20 }]);
  assert.equal((await drain(jobs)).sort(), [0, 1, 10, 20]);
  assert.equal(await jobs.length(), { ...EMPTY, ready: 1, delayed: 2 });
  await sleep(1_000);
  assert.equal(await drain(jobs), [2, 3]);
});

scenario('keeps a job suspect while the rate of its group delays it', async (store) => {
  const jobs = queue<number>(store, 'jobs', { visibilityMs: 100, maxAttempts: 2 });
  await jobs.setRules({ groupRate: { limit: 1, windowMs: 1_000 } });
  const id = await jobs.enqueue(1, { group: 'a' });
  await claimed(jobs);
  await sleep(200);
  assert.equal([await jobs.claim(), (await jobs.get(id))?.state], [undefined, 'delayed']);
  await claimed(jobs);
  assert.match(String(await store.get(['queue', 'jobs', 'active', id])), '"suspect":true');
});

/** Runs `race` between the reads and the commit of the leader's next batch. */
function raceNextCommit(race: () => Promise<unknown>): Disposable {
  const { commit } = QueueStore.prototype;
  const restore = (): void => {
    QueueStore.prototype.commit = commit;
  };
  QueueStore.prototype.commit = async function (batch, addsJobs) {
    if (batch.moves.length > 0) {
      restore();
      await race();
    }
    return commit.call(this, batch, addsJobs);
  };
  return { [Symbol.dispose]: restore };
}

scenario('spends no rate when a job is cancelled just before its claim', async (store) => {
  const jobs = queue<number>(store, 'jobs');
  await jobs.setRules({ rate: { limit: 1, windowMs: 3_600_000 } });
  const [first] = await jobs.enqueueMany(numbers(2));
  using _ = raceNextCommit(() => jobs.cancel(first!));
  assert.equal(await drain(jobs), [1]);
});

scenario(
  'spends no rate of a group when the count of the queue expires just before a claim',
  async (store) => {
    const jobs = queue<number>(store, 'jobs');
    const [rate, groupRate] = [
      { limit: 9, windowMs: 500 },
      { limit: 2, windowMs: 3_600_000 },
    ];
    await jobs.setRules({ rate, groupRate, groupConcurrency: 2 });
    await jobs.enqueueMany(numbers(2, 'a'));
    await claimed(jobs);
    const hasExpired = async () => (await store.get(['queue', 'jobs', 'rate'])) === undefined;
    assert.not(await hasExpired());
    using _ = raceNextCommit(() => until(hasExpired, 'the count to expire'));
    assert.equal(await drain(jobs), [1]);
  },
);

test('continues the count of a rate under a new leader', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const jobs = queue<number>(lab.follower(leader).store, 'jobs');
    await jobs.setRules({ rate: { limit: 3, windowMs: 60_000 } });
    await jobs.enqueueMany(numbers(6));
    for (const _ of [1, 2]) await (await claimed(jobs)).ack();
    await lab.stopNode(leader.id);
    await lab.leader();
    await (await claimed(jobs)).ack();
    assert.is(await jobs.claim(), undefined);
  }));

scenario('refuses rules that are incomplete, misspelt or given to the wrong call', async (store) => {
  const jobs = queue(store, 'jobs');
  for (const rules of [
    { rate: 10 },
    { rate: { limit: 10 } },
    { rate: { limit: 0, windowMs: 1 } },
    { groupRate: { limit: 1, windowMs: 1, burst: 2 } },
    { groupConcurrency: 101 },
    { keepDoneMs: 0 },
  ])
    await rejects(jobs.setRules(rules as never), 'INVALID_ARGUMENT');
  await rejects(Reflect.apply(jobs.setRules, jobs, [{}, { timeoutMs: 1 }]), 'INVALID_ARGUMENT');
  const misplaced = await rejects(() => queue(store, 'jobs', { keepDoneMs: 1 } as never), 'INVALID_ARGUMENT');
  assert.match(misplaced.message, 'setRules');
});

scenario('spreads backoffs over 75 to 100 %, and takes the delay of a failure exactly', async (store) => {
  const jobs = queue<number>(store, 'jobs', { backoffMs: 100_000 });
  await jobs.enqueueMany(numbers(41));
  const delayOf = async (delayMs?: number): Promise<number> => {
    const job = await claimed(jobs);
    await job.fail('busy', { delayMs });
    const info = await jobs.get(job.id);
    assert.ok(info?.state === 'delayed' && info.error === 'busy' && info.attempts === 1);
    return info.runAtMs - info.failedAtMs!;
  };
  assert.is(await delayOf(7_000), 7_000);
  const delays = [];
  while (delays.length < 40) delays.push(await delayOf());
  const [least, most] = [Math.min(...delays), Math.max(...delays)];
  assert.ok(least >= 75_000 && least < 85_000 && most > 90_000 && most <= 100_000, `${delays}`);
  await jobs.enqueue(0);
  const job = await claimed(jobs);
  for (const options of [{ retry: false, delayMs: 1 }, 5_000])
    await rejects(job.fail('x', options as never), 'INVALID_ARGUMENT');
});

test.run();
