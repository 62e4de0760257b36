/** Tests a cache on three real nodes, under load, through a leader's kill and a restart of all nodes. */
// waits: for elections
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { connect, type Tuple } from '../../../src/index.ts';
import { cache } from '../../../src/layers/cache.ts';
import { killAll, servedCluster, statusOf } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually, until } from '../../support/waiting.ts';
import { entriesOf, fill, untilKeys } from './cache_lab.ts';

test.after(killAll);

const BOUND = { maxKeys: 200 };
const HOT_KEYS = 8;
const ROUNDS_PER_PHASE = 800;
const PHASE_LIMIT_MS = 60_000;
const FOREIGN: readonly Tuple[] = [
  ['cache', 'pages', 'notes'],
  ['cache', 'pages', 'evictables', 'own', 'k'],
  ['cache', 'plain', 'evictable', 'own', 'k'],
  ['orders', 1],
];

test('keeps its bound, other keys and acknowledged sets when the leader is killed', async () => {
  const cluster = await servedCluster(3);
  await cluster.startAll();
  const { endpoints } = cluster;
  await using store = await connect({ endpoints });
  await using second = await connect({ endpoints });
  for (const key of FOREIGN) await store.put(key, 'mine');
  const [writer, reader] = [cache<number>(store, 'pages', BOUND), cache<number>(second, 'pages', BOUND)];

  const stale: string[] = [];
  let [isLoading, rounds, hits, fillers] = [true, 0, 0, 0];
  const use = async (key: string): Promise<void> => {
    let [latest, acknowledged] = [0, 0];
    const check = async (read: () => Promise<number | undefined>): Promise<void> => {
      const [atLeast, value] = [acknowledged, await read()];
      if (value === undefined) return;
      hits++;
      if (value < atLeast) stale.push(`${key} is ${value} after the set of ${atLeast}`);
    };
    const round = async (): Promise<void> => {
      await writer.delete(key);
      // The result is out of date when it is stored, because the other client sets the key meanwhile.
      await reader.getOrSet(key, async () => {
        const computed = latest++;
        await writer.set(key, latest);
        acknowledged = latest;
        return computed;
      });
      await check(() => reader.get(key));
      await check(() => writer.getOrSet(key, () => latest));
      await writer.set(`filler${fillers++}`, 0);
      rounds++;
    };
    while (isLoading)
      await round().catch((error: unknown) => {
        if (!(error instanceof KvError && (error.retryable || error.maybeApplied))) throw error;
      });
  };
  const load = Promise.all(Array.from({ length: HOT_KEYS }, (_, n) => use(`hot${n}`)));
  const phase = (): Promise<unknown> => {
    const end = rounds + ROUNDS_PER_PHASE;
    return Promise.race([load, until(() => rounds >= end, 'the rounds of a phase', PHASE_LIMIT_MS)]);
  };
  try {
    await phase();
    const leader = await eventually('a leader', async () =>
      (await statusOf(endpoints)).find(({ role }) => role === 'leader'),
    );
    await cluster.stop(leader.id, 'SIGKILL');
    await phase();
    await cluster.start(leader.id);
    await phase();
  } finally {
    isLoading = false;
  }
  await load;
  assert.equal(stale, []);
  assert.ok(hits > 3 * ROUNDS_PER_PHASE, `${hits} hits`);
  await until(async () => (await store.count(entriesOf('pages'))) <= BOUND.maxKeys, 'the bound');

  await fill(writer, 0, 1_000);
  await Promise.all(cluster.members.map(({ id }) => cluster.stop(id, 'SIGKILL')));
  await cluster.startAll();
  // On a busy machine, the replay of the logs outlasts a call's usual timeout.
  await store.get(FOREIGN[0]!, { timeoutMs: PHASE_LIMIT_MS });
  await untilKeys(store, 'pages', BOUND.maxKeys);
  assert.equal(
    (await store.getMany(FOREIGN)).map(String),
    FOREIGN.map(() => 'mine'),
  );
});

test.run();
