/**
 * The log on one node beside a Redis stream, both syncing every write.
 *
 * In `log with a consumer`, a round ends when a consumer on its own connection has handled every entry. It
 * takes up to 100 at a time, and commits their count together with its position.
 */
import { Redis } from 'ioredis';
import { connect } from 'kvorum';
import { log } from 'kvorum/log';
import { LatencyHistogram } from '../../harness/latency.ts';
import { loadCount, loadRound, type Operation, type Round } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { startKvorum } from '../../peers/kvorum_cluster.ts';
import { startRedis } from '../../peers/redis.ts';
import { takeTurns } from '../applications/turns.ts';
import { Progress } from './jobs.ts';

const PRODUCERS = 16;
const ENTRIES_PER_SECOND = 10_000;
const BATCH = 100;
const KEEP = { keepMs: 3_600_000 };
const EVENT = { order: 7, text: 'x'.repeat(64) };

type Peer = readonly [peer: string, append: (name: string) => Promise<unknown>];

/** Runs until its connection is closed. */
async function consumeStream(redis: Redis, name: string, { handler }: Progress): Promise<never> {
  for (;;) {
    const streams = await redis.xreadgroup(
      'GROUP',
      'totals',
      'one',
      'COUNT',
      BATCH,
      'BLOCK',
      0,
      'STREAMS',
      name,
      '>',
    );
    const entries = streams?.[0]?.[1] ?? [];
    for (const [, fields] of entries) void handler(JSON.parse(fields![1]!));
    await redis
      .multi()
      .incrby('total', entries.length)
      .xack(name, 'totals', ...entries.map(([id]) => id))
      .exec();
  }
}

export async function measureLog(emit: Emit, options: BenchOptions): Promise<void> {
  await using cleanUps = new AsyncDisposableStack();
  const progress = new Progress();
  const node = cleanUps.adopt(await startKvorum(options, { count: 1 }), (one) => one.stop());
  const logs = new Map(['appended', 'consumed'].map((name) => [name, log(node.store, name, KEEP)]));
  const peers: Peer[] = [['kvorum', (name) => logs.get(name)!.append(EVENT)]];
  const consumed = log(cleanUps.use(await connect(node.options)), 'consumed', KEEP);
  cleanUps.use(
    consumed.consume(
      'totals',
      (entries, tx) => {
        for (const { value } of entries) void progress.handler(value);
        tx.add('total', { by: entries.length });
      },
      { onError: progress.onError },
    ),
  );
  const server = await startRedis(options, 'fsync');
  if (server !== undefined) {
    cleanUps.defer(() => server.stop());
    const dial = (): Redis => cleanUps.adopt(new Redis(server.port, '127.0.0.1'), (one) => one.disconnect());
    const redis = dial();
    await redis.xgroup('CREATE', 'consumed', 'totals', '$', 'MKSTREAM');
    consumeStream(dial(), 'consumed', progress).catch(progress.onError);
    peers.push(['redis', (name) => redis.xadd(name, '*', 'value', JSON.stringify(EVENT))]);
  }
  const measure = async (name: string, target: string, round: (append: Operation) => Promise<Round>) => {
    const turns = peers.map(([peer, append]) => [peer, () => round(() => append(target))] as const);
    await warmUpTurns('server', turns);
    await takeTurns(emit, options.rounds, name, 'one node, fsync', turns);
  };
  for (const callers of [1, PRODUCERS])
    await measure(`log append, by ${callers}`, 'appended', (append) =>
      loadRound(callers, options.seconds, append),
    );
  const count = Math.ceil(ENTRIES_PER_SECOND * options.seconds);
  await measure('log with a consumer', 'consumed', async (append) => {
    const startMs = performance.now();
    await progress.run(count, () => loadCount(PRODUCERS, count, append));
    return { opsPerSecond: (count * 1_000) / (performance.now() - startMs), latency: new LatencyHistogram() };
  });
}
