/** Tests groups, rates, results and the log through a rolling upgrade, with programs of both releases. */
// waits: for nodes that start and stop
import * as assert from 'uvu/assert';
import { connectWith } from '../../src/client/connect_with.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { connect, type Store } from '../../src/index.ts';
import { log } from '../../src/layers/log.ts';
import { type Job, queue } from '../../src/layers/queue.ts';
import { codeOf } from '../support/outcomes.ts';
import { killAll, kvorum } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { sleep, until } from '../support/waiting.ts';
import { previousLibrary, unpackProgram } from './kept_program.ts';
import { RollingCluster, type RollingMember } from './rolling_cluster.ts';

const WAIT = { waitMs: 30_000 };
const LIMIT_MS = 60_000;
const KEEP = { keepMs: 600_000 };
const ONCE = { limit: 1, windowMs: 600_000 };

/** Each call runs between two writes on its connection, which it must not harm. */
async function assertRefused(member: RollingMember, where: string): Promise<void> {
  // A client would otherwise find the leader, and send its writes there.
  const addressOf = (): string => member.endpoint;
  await using store = await connectWith({ endpoints: [member.endpoint] }, realPorts(), { addressOf });
  const [jobs, events] = [queue(store, 'early'), log(store, 'events', KEEP)];
  await jobs.enqueue(1);
  const job = (await jobs.claim(WAIT))!;
  const calls: (() => Promise<unknown>)[] = [
    () => jobs.enqueue(1, { group: 'g' }),
    () => store.transaction((tx) => jobs.in(tx).enqueue(1, { group: 'g' })),
    () => jobs.setRules({ rate: ONCE }),
    () => jobs.setRules({ groupRate: ONCE }),
    () => jobs.setRules({ groupConcurrency: 2 }),
    () => jobs.setRules({ keepDoneMs: 1_000 }),
    () => job.progress(1),
    () => job.fail('no', { delayMs: 1 }),
    () => events.append(1),
    () => store.put(['mail'], '', { appendRevision: true }),
  ];
  for (const call of calls) {
    const [, code] = await Promise.all([store.put('before', ''), codeOf(call()), store.put('after', '')]);
    assert.is(code, 'UNSUPPORTED', `${where}: ${call}`);
  }
  await job.ack();
  await jobs.enqueue(2);
  await (await jobs.claim(WAIT))!.ack('a result that nobody keeps');
  assert.equal([await store.count({ prefix: ['queue'] }), await store.count({ prefix: ['log'] })], [0, 0]);
  await store.transaction((tx) => tx.add(where, { by: 2 }));
  assert.is(await store.increment(where), 3);
}

async function assertOldWorkersFollow(store: Store, endpoints: string[]): Promise<void> {
  const old = await previousLibrary();
  await using oldStore = await old.connect({ endpoints });
  const [jobs, oldJobs] = [queue<number>(store, 'jobs'), old.queue<number>(oldStore, 'jobs')];
  await jobs.setRules({ keepDoneMs: 600_000, backoffMs: 10 });
  const numbers = Array.from({ length: 12 }, (_, n) => n);
  for (const n of numbers) await jobs.enqueue(n, { id: `${n}`, group: 'g' });
  assert.equal([await oldJobs.get('5'), (await oldJobs.length()).ready], [undefined, 0]);
  assert.equal([await oldJobs.cancel('5'), await oldJobs.clear()], [false, 0]);

  const ran: number[] = [];
  const handler = async ({ payload, attempt }: Job<number>): Promise<string> => {
    await sleep(5);
    if (payload % 5 === 0 && attempt === 1) throw new Error('once');
    ran.push(payload);
    return 'result';
  };
  const errors: unknown[] = [];
  const options = { concurrency: 4, onError: (error: unknown) => errors.push((error as Error).message) };
  const oldWorker = oldJobs.work(handler, options);
  const done = await jobs.wait('11', { timeoutMs: LIMIT_MS });
  assert.equal(
    [ran.splice(0), done?.state, (await jobs.getDone('11'))?.result],
    [numbers, 'done', undefined],
  );
  const worker = jobs.work(handler, options);
  for (const n of numbers) await Promise.all([jobs.enqueue(n, { group: 'g' }), oldJobs.enqueue(-1)]);
  await until(() => ran.length >= 2 * numbers.length, 'the jobs', LIMIT_MS);
  await Promise.all([worker.close(), oldWorker.close()]);
  assert.equal([ran.filter((n) => n >= 0), [...new Set(errors)]], [numbers, ['once']]);

  await jobs.setRules({ groupRate: ONCE, keepDoneMs: 600_000 });
  for (const id of ['a', 'b']) await jobs.enqueue(1, { id, group: 'slow' });
  await (await oldJobs.claim(WAIT))!.ack();
  assert.is(await jobs.getDone('a'), undefined);
  await until(async () => {
    assert.is(await oldJobs.claim(), undefined);
    return (await jobs.get('b'))?.state === 'delayed';
  }, 'the rate of the group');

  await jobs.setRules({ rate: ONCE });
  for (const n of [1, 2]) await oldJobs.enqueue(n);
  await (await oldJobs.claim(WAIT))!.ack();
  assert.is(await oldJobs.claim(), undefined);
  await oldJobs.setRules({ maxAttempts: 3 });
  assert.is((await oldJobs.claim(WAIT))?.payload, 2);
}

test('refuses the new features until the upgrade is finished, and then applies them to old workers', async () => {
  const { main } = unpackProgram();
  const cluster = await RollingCluster.start(3, main);
  const { endpoints } = cluster;
  const first = await cluster.leader();
  const [second, third] = cluster.members.filter((member) => member !== first) as [
    RollingMember,
    RollingMember,
  ];
  await assertRefused(first, 'an old leader');
  await cluster.restartWith(second, undefined);
  await assertRefused(second, 'a new follower of an old leader');
  await cluster.admin.moveLeader(second.id);
  await assertRefused(second, 'a new leader');
  await assertRefused(third, 'an old follower of a new leader');
  for (const member of [third, first]) await cluster.restartWith(member, undefined);
  await assertRefused(first, 'new members only');
  await cluster.restartWith(second, main);
  await cluster.state();
  await cluster.restartWith(second, undefined);

  assert.is((await kvorum(['upgrade', 'finish', '--endpoints', endpoints.join()])).status, 0);
  await using store = await connect({ endpoints });
  await log(store, 'events', KEEP).append(1);
  await assertOldWorkersFollow(store, endpoints);
  await cluster.state();

  await cluster.stop(third);
  const listen = ['--listen', third.endpoint, '--peer-listen', third.peerListen];
  const restart = await kvorum(['serve', '--data', third.data, ...listen], { main });
  assert.equal([restart.status, restart.stderr.includes('a newer release wrote it')], [1, true]);
  await cluster.close();
});

test.after(() => killAll());

test.run();
