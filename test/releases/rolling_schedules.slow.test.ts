/** Workers, schedules and dated jobs of the previous release go through a rolling upgrade beside new ones. */
// waits: for nodes that start and stop, and for the times of schedules
import * as assert from 'uvu/assert';
import { connectWith } from '../../src/client/connect_with.ts';
import type { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { connect } from '../../src/index.ts';
import { type Job, type Queue, queue } from '../../src/layers/queue.ts';
import { killAll } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { previousLibrary, unpackProgram } from './kept_program.ts';
import { RollingCluster, type RollingMember } from './rolling_cluster.ts';

const OPTIONS = { visibilityMs: 30_000, backoffMs: 20, maxAttempts: 10 };
const LIMIT_MS = 60_000;
const RUN_AFTER_MS = 300;
/** Clocks that differ by less count as equal. */
const TOLERANCE_MS = 100;
const RELEASES = ['old', 'new'] as const;
type Release = (typeof RELEASES)[number];

interface Work {
  /** Unique for a plain job. For a run, its schedule and the phase that has written it last. */
  readonly name: string;
  readonly failsOnce?: boolean;
  readonly runAtMs?: number;
}

test('runs each job and each time of a schedule once when releases take turns', async () => {
  const { main } = unpackProgram();
  const libraries = { old: await previousLibrary(), new: { connect, queue } };
  const cluster = await RollingCluster.start(3, main);
  const open = async (release: Release, only?: RollingMember) => {
    // A client finds the leader, unless it takes one address for that of every member.
    const store = await (only === undefined
      ? libraries[release].connect({ endpoints: cluster.endpoints })
      : connectWith({ endpoints: [only.endpoint] }, realPorts(), { addressOf: () => only.endpoint }));
    return { store, jobs: libraries[release].queue<Work>(store, 'jobs', OPTIONS) };
  };
  const producers = { old: await open('old'), new: await open('new') };
  const done: { readonly id: string; readonly name: string; readonly by: Release }[] = [];
  const faults: string[] = [];
  const work = (by: Release, jobs: Queue<Work>) =>
    jobs.work(
      ({ id, attempt, payload: { name, failsOnce, runAtMs = 0 } }: Job<Work>) => {
        if (Date.now() < runAtMs - TOLERANCE_MS) faults.push(`${name} ran early`);
        if (attempt > (failsOnce ? 2 : 1)) faults.push(`${name} has the attempt ${attempt}`);
        if (failsOnce && attempt === 1) throw new Error('once');
        done.push({ id, name, by });
      },
      {
        concurrency: 2,
        onError(error) {
          const { message, retryable } = error as KvError;
          if (message !== 'once' && !retryable) faults.push(`${by} worker: ${message}`);
        },
      },
    );

  let phases = 0;
  /** Each release adds jobs, keeps its own schedules, and changes one that the other has written last. */
  async function produce(): Promise<void> {
    const phase = ++phases;
    const names: string[] = [];
    const named = (what: string): Work => ({ name: names[names.push(`${what} in phase ${phase}`) - 1]! });
    for (const [at, release] of RELEASES.entries()) {
      const { jobs } = producers[release];
      const runAtMs = Date.now() + RUN_AFTER_MS;
      await jobs.enqueue({ ...named(`${release} retry`), failsOnce: true });
      await jobs.enqueue({ ...named(`${release} date`), runAtMs }, { runAt: runAtMs, priority: phase % 2 });
      await jobs.enqueue(named(`${release} own id`), { id: `${release} ${phase}`, delayMs: 30 });
      await jobs.schedule(`${release} interval`, named(`${release} interval`), { everyMs: 400 });
      await jobs.schedule(`${release} pattern`, named(`${release} pattern`), { cron: '* * * * * *' });
      const rule = Math.floor(phase / 2) % 2 === at ? { cron: '* * * * * *' } : { everyMs: 300 + at };
      const shared = `shared ${(phase + at) % 2}`;
      await jobs.schedule(shared, named(shared), rule);
    }
    const missing = (): string[] => names.filter((name) => !done.some((job) => job.name === name));
    await until(() => missing().length === 0, `phase ${phase}`, LIMIT_MS).catch((cause: unknown) => {
      throw new Error(`not done: ${missing().join(', ')}; faults: ${faults.join(', ')}`, { cause });
    });
  }

  /** Lets one worker do everything. A new one may be confined to one member. */
  async function workAlone(release: Release, through?: RollingMember): Promise<void> {
    const { store, jobs } = await open(release, through);
    const worker = work(release, jobs);
    await produce();
    await worker.close();
    await store.close();
  }

  const first = await cluster.leader();
  const [second, third] = cluster.members.filter((member) => member !== first) as [
    RollingMember,
    RollingMember,
  ];
  for (const through of [first, third]) await workAlone('new', through);
  await cluster.restartWith(second, undefined);
  assert.is(await cluster.leader(), first);
  await workAlone('new', second);
  await cluster.admin.moveLeader(second.id);
  await workAlone('old');
  for (const through of [second, third]) await workAlone('new', through);
  assert.is(await cluster.leader(), second);

  // These stay through changes of the leader's release, and through restarts.
  const workers = RELEASES.map((release) => work(release, producers[release].jobs));
  for (const leader of [first, second, third])
    await Promise.all([produce(), cluster.admin.moveLeader(leader.id)]);
  for (const member of [first, third]) await Promise.all([produce(), cluster.restartWith(member, undefined)]);
  const from = done.length;
  const haveBothWorked = (): boolean => new Set(done.slice(from).map(({ by }) => by)).size === 2;
  await until(() => produce().then(haveBothWorked), 'both workers', LIMIT_MS);

  const { jobs, store } = producers.new;
  const schedules = await jobs.schedules();
  assert.is(schedules.length, 6);
  for (const [at, { name }] of schedules.entries())
    assert.ok(await producers[RELEASES[at % 2]!].jobs.unschedule(name));
  const stored = store.withPrefix(['queue', 'jobs']);
  for (const section of ['value', 'due'])
    await until(
      async () => (await stored.count({ prefix: [section] })) === 0,
      `no ${section} keys`,
      LIMIT_MS,
    );
  await Promise.all(workers.map((worker) => worker.close()));
  assert.equal(faults, []);
  assert.equal(
    done.filter(({ id }, at) => done.findIndex((job) => job.id === id) < at),
    [],
  );
  await Promise.all(RELEASES.map((release) => producers[release].store.close()));
  await cluster.close();
});

test.after(() => killAll());

test.run();
