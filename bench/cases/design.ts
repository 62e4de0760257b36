/**
 * The README's short cases in a few minutes: beside etcd and Redis, if those are installed, and beside LMDB.
 * Then the four rates that Kvorum's design has as its targets, beside Kvorum's and the floor's.
 */
import { randomBytes } from 'node:crypto';
import { loadCount, loadRound, makeValues, type Operation, VALUE_BYTES } from '../harness/load.ts';
import type { BenchOptions, BenchResult, Emit } from '../harness/result.ts';
import { serverWarmUpSeconds, WARM_UP_VARIABLE } from '../harness/warm_up.ts';
import { startEtcd } from '../peers/etcd_cluster.ts';
import { startKvorum } from '../peers/kvorum_cluster.ts';
import { startRedis } from '../peers/redis.ts';
import { takeTurns } from './applications/turns.ts';
import { TARGET } from './design_table.ts';
import { runSection } from './engine/run.ts';

type Claim = Pick<BenchResult, 'opsPerSecond' | 'p50Us' | 'p95Us' | 'p99Us'>;

const MIXED = 'embedded mixed 8 threads';
const GETS: Claim = { opsPerSecond: 500e3, p50Us: 1.1, p95Us: 3, p99Us: 5.5 };
/** Each row's name, its case in the group `engine`, and the claim. */
const ROWS: readonly (readonly [name: string, engineCase: string, claim: Claim])[] = [
  [
    'puts, one after another',
    'embedded put os',
    { opsPerSecond: 200e3, p50Us: 5.3, p95Us: 15.2, p99Us: 23.4 },
  ],
  ['first gets', 'embedded first get 100k', GETS],
  ['repeated gets', 'embedded repeated get 100k', GETS],
  ['eight threads, 80 % gets', MIXED, { opsPerSecond: 300e3, p95Us: 5 }],
  ['puts in batches of ten', 'embedded batch10', { opsPerSecond: 120e3 }],
];
/** The cases beside LMDB, by their names in the group `engine`. */
const LMDB_ROWS = {
  'embedded put os': 'embedded, puts without fsync',
  'embedded first get 100k': 'embedded, first gets',
  'embedded repeated get 100k': 'embedded, repeated gets',
};
const LONG_CASES =
  "\nThe README's other rows take minutes each: npm run bench -- aged, steady or failover --etcd.";

const SERVER_KEYS = 10_000;
const MANY_CALLERS = { 1: 64, 3: 256 };

interface Client {
  put(key: string, value: Buffer): Promise<unknown>;
  get(key: string): Promise<Uint8Array | null | undefined>;
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const warmUpSeconds = serverWarmUpSeconds();
  const etcd = await startEtcd(options);
  try {
    const client: Client | undefined = etcd && {
      put: (key, value) => etcd.client.put(Buffer.from(key), value),
      get: (key) => etcd.client.get(Buffer.from(key)),
    };
    if (client !== undefined) await compare(emit, options, 3, 'etcd', client);
  } finally {
    await etcd?.stop();
  }
  const redis = await startRedis(options, 'fsync');
  try {
    if (redis !== undefined) await compare(emit, options, 1, 'redis', await redis.connect('tcp'));
  } finally {
    await redis?.stop();
  }
  // The processes of the embedded cases read it. Their usual warm-up could take half of the three minutes.
  process.env[WARM_UP_VARIABLE] = String(warmUpSeconds / 3);
  await measureEmbedded(emit, options).finally(() => (process.env[WARM_UP_VARIABLE] = String(warmUpSeconds)));
  options.log(LONG_CASES);
}

async function measureEmbedded(emit: Emit, options: BenchOptions): Promise<void> {
  const sections = [
    await runSection('small', ['kvorum', 'lmdb', 'floor'], options),
    await runSection('threads', ['kvorum', 'floor'], options, [MIXED]),
  ];
  const failures = sections.flatMap((section) => section.failures);
  if (failures.length > 0) throw new Error(failures.join('\n'));
  const rows = sections.flatMap((section) => section.rows);
  const emitCase = (name: string, engineCase: string, peers: readonly string[]): void => {
    for (const peer of peers)
      emit({ ...rows.find((row) => row.case === engineCase && row.peer === peer)!, case: name });
  };
  for (const [engineCase, name] of Object.entries(LMDB_ROWS)) emitCase(name, engineCase, ['kvorum', 'lmdb']);
  for (const [name, engineCase, claim] of ROWS) {
    emit({ peer: TARGET, case: name, ...claim });
    emitCase(name, engineCase, ['kvorum', 'floor']);
  }
}

async function compare(
  emit: Emit,
  options: BenchOptions,
  count: 1 | 3,
  peer: string,
  client: Client,
): Promise<void> {
  const values = makeValues(randomBytes).map((value) => Buffer.from(value));
  const many = MANY_CALLERS[count];
  const keyOf = (n: number): string => `key/${(n * 7_919) % SERVER_KEYS}`;
  const operationsOf = (one: Client): Record<'puts' | 'gets', Operation> => ({
    puts: (n) => one.put(keyOf(n), values[n % values.length]!),
    async gets(n) {
      if ((await one.get(keyOf(n)))?.length !== VALUE_BYTES) throw new Error('a value is missing');
    },
  });
  const kvorum = await startKvorum(options, { count });
  try {
    const sides = Object.entries({ kvorum: operationsOf(kvorum.store), [peer]: operationsOf(client) });
    // One warm-up of a fixed length serves all cases, to keep the run short.
    const warmUpSeconds = serverWarmUpSeconds();
    for (const [, { puts, gets }] of sides) {
      await loadCount(many, SERVER_KEYS, puts);
      if (warmUpSeconds > 0) await loadRound(many, warmUpSeconds, (n) => (n % 2 ? puts : gets)(n));
    }
    for (const call of ['puts', 'gets'] as const)
      for (const callers of [1, many])
        await takeTurns(
          emit,
          options.rounds,
          `${count === 1 ? 'one node' : 'three nodes'}, ${call === 'puts' ? 'synced puts' : call} by ${callers}`,
          '',
          sides.map(([name, calls]) => [name, () => loadRound(callers, options.seconds / 6, calls[call])]),
        );
  } finally {
    await kvorum.stop();
  }
}
