/**
 * Benchmarks Kvorum over NATS:
 * - Linearizable gets by request-reply, against a bare NATS echo.
 * - Durable puts on three nodes that replicate over NATS, against the same over TCP and against a JetStream
 *   key-value bucket with three replicas.
 *
 * All peers share the client process, keys, values and concurrency, and alternate round by round. Kvorum
 * acknowledges after fsync, while JetStream leaves flushing to the operating system.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { connect, type NatsConnection } from '@nats-io/transport-node';
import { storedKey } from '../src/kv/model/keyspace.ts';
import { ByteReader, ByteWriter } from '../src/wire/bytes/varint.ts';
import { readGetResponse, writeGet } from '../src/wire/client/client_codec.ts';
import { MANY_CALLERS } from './cluster.ts';
import { compareInterleaved } from './interleaved.ts';
import { type KvorumCluster, startKvorum } from './kvorum_cluster.ts';
import { makeKeys, makeValues, type Operation } from './load.ts';
import { BUCKET, makeBucket, type NatsServers, startNats } from './nats_servers.ts';
import { startChild, stopChild } from './processes.ts';
import type { BenchOptions, Emit } from './result.ts';

const KEYS = 10_000;
const ECHO = fileURLToPath(new URL('./nats_echo.js', import.meta.url));
const ECHO_SUBJECT = 'bench.echo';
const keys = makeKeys(KEYS);
const values = makeValues(randomBytes);
const keyAt = (n: number): Buffer => keys[n % KEYS]!;
const valueAt = (n: number): Uint8Array => values[n % values.length]!;

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const running = await startNats(options, 1);
  if (running === undefined) return;
  try {
    await measureGets(running, emit, options);
    await measurePuts(running, emit, options);
  } finally {
    await running.stop();
  }
}

async function measureGets(server: NatsServers, emit: Emit, options: BenchOptions): Promise<void> {
  const [address = ''] = server.addresses;
  const kvorum = await startKvorum(options, { count: 1, nats: address });
  const echo = startChild(
    process.execPath,
    [ECHO, address, ECHO_SUBJECT],
    join(options.directory, 'echo.log'),
  );
  const connection = await connect({ servers: address });
  try {
    for (let from = 0; from < KEYS; from += 1_000)
      await Promise.all(keys.slice(from, from + 1_000).map((key, i) => kvorum.store.put(key, valueAt(i))));
    const name = `nats request ${MANY_CALLERS}`;
    const note = 'one node, 1 KiB values, the client of NATS alone';
    await compareInterleaved(emit, options, 'reads', name, note, [
      ['kvorum', (n) => getByRequest(connection, keyAt(n))],
      ['nats echo', async (n) => void (await connection.request(ECHO_SUBJECT, valueAt(n)))],
    ]);
  } finally {
    await connection.close();
    await Promise.all([stopChild(echo), kvorum.stop()]);
  }
}

async function getByRequest(connection: NatsConnection, key: Uint8Array): Promise<void> {
  const request = new ByteWriter(64).varint(0);
  writeGet(request, { key: storedKey(key), level: 'linearizable', minRevision: 0, revision: 0 });
  const { data } = await connection.request('kvorum.main.v1.get', request.finish());
  if (readGetResponse(new ByteReader(data)).record?.value.length !== values[0]!.length)
    throw new Error('a key that was written is not read');
}

async function measurePuts(server: NatsServers, emit: Emit, options: BenchOptions): Promise<void> {
  const started: { stop(): Promise<void> }[] = [];
  const startCluster = async (clusterOptions?: { readonly nats: string }): Promise<KvorumCluster> => {
    const cluster = await startKvorum(options, clusterOptions);
    started.push(cluster);
    return cluster;
  };
  try {
    const [overTcp, overNats] = [await startCluster(), await startCluster({ nats: server.addresses[0]! })];
    const jetstream = await startNats(options, 3);
    if (jetstream === undefined) return;
    started.unshift(jetstream);
    const connection = await connect({ servers: [...jetstream.addresses] });
    started.unshift({ stop: () => connection.close() });
    await makeBucket(connection);
    const put =
      ({ store }: KvorumCluster): Operation =>
      (n) =>
        store.put(keyAt(n), valueAt(n));
    const name = `put ${MANY_CALLERS} three nodes`;
    await compareInterleaved(
      emit,
      options,
      'writes',
      name,
      '1 KiB values; Kvorum with fsync, its nodes over NATS unless it says TCP',
      [
        ['kvorum', put(overNats)],
        ['kvorum tcp', put(overTcp)],
        [
          'jetstream',
          async (n) => {
            const response = await connection.request(`$KV.${BUCKET}.${keyAt(n)}`, valueAt(n));
            const { error } = response.json<{ error?: { description: string } }>();
            if (error !== undefined) throw new Error(error.description);
          },
        ],
      ],
    );
  } finally {
    for (const running of started) await running.stop();
  }
}
