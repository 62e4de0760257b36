/**
 * A full cache, embedded and through one node, beside plain keys and Redis with `allkeys-lru`. All have the
 * same room for entries, store the same JSON, and sync every write.
 *
 * The hit rate is that of callers who set what they miss, with keys drawn by Zipf's law. Its note has the
 * number of entries, because Redis also counts its own memory, and Kvorum's bound is soft.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { Redis } from 'ioredis';
import { jsonCodec, open, type Store } from 'kvorum';
import { cache } from 'kvorum/cache';
import { loadCount, loadRound, type Operation, summarize } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';
import { startKvorum } from '../../peers/kvorum_cluster.ts';
import { startRedis } from '../../peers/redis.ts';
import { takeTurns } from '../applications/turns.ts';

const CALLERS = 64;
const KIB = 1024;
/** With the default of `--keys`, a cache has 32 MiB. */
const ROOM_BYTES_PER_KEY = 336;
/** Redis also counts the responses in flight. */
const MIN_ROOM_BYTES = 16 * KIB * KIB;
/** In the run for the hit rate: the keys that are asked for, and the calls, for each entry that fits. */
const [KEYS_PER_ENTRY, CALLS_PER_ENTRY] = [10, 10];
const ZIPF_EXPONENT = 0.99;

interface Peer {
  readonly name: string;
  get(key: string): Promise<unknown>;
  set(key: string, value: string): Promise<unknown>;
  /** Absent for plain keys, which are not evicted. */
  readonly count?: () => Promise<number>;
}

/** Scatters the keys, as those of an application are. */
const keyOf = (n: number): string => `page/${(Math.imul(n, 2_654_435_761) >>> 0).toString(36)}`;

function zipf(keys: number): () => number {
  let sum = 0;
  const sums = Float64Array.from({ length: keys }, (_, rank) => (sum += (rank + 1) ** -ZIPF_EXPONENT));
  return () => {
    const drawn = Math.random() * sum;
    let [low, high] = [0, keys - 1];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (sums[middle]! < drawn) low = middle + 1;
      else high = middle;
    }
    return low;
  };
}

function cachePeer(place: string, store: Store, maxBytes: number): Peer {
  const { get, set } = cache(store, 'pages', { maxBytes });
  return { name: place, get, set, count: () => store.count(['cache', 'pages', 'evictable']) };
}

function plainPeer(place: string, store: Store): Peer {
  const plain = store.withCodec(jsonCodec<string>());
  return {
    name: `plain ${place}`,
    get: (key) => plain.get(key),
    set: (key, value) => plain.put(key, value),
  };
}

async function startPeers(
  options: BenchOptions,
  cleanUps: AsyncDisposableStack,
  name: string,
  maxBytes: number,
) {
  const peers: Peer[] = [];
  // Plain keys get stores of their own, because a cache's quota would slow their puts.
  for (const peerOf of [cachePeer, plainPeer]) {
    const path = join(options.directory, `${name}-${peers.length}`);
    const embedded = cleanUps.use(await open({ path, config: kvorumConfig('fsync') }));
    const node = cleanUps.adopt(await startKvorum(options, { count: 1 }), (one) => one.stop());
    peers.push(peerOf('embedded', embedded, maxBytes), peerOf('one node', node.store, maxBytes));
  }
  const server = await startRedis(options, 'fsync', ['--maxmemory-policy', 'allkeys-lru']);
  if (server === undefined) return peers;
  cleanUps.defer(() => server.stop());
  const redis = cleanUps.adopt(new Redis(server.port, '127.0.0.1'), (one) => one.disconnect());
  const emptyBytes = Number(/used_memory:(\d+)/.exec(await redis.info('memory'))![1]);
  await redis.config('SET', 'maxmemory', emptyBytes + maxBytes);
  const client = await server.connect('tcp');
  return peers.concat({
    name: 'redis',
    get: (key) => client.get(key).then((json) => (json === null ? undefined : JSON.parse(json.toString()))),
    set: (key, value) => client.put(key, Buffer.from(JSON.stringify(value))),
    count: () => redis.dbsize(),
  });
}

async function measureSize(emit: Emit, options: BenchOptions, kib: number): Promise<void> {
  await using cleanUps = new AsyncDisposableStack();
  const maxBytes = Math.max(MIN_ROOM_BYTES, options.keys * ROOM_BYTES_PER_KEY);
  const peers = await startPeers(options, cleanUps, `cache-${kib}`, maxBytes);
  const values = Array.from({ length: 64 }, () => randomBytes((kib * KIB * 3) / 4).toString('base64'));
  const entries = Math.floor(maxBytes / (kib * KIB));
  const set = (peer: Peer, n: number): Promise<unknown> => peer.set(keyOf(n), values[n % values.length]!);
  const note = `${Math.round(maxBytes / KIB / KIB)} MiB, by ${CALLERS}, fsync`;
  const measure = async (name: string, operationOf: (peer: Peer) => Operation): Promise<void> => {
    const turns = peers.map((peer) => {
      const operation = operationOf(peer);
      return [peer.name, () => loadRound(CALLERS, options.seconds, operation)] as const;
    });
    await warmUpTurns('server', turns);
    await takeTurns(emit, options.rounds, `cache ${name}, ${kib} KiB`, note, turns);
  };

  const held = Math.ceil(entries / 4);
  for (const peer of peers) await loadCount(Math.min(CALLERS, held), held, (n) => set(peer, n));
  const keys = Array.from({ length: 2 * held }, (_, n) => keyOf(n));
  for (const [name, from] of [
    ['hit', 0],
    ['miss', held],
  ] as const)
    await measure(name, (peer) => async (n) => {
      const isHit = (await peer.get(keys[from + (n % held)]!)) !== undefined;
      if (isHit !== (name === 'hit')) throw new Error(`${peer.name} had no ${name}`);
    });

  const draw = zipf(KEYS_PER_ENTRY * entries);
  for (const peer of peers.filter(({ count }) => count)) {
    const calls = CALLS_PER_ENTRY * entries;
    let hits = 0;
    const use = async (): Promise<void> => {
      const n = draw();
      if ((await peer.get(keyOf(n))) === undefined) await set(peer, n);
      else hits++;
    };
    await loadCount(CALLERS, calls, use);
    hits = 0;
    const round = await loadCount(CALLERS, calls, use);
    const rate = `${((100 * hits) / calls).toFixed(1)} % hits, ${await peer.count!()} entries; ${note}`;
    emit(summarize(peer.name, `cache get or set, ${kib} KiB`, [round], { note: rate }));
  }

  let next = KEYS_PER_ENTRY * entries;
  await measure('evicting set', (peer) => () => set(peer, next++));
}

export async function measureCache(emit: Emit, options: BenchOptions): Promise<void> {
  for (const kib of [1, 50]) await measureSize(emit, options, kib);
}
