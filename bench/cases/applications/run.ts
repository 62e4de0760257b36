/**
 * What applications do: YCSB, seeks and a queue on the embedded store beside LMDB and LevelDB, which run in
 * this process too; one node beside Redis; lists beside etcd; and the pauses of an embedded store.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { loadCount, loadRound, makeValues, type Round } from '../../harness/load.ts';
import { warmPageCache } from '../../harness/page_cache.ts';
import { removeDirectory } from '../../harness/processes.ts';
import type { BenchOptions, BenchRun, Emit } from '../../harness/result.ts';
import { warmUp } from '../../harness/warm_up.ts';
import { measureLists } from './lists.ts';
import { measurePauses } from './pauses.ts';
import { measureServer } from './server.ts';
import { ORDERED_STORES } from './stores.ts';
import { measureTupleKeys } from './tuple_keys.ts';
import { takeTurns } from './turns.ts';
import { Application } from './workloads.ts';

const EARLY_JOBS = 1_000;
const TIMED_JOBS = 2_000;

const SECTIONS: Readonly<Record<string, BenchRun>> = {
  ycsb100: (emit, options) => measureEmbedded(emit, options, 100),
  ycsb1024: (emit, options) => measureEmbedded(emit, options, 1024),
  tuples: measureTupleKeys,
  server: measureServer,
  lists: measureLists,
  pauses: measurePauses,
};
export const APPLICATION_SECTIONS = Object.keys(SECTIONS);

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  for (const [name, measure] of Object.entries(SECTIONS))
    if (options.sections.length === 0 || options.sections.includes(name)) await measure(emit, options);
}

async function measureEmbedded(emit: Emit, options: BenchOptions, valueBytes: number): Promise<void> {
  const { keys, rounds, seconds } = options;
  const values = makeValues(randomBytes, valueBytes);
  const directory = join(options.directory, String(valueBytes));
  const peers: (readonly [peer: string, application: Application])[] = [];
  const measure = async (
    name: string,
    count: number,
    round: (one: Application) => Promise<Round>,
  ): Promise<void> => {
    await warmPageCache(directory);
    const turns = peers.map(([peer, application]) => [peer, () => round(application)] as const);
    return takeTurns(emit, count, `${name}, ${valueBytes} B`, `${keys} records`, turns);
  };
  try {
    for (const [peer, open] of Object.entries(ORDERED_STORES)) {
      if (peer === 'classic-level' && options.peers !== 'all') continue;
      const application = new Application(await open(join(directory, peer)), keys, values);
      peers.push([peer, application]);
      const { opsPerSecond } = await loadCount(1, 1, () => application.load(keys));
      emit({ peer, case: `ycsb load, ${valueBytes} B`, opsPerSecond: opsPerSecond * keys });
      await application.store.close();
      application.store = await open(join(directory, peer));
    }
    const roundOf = (name: string) => (one: Application) => loadRound(1, seconds, one.steps[name]!);
    await measure('ycsb C after opening', rounds, roundOf('ycsb C'));
    for (const name of Object.keys(peers[0]![1].steps)) {
      for (const [, application] of peers) await warmUp('embedded', () => roundOf(name)(application));
      await measure(name, rounds, roundOf(name));
    }
    for (const jobs of [EARLY_JOBS, options.largeKeys]) {
      // LevelDB steps over every deleted job, and would take hours to get there.
      if (jobs > EARLY_JOBS) for (const [, { store }] of peers.splice(2)) await store.close();
      for (const [, application] of peers) while (application.jobsDone < jobs) await application.job();
      await measure(`queue after ${jobs} jobs`, rounds, (one) => loadCount(1, TIMED_JOBS, () => one.job()));
    }
  } finally {
    for (const [, { store }] of peers) await store.close();
    removeDirectory(directory);
  }
}
