/**
 * What applications do: YCSB, seeks and a queue on the embedded store beside LMDB, and a counter on one node
 * beside Redis. The peers run in this process and take turns, round by round.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { Redis } from 'ioredis';
import { connect } from 'kvorum';
import { findBinary, skippedLine } from '../../test/binaries.ts';
import { startKvorum } from '../kvorum_cluster.ts';
import { loadCount, loadRound, makeValues, type Operation, type Round, summarize } from '../load.ts';
import { eventually, freePorts, removeDirectory, startChild, stopChild } from '../processes.ts';
import type { BenchOptions, Emit } from '../result.ts';
import { ORDERED_STORES } from './stores.ts';
import { Application } from './workloads.ts';

const VALUE_SIZES = [100, 1024];
const EARLY_JOBS = 1_000;
/** The second look at the queue comes after this many jobs for each record. */
const JOBS_PER_RECORD = 2;
const TIMED_JOBS = 2_000;
const COUNTER_CLIENTS = 16;
const START_TIMEOUT_MS = 10_000;

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  for (const valueBytes of VALUE_SIZES) await measureEmbedded(emit, options, valueBytes);
  await measureCounter(emit, options);
}

type Turns = readonly (readonly [peer: string, round: () => Promise<Round>])[];

async function takeTurns(
  emit: Emit,
  rounds: number,
  name: string,
  note: string,
  turns: Turns,
): Promise<void> {
  const measured = turns.map((): Round[] => []);
  for (let round = 0; round < rounds; round++)
    for (const [i, [, measure]] of turns.entries()) measured[i]!.push(await measure());
  for (const [i, [peer]] of turns.entries()) emit(summarize(peer, name, measured[i]!, { note }));
}

async function measureEmbedded(emit: Emit, options: BenchOptions, valueBytes: number): Promise<void> {
  const { keys, rounds, seconds } = options;
  const values = makeValues(randomBytes, valueBytes);
  const directory = join(options.directory, String(valueBytes));
  const peers: (readonly [peer: string, application: Application])[] = [];
  const measure = (
    name: string,
    count: number,
    round: (one: Application) => Promise<Round>,
  ): Promise<void> => {
    const turns = peers.map(([peer, application]) => [peer, () => round(application)] as const);
    return takeTurns(emit, count, `${name}, ${valueBytes} B`, `${keys} records`, turns);
  };
  try {
    for (const [peer, open] of Object.entries(ORDERED_STORES)) {
      const application = new Application(await open(join(directory, peer)), keys, values);
      peers.push([peer, application]);
      await application.load(keys);
      await application.store.close();
      application.store = await open(join(directory, peer));
    }
    for (const name of Object.keys(peers[0]![1].steps))
      await measure(name, rounds, ({ steps }) => loadRound(1, seconds, steps[name]!));
    for (const jobs of [EARLY_JOBS, JOBS_PER_RECORD * keys]) {
      for (const [, application] of peers) while (application.jobsDone < jobs) await application.job();
      await measure(`queue after ${jobs} jobs`, rounds, (one) => loadCount(1, TIMED_JOBS, () => one.job()));
    }
  } finally {
    for (const [, { store }] of peers) await store.close();
    removeDirectory(directory);
  }
}

/** Each client has its own connection and one increment in flight. */
async function measureCounter(emit: Emit, options: BenchOptions): Promise<void> {
  const cleanUps: (() => unknown)[] = [];
  const turns: [string, () => Promise<Round>][] = [];
  const add = (peer: string, idle: Operation[]): void => {
    const increment = async (n: number): Promise<void> => {
      const client = idle.pop()!;
      await client(n);
      idle.push(client);
    };
    turns.push([peer, () => loadRound(COUNTER_CLIENTS, options.seconds, increment)]);
  };
  try {
    const node = await startKvorum(options, { count: 1 });
    cleanUps.push(() => node.stop());
    const stores = await Promise.all(Array.from({ length: COUNTER_CLIENTS }, () => connect(node.options)));
    cleanUps.push(() => Promise.all(stores.map((store) => store.close())));
    add(
      'kvorum',
      stores.map((store) => () => store.increment('counter')),
    );
    const clients = await startRedis(options, cleanUps);
    if (clients !== undefined)
      add(
        'redis',
        clients.map((client) => () => client.incr('counter')),
      );
    // An unreported round, in which the processes compile their code.
    for (const [, round] of turns) await round();
    await takeTurns(emit, options.rounds, `counter ${COUNTER_CLIENTS} clients`, 'one node, fsync', turns);
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}

/** Returns connected clients. If Redis is not installed, logs that and returns undefined. */
async function startRedis(options: BenchOptions, cleanUps: (() => unknown)[]): Promise<Redis[] | undefined> {
  const binary = findBinary('redis-server');
  if (binary === undefined) {
    options.log(skippedLine(['redis-server']));
    return undefined;
  }
  const [port = 0] = await freePorts(1);
  const place = ['--bind', '127.0.0.1', '--port', String(port), '--dir', options.directory];
  const durability = ['--appendonly', 'yes', '--appendfsync', 'always', '--save', ''];
  const server = startChild(binary, [...place, ...durability], join(options.directory, 'redis.log'));
  cleanUps.push(() => stopChild(server));
  const connectClient = async (): Promise<Redis> => {
    const client = new Redis({ host: '127.0.0.1', port, lazyConnect: true, retryStrategy: () => null });
    // The failed call reports the error, too.
    client.on('error', () => undefined);
    await client.connect();
    cleanUps.push(() => client.disconnect());
    return client;
  };
  return Promise.all(
    Array.from({ length: COUNTER_CLIENTS }, () => eventually(START_TIMEOUT_MS, connectClient)),
  );
}
