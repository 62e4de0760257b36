/** Tests groups, rates, results and the log through a rolling upgrade, with programs of both releases. */
// waits: for nodes that start and stop
import * as assert from 'uvu/assert';
import { connect, richCodec, type Store } from '../../src/index.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { codeOf } from '../support/outcomes.ts';
import { killAll, kvorum } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { previousLibrary, unpackProgram } from './kept_program.ts';
import type { Layers } from './layers.ts';
import { RollingCluster, type RollingMember } from './rolling_cluster.ts';

const WAIT = { waitMs: 30_000 };
const KEEP = { keepMs: 600_000 };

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
  assert.is(await codeOf(putNewType()), 'UNSUPPORTED');
  assert.is((await kvorum(['upgrade', 'finish', '--endpoints', endpoints.join()])).status, 0);
  await putNewType();
  await check('the new level');
  await cluster.close();
});

test.after(() => killAll());

test.run();
