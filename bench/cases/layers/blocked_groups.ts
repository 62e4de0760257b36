/**
 * A job beside `--keys` groups whose seats are taken, and beside ten. Each of those groups has a claimed job
 * and a waiting one. The timed job has a free group, and is added, claimed and acknowledged by one caller.
 */
import { join } from 'node:path';
import { open } from 'kvorum';
import { type Queue, queue } from 'kvorum/queue';
import { loadRound } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';
import { type Turn, takeTurns } from '../applications/turns.ts';

const FEW_GROUPS = 10;
const GROUPS_PER_BATCH = 500;
const DAY_MS = 86_400_000;

/** Each group's first job keeps its seat while it waits a day for its retry. */
async function block(jobs: Queue<number>, groups: number): Promise<void> {
  const blocked = Promise.withResolvers<void>();
  let left = groups;
  await using _ = jobs.work(
    async (job) => {
      await job.fail('blocked', { delayMs: DAY_MS });
      if (--left === 0) blocked.resolve();
    },
    { concurrency: 256, onError: blocked.reject },
  );
  for (let from = 0; from < groups; from += GROUPS_PER_BATCH) {
    const length = 2 * Math.min(GROUPS_PER_BATCH, groups - from);
    await jobs.enqueueMany(Array.from({ length }, (_, n) => ({ payload: 0, group: `${from + (n >> 1)}` })));
  }
  await blocked.promise;
}

export async function measureBlockedGroups(emit: Emit, options: BenchOptions): Promise<void> {
  await using stores = new AsyncDisposableStack();
  const turns: Turn[] = [];
  for (const [peer, groups] of [
    ['kvorum', options.keys],
    ['ten groups', FEW_GROUPS],
  ] as const) {
    const store = stores.use(await open({ path: join(options.directory, peer), config: kvorumConfig('os') }));
    const jobs = queue<number>(store, 'jobs');
    await block(jobs, groups);
    const one = async (n: number): Promise<void> => {
      await jobs.enqueue(n, { group: 'free' });
      const job = await jobs.claim({ waitMs: 60_000 });
      if (job?.payload !== n) throw new Error('the claim returned another job');
      await job.ack();
    };
    turns.push([peer, () => loadRound(1, options.seconds, one)]);
  }
  await warmUpTurns('embedded', turns);
  await takeTurns(
    emit,
    options.rounds,
    'job beside many blocked groups',
    `embedded, ${options.keys} groups`,
    turns,
  );
}
