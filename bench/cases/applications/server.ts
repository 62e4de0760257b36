/** One node beside Redis, both syncing every write: a counter, gets, puts and ranges. */
import { randomBytes } from 'node:crypto';
import { connect } from 'kvorum';
import { loadCount, loadRound, makeValues, type Operation, VALUE_BYTES } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { startKvorum } from '../../peers/kvorum_cluster.ts';
import { startRedis } from '../../peers/redis.ts';
import { type Turn, takeTurns } from './turns.ts';

const COUNTER_CLIENTS = 16;
const CALLERS = 64;
const RANGE_CALLERS = 16;
const RANGE_ENTRIES = 50;
const MAX_KEYS = 100_000;

/** Gives each call a client of its own. REQUIRES: no more calls at once than clients. */
function onIdleClient<Client>(
  clients: readonly Client[],
  call: (client: Client) => Promise<unknown>,
): Operation {
  const idle = [...clients];
  return async () => {
    const client = idle.pop()!;
    await call(client);
    idle.push(client);
  };
}

export async function measureServer(emit: Emit, options: BenchOptions): Promise<void> {
  const cleanUps: (() => unknown)[] = [];
  const keys = Math.min(MAX_KEYS, options.keys);
  const values = makeValues(randomBytes).map((value) => Buffer.from(value));
  const keyOf = (n: number): string => `key/${String((n * 7_919) % keys).padStart(8, '0')}`;
  const valueAt = (n: number): Buffer => values[n % values.length]!;
  const checkValue = (value: Uint8Array | null | undefined): void => {
    if (value?.length !== VALUE_BYTES) throw new Error('a value is missing');
  };
  const measure = async (
    name: string,
    callers: number,
    peers: Record<string, Operation | undefined>,
  ): Promise<void> => {
    const turns = Object.entries(peers).flatMap(([peer, operation]): Turn[] =>
      operation === undefined ? [] : [[peer, () => loadRound(callers, options.seconds, operation)]],
    );
    await warmUpTurns('server', turns);
    await takeTurns(emit, options.rounds, name, 'one node, fsync', turns);
  };
  try {
    const node = await startKvorum(options, { count: 1 });
    cleanUps.push(() => node.stop());
    const stores = await Promise.all(Array.from({ length: COUNTER_CLIENTS }, () => connect(node.options)));
    cleanUps.push(() => Promise.all(stores.map((store) => store.close())));
    const server = await startRedis(options, 'fsync');
    cleanUps.push(() => server?.stop());
    const clients = server && (await Promise.all(stores.map(() => server.connect('tcp'))));
    await measure(`counter ${COUNTER_CLIENTS} clients`, COUNTER_CLIENTS, {
      kvorum: onIdleClient(stores, (store) => store.increment('counter')),
      redis: clients && onIdleClient(clients, (client) => client.increment('counter')),
    });
    const { store } = node;
    const redis = clients?.[0];
    const puts = {
      kvorum: (n: number) => store.put(keyOf(n), valueAt(n)),
      redis: redis && ((n: number) => redis.put(keyOf(n), valueAt(n))),
    };
    for (const put of Object.values(puts)) if (put !== undefined) await loadCount(CALLERS, keys, put);
    for (const callers of [1, CALLERS])
      await measure(`server get ${callers}`, callers, {
        kvorum: (n) => store.get(keyOf(n)).then(checkValue),
        redis: redis && ((n) => redis.get(keyOf(n)).then(checkValue)),
      });
    await measure(`server range ${RANGE_CALLERS}`, RANGE_CALLERS, {
      async kvorum(n) {
        const { entries } = await store.range({ start: keyOf(n), end: 'key0', limit: RANGE_ENTRIES });
        checkValue(entries.at(-1)?.value);
      },
    });
    for (const callers of [1, CALLERS]) await measure(`server put ${callers}`, callers, puts);
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}
