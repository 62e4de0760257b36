/** The rows' work on any version of Kvorum. */
import { pathToFileURL } from 'node:url';
import type * as Kvorum from 'kvorum';
import type * as Limiter from 'kvorum/limiter';
import type * as Log from 'kvorum/log';
import type * as Queue from 'kvorum/queue';
import { openVersion } from '../../../harness/versions.ts';
import type { Progress } from './progress.ts';
import { COUNTERS, HOUR_MS, type Payload, type System, TEXT, WORKERS } from './rows.ts';
import type { KvorumTask } from './task.ts';

/** The untimed jobs go through in large batches, which leave the same deleted keys behind. */
const AGING_BATCH = 1_000;
const AGING_CONCURRENCY = 256;

export async function openKvorum(
  { library, directory, endpoints, agingJobs }: KvorumTask,
  progress: Progress,
  cleanUps: AsyncDisposableStack,
): Promise<System> {
  const load = (name: string) => import(new URL(`${name}.js`, pathToFileURL(library)).href);
  const { connect }: typeof Kvorum = await load('index');
  const { queue }: typeof Queue = await load('queue');
  const { log }: typeof Log = await load('log');
  const { rateLimit }: typeof Limiter = await load('limiter');
  const embedded = endpoints ? undefined : cleanUps.use(await openVersion(library, directory, 'fsync'));
  const dial = async (): Promise<Kvorum.Store> =>
    embedded ?? cleanUps.use(await connect({ endpoints: endpoints! }));
  const store = await dial();
  const workerStores = await Promise.all(Array.from({ length: WORKERS }, dial));

  const { handle, onError } = progress;
  const mail = (n: number) => ({ to: 'ann@example.com', text: TEXT, n });
  const work = (own: Kvorum.Store, name: string, concurrency: number) =>
    queue<Payload>(own, name).work((job) => handle(job.payload, job.group), { concurrency, onError });
  const age = async (name: string): Promise<void> => {
    const mails = queue<Payload>(store, name);
    await using _ = work(store, name, AGING_CONCURRENCY);
    for (let left = agingJobs; left > 0; left -= AGING_BATCH) {
      const count = Math.min(left, AGING_BATCH);
      await progress.run(count, (first) =>
        store.transaction((tx) => {
          for (let n = 0; n < count; n++) mails.in(tx).enqueue(mail(first + n));
        }),
      );
    }
  };
  const logOf = (own: Kvorum.Store, name: string) =>
    log<Payload & { text: string }>(own, name, { keepMs: HOUR_MS });
  const appendTo = (name: string) => {
    const events = logOf(store, name);
    return (n: number) => events.append({ n, text: TEXT });
  };
  const rule = { limit: 1e9, windowMs: 60_000 };

  return {
    async jobs({ concurrency = 1, groups, keepsResults, isAged }) {
      const name = keepsResults ? 'kept' : 'mails';
      const mails = queue<Payload>(store, name);
      if (keepsResults) await mails.setRules({ keepDoneMs: HOUR_MS });
      if (isAged) await age(name);
      const workers = workerStores.map((own) => work(own, name, concurrency));
      return {
        call: (n) => mails.enqueue(mail(n), groups ? { group: `tenant ${n % groups}` } : undefined),
        async [Symbol.asyncDispose]() {
          await Promise.all(workers.map((worker) => worker.close()));
          if (Object.values(await mails.length()).some(Boolean)) throw new Error('jobs are left');
        },
      };
    },
    append: async () => ({ call: appendTo('appended') }),
    async consume() {
      const consumer = logOf(workerStores[0]!, 'consumed').consume(
        'totals',
        (entries, tx) => {
          for (const { value } of entries) void handle(value, 'log');
          tx.add('total', { by: entries.length });
        },
        { onError },
      );
      return { call: appendTo('consumed'), [Symbol.asyncDispose]: () => consumer.close() };
    },
    increment: async () => ({ call: (n) => store.increment(`counter ${n % COUNTERS}`) }),
    async rateLimit() {
      // An append raises the feature level, which the limiter uses but does not raise.
      await appendTo('appended')(0);
      return {
        async call(n) {
          if (!(await rateLimit(store, `user ${n % COUNTERS}`, rule)).allowed) throw new Error('refused');
        },
      };
    },
  };
}
