/**
 * Jobs through one node beside BullMQ on Redis, both syncing every write.
 *
 * A round enqueues jobs one by one from several callers, while 8 workers, each with its own connection, run
 * one job at a time. It ends when every job has run. Both systems delete finished jobs, except
 * in `jobs with results`. BullMQ has no groups, so the cases with groups stand beside its plain jobs.
 * A round of `job pickup` times single jobs, from the call that adds one to the start of an idle handler.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { Queue as BullQueue, Worker as BullWorker } from 'bullmq';
import { connect } from 'kvorum';
import { queue } from 'kvorum/queue';
import { LatencyHistogram, median } from '../../harness/latency.ts';
import { loadCount, type Operation, type Round } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { startKvorum } from '../../peers/kvorum_cluster.ts';
import { startRedis } from '../../peers/redis.ts';
import { takeTurns } from '../applications/turns.ts';

const WORKERS = 8;
const PRODUCERS = 16;
const WIDE_CONCURRENCY = 16;
/** A round has this many jobs for each of its nominal seconds. */
const JOBS_PER_SECOND = 2_000;
/** The untimed jobs go through in large batches, which leave the same deleted keys behind. */
const AGING_BATCH = 1_000;
const AGING_CONCURRENCY = 256;
const PICKUPS_PER_SECOND = 100;
/** Lets the last job's result be written, and its worker wait again. */
const IDLE_MS = 5;
const PAYLOAD = { to: 'ann@example.com', text: 'x'.repeat(64) };

const KEEP_DONE_SECONDS = 3_600;
const RESULT = { status: 200 };

/** Counts the jobs that have run. */
export class Progress {
  lastRunMs = 0;
  #left = 0;
  #end = { resolve: (): void => undefined, reject: (_: unknown): void => undefined };

  readonly handler = async (_work: unknown): Promise<unknown> => {
    this.lastRunMs = performance.now();
    if (--this.#left === 0) this.#end.resolve();
    return RESULT;
  };
  readonly onError = (error: unknown): void => this.#end.reject(error);

  async run(jobs: number, produce: () => Promise<unknown>): Promise<void> {
    if (this.#left !== 0) throw new Error('a job ran twice');
    this.#left = jobs;
    await Promise.all([new Promise<void>((resolve, reject) => (this.#end = { resolve, reject })), produce()]);
  }
}

export async function measureJobs(emit: Emit, options: BenchOptions): Promise<void> {
  const cleanUps: (() => unknown)[] = [];
  const jobs = Math.ceil(JOBS_PER_SECOND * options.seconds);
  const progress = new Progress();
  const { handler, onError } = progress;
  const round = (enqueue: Operation) => async (): Promise<Round> => {
    const startMs = performance.now();
    await progress.run(jobs, () => loadCount(PRODUCERS, jobs, enqueue));
    return { opsPerSecond: (jobs * 1_000) / (performance.now() - startMs), latency: new LatencyHistogram() };
  };
  const pickups = (enqueue: Operation) => async (): Promise<Round> => {
    const latency = new LatencyHistogram();
    const times: number[] = [];
    while (times.length < PICKUPS_PER_SECOND * options.seconds) {
      await sleep(IDLE_MS);
      const startMs = performance.now();
      await progress.run(1, () => loadCount(1, 1, enqueue));
      times.push(progress.lastRunMs - startMs);
      latency.recordMs(times.at(-1)!);
    }
    return { opsPerSecond: 1_000 / median(times), latency };
  };
  try {
    const node = await startKvorum(options, { count: 1 });
    cleanUps.push(() => node.stop());
    const mails = queue(node.store, 'mails');
    const stores = await Promise.all(Array.from({ length: WORKERS }, () => connect(node.options)));
    cleanUps.push(() => Promise.all(stores.map((store) => store.close())));
    let concurrency = 1;
    const startWorkers = () =>
      stores.map((store) => queue(store, 'mails').work(handler, { concurrency, onError }));
    const bullWorkers: BullWorker[] = [];
    let [groups, added, keepsResults] = [0, 0, false];
    const peers: [string, Operation][] = [
      [
        'kvorum',
        () => mails.enqueue(PAYLOAD, groups > 0 ? { group: `tenant ${added++ % groups}` } : undefined),
      ],
    ];

    const redis = await startRedis(options, 'fsync');
    if (redis !== undefined) {
      cleanUps.push(() => redis.stop());
      const connection = { host: '127.0.0.1', port: redis.port };
      const bull = new BullQueue('mails', { connection, defaultJobOptions: { removeOnComplete: true } });
      const workers = stores.map(() => new BullWorker('mails', handler, { connection }).on('error', onError));
      bullWorkers.push(...workers);
      cleanUps.push(() => Promise.all([bull, ...workers].map((one) => one.close())));
      const keeping = { removeOnComplete: { age: KEEP_DONE_SECONDS } };
      peers.push(['bullmq', () => bull.add('mail', PAYLOAD, keepsResults ? keeping : undefined)]);
    }
    const measure = async (name: string, note: string, roundOf = round): Promise<void> => {
      const turns = peers.map(([peer, enqueue]) => [peer, roundOf(enqueue)] as const);
      const workers = startWorkers();
      for (const worker of bullWorkers) worker.concurrency = concurrency;
      await warmUpTurns('server', turns);
      await takeTurns(emit, options.rounds, name, `one node, fsync, ${WORKERS} workers${note}`, turns);
      await Promise.all(workers.map((worker) => worker.close()));
    };
    await measure('jobs', '');
    await measure('job pickup', '; the rate is that of the median job', pickups);
    for (groups of [10, 20_000]) await measure(`jobs in ${groups} groups`, "; beside BullMQ's plain jobs");
    [groups, keepsResults] = [0, true];
    await mails.setRules({ keepDoneMs: KEEP_DONE_SECONDS * 1_000 });
    await measure('jobs with results', '');
    keepsResults = false;
    await mails.setRules({ keepDoneMs: null });
    concurrency = WIDE_CONCURRENCY;
    await measure(`jobs, ${concurrency} at a time`, '');
    concurrency = 1;

    const aging = mails.work(handler, { concurrency: AGING_CONCURRENCY, onError });
    for (let left = options.largeKeys; left > 0; left -= AGING_BATCH) {
      const count = Math.min(left, AGING_BATCH);
      await progress.run(count, () =>
        node.store.transaction((tx) => {
          for (let n = 0; n < count; n++) mails.in(tx).enqueue(PAYLOAD);
        }),
      );
    }
    await aging.close();
    await measure('jobs later', `; Kvorum after ${options.largeKeys} more jobs`);
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}
