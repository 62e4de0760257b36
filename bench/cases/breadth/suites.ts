/** The table of what is compared: each interface of Kvorum, with the peers that a user would pick instead. */
import { bareHttpRows, handshakeRows, manyCallerRows } from './bare_clients.ts';
import { type KeyCalls, keyRows } from './key_rows.ts';
import * as layers from './layer_rows.ts';
import { grpcCalls, lmdbCalls, redisCalls, storeCalls, storeOf } from './library_clients.ts';
import { bucketCalls, gatewayCalls, natsCalls, restCalls } from './message_clients.ts';
import { commandRows, kvorumToolRows, loadRows, PROGRAM_ROWS, sqliteToolRows } from './programs.ts';
import type { SERVERS } from './servers.ts';
import type { Place, Rows } from './side.ts';

interface Side {
  readonly peer: string;
  readonly server: keyof typeof SERVERS | undefined;
  open(place: Place): Rows | Promise<Rows>;
  /** A program that the rows run. */
  readonly needs?: string;
  /** A baseline serves a comparison of bars.ts, and is not ranked. */
  readonly isBaseline?: boolean;
}

export interface Suite {
  readonly section: string;
  /** The interface, with which the titles begin. */
  readonly via: string;
  /** Kvorum comes first. A row's peer is the first other side that has its title. */
  readonly sides: readonly Side[];
}

const suite = (section: string, via: string, ...sides: Side[]): Suite => ({ section, via, sides });
const side = (peer: string, server: Side['server'], open: Side['open'], more: Partial<Side> = {}): Side => ({
  peer,
  server,
  open,
  ...more,
});
const BASELINE = { isBaseline: true };
const NONE = undefined;

const keys =
  (callsOf: (place: Place) => KeyCalls | Promise<KeyCalls>, wanted?: RegExp) => async (place: Place) =>
    keyRows(place, await callsOf(place), wanted);
/** Rewritten keys test the storage, and take long to write through the slower interfaces. */
const FRESH = /^(?!.*rewritten)/;
const secured = (callsOf: typeof storeCalls) => async (place: Place) => ({
  ...keyRows(place, await callsOf(place, true), /^(get|put) of/),
  ...handshakeRows(place),
});
const manyCallers = (isSecure: boolean) => async (place: Place) => {
  const store = await storeOf(place, isSecure);
  return manyCallerRows(
    place,
    (key, value) => store.put(key, value),
    (key) => store.get(key),
  );
};
const commands = (tool: 'kvorum' | 'etcdctl') => async (place: Place) => {
  const { batch } = await grpcCalls(place);
  return commandRows(place, tool, (all) => batch!(all, { text: '', bytes: Buffer.alloc(100, 'x') }));
};

const etcd = side('etcd', 'etcd', keys(grpcCalls));
const redis = side('redis', 'redis', keys(redisCalls));
const sqlite = side('sqlite3', NONE, layers.sqliteRows, { needs: 'sqlite3' });
const bullmq = side('bullmq', 'redis', layers.bullRows);
const floor = side('floor', NONE, PROGRAM_ROWS.floor, BASELINE);

export const SUITES: readonly Suite[] = [
  suite('embedded', 'embedded', side('kvorum', NONE, keys(storeCalls)), side('lmdb', NONE, keys(lmdbCalls))),
  suite('binary', 'binary', side('kvorum', 'node', keys(storeCalls)), redis, etcd),
  suite(
    'rest',
    'rest',
    side('kvorum', 'node', keys(restCalls, FRESH)),
    side('etcd gateway', 'etcd', keys(gatewayCalls)),
    etcd,
    redis,
  ),
  suite(
    'rest',
    'rest',
    side('kvorum', 'node', bareHttpRows),
    side('node:http', 'http', bareHttpRows, BASELINE),
  ),
  suite('grpc', 'grpc', side('kvorum', 'node', keys(grpcCalls, FRESH)), etcd),
  suite(
    'nats',
    'nats',
    side('kvorum', 'natsNode', keys(natsCalls, FRESH)),
    side('nats kv, no sync', 'natsKv', keys(bucketCalls)),
    etcd,
    redis,
  ),
  suite(
    'tls',
    'tls',
    side('kvorum', 'secureNode', secured(storeCalls)),
    side('redis', 'secureRedis', secured(redisCalls)),
    side('node:tls', 'tls', handshakeRows, BASELINE),
  ),
  suite(
    'tls',
    'tls, three nodes,',
    side('kvorum', 'secureCluster', manyCallers(true)),
    side('kvorum plain', 'cluster', manyCallers(false), BASELINE),
  ),
  suite('collections', 'embedded', side('kvorum', NONE, layers.collectionRows), sqlite),
  suite('collections', 'binary', side('kvorum', 'node', layers.collectionRows), sqlite),
  suite('queues', 'embedded', side('kvorum', NONE, layers.queueRows), bullmq),
  suite('queues', 'binary', side('kvorum', 'node', layers.queueRows), bullmq),
  suite('queues', 'rest', side('kvorum', 'node', layers.restQueueRows), bullmq),
  suite(
    'adapters',
    'binary',
    side('kvorum', 'node', layers.kvorumAdapterRows),
    side('redis', 'redis', layers.redisAdapterRows),
  ),
  suite(
    'adapters',
    'embedded',
    side('kvorum', NONE, (place) => layers.levelRows(place, true)),
    side('classic-level', NONE, (place) => layers.levelRows(place, false)),
  ),
  suite(
    'command',
    'command',
    side('kvorum', 'node', commands('kvorum')),
    side('etcdctl', 'etcd', commands('etcdctl'), { needs: 'etcdctl' }),
    floor,
  ),
  suite(
    'command',
    'program',
    side('kvorum', 'node', PROGRAM_ROWS.kvorum),
    side('lmdb', NONE, PROGRAM_ROWS.lmdb),
    side('ioredis', 'redis', PROGRAM_ROWS.ioredis),
    floor,
  ),
  suite(
    'files',
    'command',
    side('kvorum', NONE, kvorumToolRows),
    side('sqlite3', NONE, sqliteToolRows, { needs: 'sqlite3' }),
  ),
  suite(
    'files',
    'command',
    side('kvorum', 'node', (place) => loadRows(place, 'command')),
    side('redis', 'redis', (place) => loadRows(place, 'redis-cli'), { needs: 'redis-cli' }),
    side('by batch', 'node', (place) => loadRows(place, 'batch'), BASELINE),
  ),
];
