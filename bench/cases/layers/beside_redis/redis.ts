/**
 * The rows' work on Redis: BullMQ, a stream, `INCR` and rate-limiter-flexible, all through ioredis.
 *
 * Each row has the faster setting of ioredis's automatic pipelining. It gains up to an eighth for concurrent
 * appends and increments, and loses as much or more for BullMQ, the limiter and a lone caller.
 */
import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import type { Progress } from './progress.ts';
import { COUNTERS, HOUR_MS, type Payload, type System, TEXT, WORKERS } from './rows.ts';

/** As many entries as a consumer of Kvorum takes by default. */
const BATCH = 100;

/** Runs until its connection is closed. */
async function consumeStream(redis: Redis, { handle }: Progress): Promise<never> {
  for (;;) {
    const from = ['COUNT', BATCH, 'BLOCK', 0, 'STREAMS', 'consumed', '>'] as const;
    const entries = (await redis.xreadgroup('GROUP', 'totals', 'one', ...from))?.[0]?.[1] ?? [];
    for (const [, fields] of entries) void handle(JSON.parse(fields![1]!), 'log');
    await redis
      .multi()
      .incrby('total', entries.length)
      .xack('consumed', 'totals', ...entries.map(([id]) => id))
      .exec();
  }
}

export function openRedis(port: number, progress: Progress, cleanUps: AsyncDisposableStack): System {
  const connection = { host: '127.0.0.1', port };
  const dial = (enableAutoPipelining: boolean): Redis =>
    cleanUps.adopt(new Redis({ ...connection, enableAutoPipelining }), (one) => one.disconnect());
  const [plain, pipelined] = [dial(false), dial(true)];
  const appendTo = (redis: Redis, name: string) => (n: number) =>
    redis.xadd(name, '*', 'value', JSON.stringify({ n, text: TEXT }));
  return {
    async jobs({ concurrency = 1, keepsResults }) {
      const removeOnComplete = keepsResults ? { age: HOUR_MS / 1_000 } : true;
      const mails = new Queue('mails', { connection, defaultJobOptions: { removeOnComplete } });
      const workers = Array.from({ length: WORKERS }, () =>
        new Worker<Payload>('mails', (job) => progress.handle(job.data), { connection, concurrency }).on(
          'error',
          progress.onError,
        ),
      );
      return {
        call: (n) => mails.add('mail', { to: 'ann@example.com', text: TEXT, n }),
        [Symbol.asyncDispose]: async () =>
          void (await Promise.all([mails, ...workers].map((one) => one.close()))),
      };
    },
    append: async ({ callers }) => ({ call: appendTo(callers === 1 ? plain : pipelined, 'appended') }),
    async consume() {
      await plain.xgroup('CREATE', 'consumed', 'totals', '$', 'MKSTREAM');
      const reader = new Redis(connection);
      let isClosed = false;
      consumeStream(reader, progress).catch((error: unknown) => isClosed || progress.onError(error));
      return {
        call: appendTo(pipelined, 'consumed'),
        async [Symbol.asyncDispose]() {
          isClosed = true;
          reader.disconnect();
        },
      };
    },
    increment: async () => ({ call: (n) => pipelined.incr(`counter ${n % COUNTERS}`) }),
    async rateLimit() {
      const limiter = new RateLimiterRedis({ storeClient: plain, points: 1e9, duration: 60 });
      return { call: (n) => limiter.consume(`user ${n % COUNTERS}`) };
    },
  };
}
