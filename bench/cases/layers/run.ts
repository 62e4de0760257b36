/** The layers above the store, each beside what an application would use without it. */
import { join } from 'node:path';
import { jsonCodec, open } from 'kvorum';
import { mirror } from 'kvorum/mirror';
import { LatencyHistogram } from '../../harness/latency.ts';
import { loadRound, type Operation, type Round } from '../../harness/load.ts';
import type { BenchOptions, BenchRun, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';
import { takeTurns } from '../applications/turns.ts';
import { REDIS_SECTIONS } from './beside_redis/rows.ts';
import { measureBesideRedis } from './beside_redis/run.ts';
import { measureBlockedGroups } from './blocked_groups.ts';
import { measureCache } from './cache.ts';
import { measureSchedules } from './schedules.ts';

const KEYS = Array.from({ length: 1_000 }, (_, n) => `key/${String(n).padStart(8, '0')}`);

const SECTIONS: Readonly<Record<string, BenchRun>> = {
  transaction: measureTransaction,
  mirror: measureMirror,
  groups: measureBlockedGroups,
  cache: measureCache,
  schedules: measureSchedules,
};
export const LAYER_SECTIONS = [...REDIS_SECTIONS, ...Object.keys(SECTIONS)];

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  await measureBesideRedis(emit, options);
  // The other sections have no rows to choose, so with `--row` they run only if they are named.
  if (options.rowWords.length > 0 && options.sections.length === 0) return;
  for (const [name, measure] of Object.entries(SECTIONS))
    if (options.sections.length === 0 || options.sections.includes(name)) await measure(emit, options);
}

async function openFilled(options: BenchOptions, name: string) {
  const path = join(options.directory, name);
  const store = await open({ path, codec: jsonCodec<number>(), config: kvorumConfig('os') });
  await store.batch(KEYS.map((key) => ({ type: 'put', key, value: 1 })));
  return store;
}

async function measureTransaction(emit: Emit, options: BenchOptions): Promise<void> {
  await using store = await openFilled(options, 'transaction');
  const pairOf = (n: number) => [KEYS[n % KEYS.length]!, KEYS[(n + 7) % KEYS.length]!] as const;
  const peers: Record<string, Operation> = {
    kvorum: (n) =>
      store.transaction(async (tx) => {
        const [from, to] = pairOf(n);
        const debit = (await tx.get(from))!;
        const credit = (await tx.get(to))!;
        tx.put(from, debit - 1);
        tx.put(to, credit + 1);
      }),
    async 'by hand'(n) {
      const [from, to] = pairOf(n);
      const debit = (await store.getEntry(from))!;
      const credit = (await store.getEntry(to))!;
      const { succeeded } = await store.txn({
        compare: [
          { key: from, modRevision: debit.modRevision },
          { key: to, modRevision: credit.modRevision },
        ],
        then: [
          { type: 'put', key: from, value: debit.value - 1 },
          { type: 'put', key: to, value: credit.value + 1 },
        ],
      });
      if (!succeeded) throw new Error('a transaction without contention failed');
    },
  };
  const turns = Object.entries(peers).map(
    ([peer, one]) => [peer, () => loadRound(1, options.seconds, one)] as const,
  );
  await warmUpTurns('embedded', turns);
  await takeTurns(emit, options.rounds, 'transaction', 'embedded, 2 reads and 2 writes', turns);
}

async function measureMirror(emit: Emit, options: BenchOptions): Promise<void> {
  await using store = await openFilled(options, 'mirror');
  await using copy = await mirror(store, 'key/');
  const map = new Map(copy.entries());
  // Two loops, so that each call site sees one receiver.
  const passes = {
    kvorum(): number {
      let sum = 0;
      for (const key of KEYS) sum += copy.get(key)!;
      return sum;
    },
    'js-map'(): number {
      let sum = 0;
      for (const key of KEYS) sum += map.get(key)!;
      return sum;
    },
  };
  const round = async (pass: () => number): Promise<Round> => {
    const { opsPerSecond } = await loadRound(1, options.seconds, async (n) => {
      if (pass() !== KEYS.length) throw new Error('a value is missing');
      // A mirror stays fresh only while the event loop turns.
      if (n % 256 === 0) await new Promise(setImmediate);
    });
    return { opsPerSecond: opsPerSecond * KEYS.length, latency: new LatencyHistogram() };
  };
  const turns = Object.entries(passes).map(([peer, pass]) => [peer, () => round(pass)] as const);
  await warmUpTurns('embedded', turns);
  await takeTurns(emit, options.rounds, 'mirror get', `${KEYS.length} keys`, turns);
}
