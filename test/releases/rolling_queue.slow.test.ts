/** Tests that workers of the previous release and of this one share a queue through a rolling upgrade. */
// waits: for nodes that start and stop
import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { connect } from '../../src/index.ts';
import { type Job, queue } from '../../src/layers/queue.ts';
import { killAll, kvorum } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { sleep, until } from '../support/waiting.ts';
import { previousLibrary, unpackProgram } from './kept_program.ts';
import { RollingCluster } from './rolling_cluster.ts';

const OPTIONS = { visibilityMs: 5_000, backoffMs: 20, concurrency: 4, maxAttempts: 10 };
const LIMIT_MS = 60_000;
/** Every seventh job fails once, so each of the three kinds of job does in every phase. */
const JOBS_PER_PHASE = 21;

test('runs every job when workers, producers and leaders of both releases take turns', async () => {
  const { main } = unpackProgram();
  const old = await previousLibrary();
  const cluster = await RollingCluster.start(3, main);
  const { endpoints } = cluster;
  const stores = [await old.connect({ endpoints }), await connect({ endpoints })] as const;
  const queues = [old.queue<number>(stores[0], 'jobs', OPTIONS), queue<number>(stores[1], 'jobs', OPTIONS)];
  const done = [new Set<number>(), new Set<number>()];
  const faults: string[] = [];
  const onError = (error: unknown): void => {
    const { message, retryable } = error as KvError;
    if (message !== 'once' && !retryable) faults.push(message);
  };
  const start = (at: number) =>
    queues[at]!.work(
      async ({ payload, attempt }: Job<number>) => {
        await sleep(5);
        if (payload % 7 === 0 && attempt === 1) throw new Error('once');
        done[at]!.add(payload);
      },
      { concurrency: 2, onError },
    );
  const workers = [start(0), start(1)];
  let count = 0;
  const isDone = (n: number): boolean => done.some((set) => set.has(n));
  async function produce(): Promise<void> {
    const from = count;
    for (; count < from + JOBS_PER_PHASE; count += 3)
      await Promise.all([
        queues[0]!.enqueue(count),
        queues[1]!.enqueue(count + 1, { delayMs: 30, priority: 5 }),
        queues[1]!.enqueue(count + 2, { id: `own ${count}`, priority: -5 }),
      ]);
    await until(() => Array.from({ length: count }, (_, n) => n).every(isDone), 'all jobs', LIMIT_MS);
  }

  await produce();
  const first = await cluster.leader();
  const [second, third] = cluster.members.filter((member) => member !== first);
  for (const member of [second!, third!]) await cluster.restartWith(member, undefined);
  await produce();
  for (const leader of [second!, first]) {
    await cluster.admin.moveLeader(leader.id);
    await produce();
  }
  await cluster.restartWith(first, undefined);
  const before = done.map(({ size }) => size);
  await until(() => produce().then(() => done.every(({ size }, at) => size > before[at]!)), 'both', LIMIT_MS);
  await Promise.all(workers.map((worker) => worker.close()));
  assert.equal([faults, (await queues[1]!.length()).dead], [[], 0]);
  await Promise.all(stores.map((store) => store.close()));
  await cluster.close();
});

test('lists queues through a follower of the previous release when its leader counts waiting workers', async () => {
  const cluster = await RollingCluster.start(3, unpackProgram().main);
  const [upgraded, old] = cluster.members;
  await cluster.restartWith(upgraded!, undefined);
  await cluster.leader();
  await cluster.admin.moveLeader(upgraded!.id);
  const store = await connect({ endpoints: cluster.endpoints });
  await queue(store, 'full').enqueue(1);
  const worker = queue(store, 'idle').work(() => undefined);
  const listAt = async (at: number) => (await fetch(`http://${cluster.endpoints[at]}/v1/queues`)).text();
  await until(async () => (await listAt(0)).includes('"waitingWorkers":1'), 'the waiting worker', LIMIT_MS);
  assert.match(await listAt(1), '"waitingWorkers":1');
  await cluster.admin.moveLeader(old!.id);
  const { status, stdout } = await kvorum(['queue', 'list', '--endpoints', cluster.endpoints[1]!]);
  assert.equal([status, /^full +1 /m.test(stdout)], [0, true]);
  await worker.close();
  await store.close();
  await cluster.close();
});

test('keeps large results, progress, stops and revivals on nodes and workers of the previous release', async () => {
  const [cluster, old] = [await RollingCluster.start(1, unpackProgram().main), await previousLibrary()];
  const { endpoints } = cluster;
  const stores = [await old.connect({ endpoints }), await connect({ endpoints })] as const;
  const [before, jobs] = [old.queue<number>(stores[0], 'jobs'), queue<number>(stores[1], 'jobs')];
  await jobs.setRules({ keepDoneMs: LIMIT_MS });
  const large = 'x'.repeat(200_000);
  const handler = async (job: Job<number>): Promise<unknown> => {
    await job.progress({ page: job.payload });
    assert.is((await before.get(job.id))?.state, 'active');
    if (job.payload === 2) await stores[1].transaction((tx) => jobs.in(tx).ack(job));
    return [large, 1n, large][job.payload];
  };
  const worker = jobs.work(handler, { onError: () => undefined });
  for (const payload of [0, 1, 2]) {
    const added = await jobs.add(payload);
    const code = await jobs.wait(added, { timeoutMs: LIMIT_MS }).then(
      () => 'OK',
      (error: KvError) => error.code,
    );
    const isKept = (await before.getDone(added.id))?.result === large;
    assert.equal([code, isKept], payload === 1 ? ['NOT_FOUND', false] : ['OK', true]);
  }
  await worker.close();
  const claim = async () => (await before.claim({ waitMs: 5_000 }))!;
  await jobs.enqueueMany([1, 2, 3].map((payload) => ({ payload, id: `j${9 - payload}`, group: 'g' })));
  assert.ok(await jobs.cancel((await claim()).id, { running: true }));
  for (const _ of [2, 3]) await (await claim()).fail('down', { retry: false });
  await jobs.retryAllDead();
  assert.is((await claim()).payload, 2);
  await Promise.all(stores.map((store) => store.close()));
  await cluster.close();
});

test.after(() => killAll());

test.run();
