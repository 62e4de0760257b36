/** Tests groups, rates, results and the log through a rolling upgrade, with programs of both releases. */
// waits: for nodes that start and stop
import { setTimeout as sleep } from 'node:timers/promises';
import * as assert from 'uvu/assert';
import { connect, type KvError, richCodec, type Store } from '../../src/index.ts';
import { cache } from '../../src/layers/cache.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { killAll, kvorum } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { previousLibrary, unpackProgram } from './kept_program.ts';
import type { Layers } from './layers.ts';
import { RollingCluster, type RollingMember } from './rolling_cluster.ts';

const WAIT = { waitMs: 30_000 };
const KEEP = { keepMs: 600_000 };
const BRIEF = { keepMs: 3_000 };

type Program = Pick<Layers, 'log' | 'queue'> & { readonly store: Store };

/** One program produces, and the other consumes. */
async function assertServed(producer: Program, consumer: Program, name: string): Promise<void> {
  const [jobs, worked] = [producer.queue(producer.store, name), consumer.queue(consumer.store, name)];
  await jobs.setRules({ keepDoneMs: 600_000, rate: { limit: 2, windowMs: 600_000 } });
  for (const id of ['c', 'b', 'a']) await jobs.enqueue(id, { id, group: 'g' });
  for (const id of ['c', 'b']) {
    const job = (await worked.claim(WAIT))!;
    await job.progress(1);
    assert.equal([job.id, await worked.claim()], [id, undefined], name);
    await job.ack(`result of ${id}`);
    assert.is((await jobs.getDone(id))?.result, `result of ${id}`, name);
  }
  assert.is(await worked.claim(), undefined, `${name}: the rate`);

  for (const [index, program] of [producer, consumer, producer].entries())
    await program.log(program.store, name, KEEP).append(index);
  const events = consumer.log(consumer.store, name, KEEP);
  assert.equal(
    [(await events.read()).map(({ value }) => value), await events.lag('c')],
    [[0, 1, 2], 3],
    name,
  );
}

/**
 * Starts a worker, a consumer and a writer of one release, which run through the whole upgrade. Each commits
 * its effects with its job or its batch. Resolves, once stopped, with the number of its successful writes.
 */
function runThroughout({ store, log, queue }: Program, stop: AbortSignal, errors: unknown[]) {
  const onError = (error: unknown) => errors.push(error);
  const [jobs, events] = [queue(store, 'steady'), log(store, 'steady', KEEP)];
  const worker = jobs.work(
    (job) =>
      store.transaction((tx) => {
        tx.add('worked');
        jobs.in(tx).ack(job);
      }),
    { onError },
  );
  const consumers = [
    events.consume('shared', (entries, tx) => tx.add('consumed', { by: entries.length }), { onError }),
    log(store, 'brief', BRIEF).consume('shared', () => undefined, { onError }),
  ];
  const writing = (async () => {
    let written = 0;
    for (; !stop.aborted; await sleep(50)) {
      await store.transaction((tx) => {
        jobs.in(tx).enqueue(written, { group: `g${written % 3}` });
        events.in(tx).append(written);
        log(store, 'brief', BRIEF).in(tx).append(written);
      });
      written++;
    }
    return written;
  })();
  return { writing, close: () => Promise.all([worker, ...consumers].map((one) => one.close())) };
}

test('serves groups, rates, results and logs to programs of both releases at every step', async () => {
  const { main } = unpackProgram();
  const cluster = await RollingCluster.start(3, main);
  const { endpoints } = cluster;
  const old = await previousLibrary();
  const check = async (step: string): Promise<void> => {
    await using store = await connect({ endpoints });
    await using oldStore = await old.connect({ endpoints });
    const programs: [Program, Program] = [
      { log, queue, store },
      { ...old, store: oldStore },
    ];
    await assertServed(...programs, `${step}, new producer`);
    await assertServed(programs[1], programs[0], `${step}, old producer`);
    await cluster.state();
  };
  const putNewType = async (): Promise<unknown> => {
    await using store = await connect({ endpoints, codec: richCodec() });
    return await store.put('at', Temporal.Now.instant());
  };
  const [stop, errors] = [new AbortController(), [] as unknown[]];
  const [store, oldStore] = [await connect({ endpoints }), await old.connect({ endpoints })];
  const running = [
    { log, queue, store },
    { ...old, store: oldStore },
  ].map((program) => runThroughout(program, stop.signal, errors));
  const refusal = await rejects(log(store, 'steady', KEEP).setRetention(KEEP), 'UNSUPPORTED');
  assert.match(refusal.message, 'upgrade every member');
  await rejects(cache(store, 'pages', { maxKeys: 1 }).set('k', 1), 'UNSUPPORTED');
  assert.is(await store.count(['cache']), 0);
  const first = await cluster.leader();
  const [second, third] = cluster.members.filter((member) => member !== first) as [
    RollingMember,
    RollingMember,
  ];
  await cluster.restartWith(second, undefined);
  await cluster.admin.moveLeader(second.id);
  await check('a new leader');
  await cluster.admin.moveLeader(first.id);
  await check('an old leader');
  for (const member of [third, first]) await cluster.restartWith(member, undefined);
  await check('new members only');
  assert.is(await codeOf(log(store, 'steady', KEEP).setRetention(KEEP)), 'UNSUPPORTED');
  assert.is(await codeOf(putNewType()), 'UNSUPPORTED');
  assert.is((await kvorum(['upgrade', 'finish', '--endpoints', endpoints.join()])).status, 0);
  await putNewType();
  await check('the new level');
  const hasNewForm = async () => {
    const { entries } = await store.range({ prefix: ['log', 'steady', 'entry'], reverse: true, limit: 10 });
    return entries.some(({ expiresAtMs }) => expiresAtMs === undefined);
  };
  await until(hasNewForm, 'a running program to notice the level', 30_000);
  stop.abort();
  const written = (await Promise.all(running.map(({ writing }) => writing))).reduce((a, b) => a + b);
  const counts = async () => (await store.getMany(['worked', 'consumed'])).map((count) => Number(`${count}`));
  await until(async () => (await counts()).every((count) => count >= written), 'the effects', 60_000);
  await until(async () => (await log(store, 'brief', BRIEF).read()).length === 0, 'the end of the entries');
  await Promise.all(running.map(({ close }) => close()));
  assert.equal(
    [await counts(), await store.count(['log', 'steady', 'entry'])],
    [[written, written], written],
  );
  const isExplained = (error: unknown) =>
    (error as KvError).retryable || (error as KvError).code === 'COMPACTED';
  assert.equal(
    errors.filter((error) => !isExplained(error)),
    [],
  );
  await Promise.all([store.close(), oldStore.close()]);
  await cluster.close();
});

test.after(() => killAll());

test.run();
