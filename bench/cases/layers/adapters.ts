/** The adapters beside their libraries' usual stores: classic-level, and Redis with every write synced. */
import { join } from 'node:path';
import { promisify } from 'node:util';
import KeyvRedis from '@keyv/redis';
import { ClassicLevel } from 'classic-level';
import { RedisStore } from 'connect-redis';
import type { SessionData, Store as SessionStore } from 'express-session';
import { Keyv } from 'keyv';
import { open } from 'kvorum';
import { KvorumKeyv } from 'kvorum/keyv';
import { KvorumLevel } from 'kvorum/level';
import { rateLimit } from 'kvorum/limiter';
import { KvorumSessionStore } from 'kvorum/session';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import { createClient } from 'redis';
import { loadCount, loadRound, type Operation } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { type PeerKind, warmUpTurns } from '../../harness/warm_up.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';
import { startKvorum } from '../../peers/kvorum_cluster.ts';
import { startRedis } from '../../peers/redis.ts';
import { takeTurns } from '../applications/turns.ts';

const CALLERS = 32;
const ENTRIES = 100;
const MAX_KEYS = 10_000;
const HOUR_MS = 3_600_000;
const VALUE = { name: 'Ann', cart: ['tea', 'cup'], text: 'x'.repeat(100) };

function comparer(emit: Emit, options: BenchOptions, kind: PeerKind, callers: number, note: string) {
  return async <Peer>(
    name: string,
    peers: Record<string, Peer>,
    operationOf: (peer: Peer) => Operation,
  ): Promise<void> => {
    const turns = Object.entries(peers).map(
      ([peer, one]) => [peer, () => loadRound(callers, options.seconds, operationOf(one))] as const,
    );
    await warmUpTurns(kind, turns);
    await takeTurns(emit, options.rounds, name, note, turns);
  };
}

function expect(isRight: boolean): void {
  if (!isRight) throw new Error('an adapter gave a wrong result');
}

export async function measureLevel(emit: Emit, options: BenchOptions): Promise<void> {
  await using store = await open({
    path: join(options.directory, 'level-adapter'),
    config: kvorumConfig('os'),
  });
  // Both have the calls that are used here.
  const kvorum = new KvorumLevel(store) as unknown as ClassicLevel;
  const databases = { kvorum, 'classic-level': new ClassicLevel(join(options.directory, 'level')) };
  const keyOf = (n: number): string => `key/${String(n).padStart(8, '0')}`;
  const value = JSON.stringify(VALUE);
  for (const database of Object.values(databases))
    await database.batch(
      Array.from({ length: MAX_KEYS }, (_, n) => ({ type: 'put' as const, key: keyOf(n), value })),
    );
  const rangeOf = (n: number) => ({
    gte: keyOf((n * 7_919) % (MAX_KEYS - ENTRIES)),
    limit: ENTRIES,
    highWaterMarkBytes: 1 << 20,
  });
  const compare = comparer(emit, options, 'embedded', 1, `embedded, ${ENTRIES} entries`);
  await compare(
    'level all',
    databases,
    (database) => async (n) => expect((await database.iterator(rangeOf(n)).all()).length === ENTRIES),
  );
  await compare('level for await', databases, (database) => async (n) => {
    let count = 0;
    for await (const _ of database.iterator(rangeOf(n))) count++;
    expect(count === ENTRIES);
  });
  await databases['classic-level'].close();
}

export async function measureAdapters(emit: Emit, options: BenchOptions): Promise<void> {
  const redis = await startRedis(options, 'fsync');
  if (redis === undefined) return;
  const cleanUps: (() => unknown)[] = [() => redis.stop()];
  try {
    const node = await startKvorum(options, { count: 1 });
    cleanUps.push(() => node.stop());
    const { store } = node;
    const socket = { host: '127.0.0.1', port: redis.port };
    const client = await createClient({ socket, RESP: 2, commandOptions: { timeout: 0 } }).connect();
    const keyvRedis = new KeyvRedis({ socket });
    cleanUps.push(() => Promise.all([client.close(), keyvRedis.disconnect()]));
    const keys = Math.min(MAX_KEYS, options.keys);
    const keyOf = (n: number): string => `visitor-${(n * 7_919) % keys}`;
    const compare = comparer(emit, options, 'server', CALLERS, `one node, fsync, ${CALLERS} callers`);

    const caches = {
      kvorum: new Keyv(new KvorumKeyv(store), { throwOnErrors: true }),
      redis: new Keyv(keyvRedis, { throwOnErrors: true }),
    };
    for (const cache of Object.values(caches))
      await loadCount(CALLERS, keys, (n) => cache.set(keyOf(n), VALUE, HOUR_MS));
    await compare('keyv set', caches, (cache) => (n) => cache.set(keyOf(n), VALUE, HOUR_MS));
    await compare(
      'keyv get',
      caches,
      (cache) => async (n) => expect((await cache.get(keyOf(n))) !== undefined),
    );

    const promised = (sessions: SessionStore) => ({
      get: promisify(sessions.get.bind(sessions)),
      set: promisify(sessions.set.bind(sessions)),
      touch: promisify(sessions.touch!.bind(sessions)),
    });
    const sessions = {
      kvorum: promised(new KvorumSessionStore(store)),
      redis: promised(new RedisStore({ client })),
    };
    const expires = (): Date => new Date(Date.now() + HOUR_MS);
    const session = { cookie: { originalMaxAge: HOUR_MS, expires: expires() }, ...VALUE } as SessionData;
    for (const { set } of Object.values(sessions))
      await loadCount(CALLERS, keys, (n) => set(keyOf(n), session));
    await compare('session get and touch', sessions, ({ get, touch }) => async (n) => {
      const found = (await get(keyOf(n)))!;
      found.cookie.expires = expires();
      await touch(keyOf(n), found);
    });

    // A refused client calls again and again, so few are refused. Both limiters remember that in memory.
    for (const [name, limit, clients] of [
      ['allowed', 1e9, keys],
      ['refused', 1, 100],
    ] as const) {
      const flexible = new RateLimiterRedis({
        storeClient: client,
        useRedisPackage: true,
        keyPrefix: name,
        points: limit,
        duration: HOUR_MS / 1_000,
        inMemoryBlockOnConsumed: limit,
      });
      const limiters = {
        kvorum: async (key: string) =>
          (await rateLimit(store, [name, key], { limit, windowMs: HOUR_MS })).allowed,
        redis: (key: string) =>
          flexible.consume(key).then(
            () => true,
            (refusal) => refusal instanceof Error && Promise.reject(refusal),
          ),
      };
      for (const call of Object.values(limiters))
        await loadCount(CALLERS, clients, (n) => call(`client-${n}`));
      await compare(
        `limiter ${name}`,
        limiters,
        (call) => async (n) => expect((await call(`client-${n % clients}`)) === limit > 1),
      );
    }
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}
