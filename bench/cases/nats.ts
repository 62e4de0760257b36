/**
 * Benchmarks Kvorum over NATS:
 * - Linearizable gets by request-reply, against a bare NATS echo.
 * - Durable puts on three nodes that replicate over NATS, against the same over TCP and against a JetStream
 *   key-value bucket with three replicas.
 *
 * `kvorum request` and `jetstream` are the like pair: the same NATS client sends one request for each put.
 * `kvorum json` does so in JSON. `kvorum` and `kvorum tcp` use Kvorum's own client, over TCP.
 *
 * All peers share the client process, keys, values and concurrency, and alternate round by round. Kvorum
 * acknowledges after fsync, while JetStream leaves flushing to the operating system.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { connect, type NatsConnection } from '@nats-io/transport-node';
import { storedKey } from '../../src/kv/model/keyspace.ts';
import { ByteReader, ByteWriter } from '../../src/wire/bytes/varint.ts';
import { readGetResponse, writeGet } from '../../src/wire/client/client_codec.ts';
import { encodePut } from '../../src/wire/commands/command_codec.ts';
import { decodeResult } from '../../src/wire/commands/result_codec.ts';
import { compareInterleaved } from '../harness/interleaved.ts';
import { makeKeys, makeValues, type Operation } from '../harness/load.ts';
import { eventually, startChild, stopChild } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { type KvorumCluster, startKvorum } from '../peers/kvorum_cluster.ts';
import { BUCKET, makeBucket, type NatsServers, startNats } from '../peers/nats_servers.ts';
import { MANY_CALLERS } from './cluster.ts';

const KEYS = 10_000;
const ECHO = fileURLToPath(new URL('../peers/nats_echo.js', import.meta.url));
const ECHO_SUBJECT = 'bench.echo';
/** The library's default of a second would end a run at the first stall. */
const REQUEST = { timeout: 30_000 };
const keys = makeKeys(KEYS);
const values = makeValues(randomBytes);
const base64Values = values.map((value) => Buffer.from(value).toString('base64'));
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
    const note = `one node, 1 KiB values, the client of NATS alone; nats-server ${connection.info?.version}`;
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

async function putByRequest(connection: NatsConnection, n: number): Promise<void> {
  const request = Buffer.concat([Uint8Array.of(0), encodePut(keyAt(n), valueAt(n), 0, 0, 0, 0)]);
  const { data, headers } = await connection.request('kvorum.main.v1.write', request, REQUEST);
  if (headers?.has('Nats-Service-Error')) throw new Error(headers.get('Nats-Service-Error'));
  const result = decodeResult(new ByteReader(data));
  if (result.type === 'failed') throw new Error(result.message);
}

async function putByJson(connection: NatsConnection, n: number): Promise<void> {
  const fields = { key: String(keyAt(n)), value: base64Values[n % values.length], valueEncoding: 'base64' };
  const response = await connection.request('kvorum.main.v1.put', JSON.stringify(fields), REQUEST);
  if (response.json<{ revision?: number }>().revision === undefined) throw new Error(response.string());
}

async function putInBucket(connection: NatsConnection, n: number): Promise<void> {
  const response = await connection.request(`$KV.${BUCKET}.${keyAt(n)}`, valueAt(n), REQUEST);
  const { error } = response.json<{ error?: { description: string } }>();
  if (error !== undefined) throw new Error(error.description);
}

async function measurePuts(server: NatsServers, emit: Emit, options: BenchOptions): Promise<void> {
  const started: { stop(): Promise<void> }[] = [];
  const startCluster = async (clusterOptions?: { readonly nats: string }): Promise<KvorumCluster> => {
    const cluster = await startKvorum(options, clusterOptions);
    started.push(cluster);
    return cluster;
  };
  const connectTo = async (servers: string): Promise<NatsConnection> => {
    // Otherwise the library captures a stack trace for each request.
    const connection = await connect({ servers, noAsyncTraces: true });
    started.unshift({ stop: () => connection.close() });
    return connection;
  };
  try {
    const [overTcp, overNats] = [await startCluster(), await startCluster({ nats: server.addresses[0]! })];
    const jetstream = await startNats(options, 3);
    if (jetstream === undefined) return;
    started.unshift(jetstream);
    const leader = await makeBucket(await connectTo(jetstream.addresses[0]!));
    // Through another server, each put would take one more hop.
    const toBucket = await connectTo(jetstream.addresses[leader]!);
    const toKvorum = await connectTo(server.addresses[0]!);
    await eventually(REQUEST.timeout, () => putByRequest(toKvorum, 0));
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
      `1 KiB values; Kvorum with fsync, its nodes over NATS unless it says TCP, its own client over TCP unless it says request or JSON; JetStream without fsync; nats-server ${toBucket.info?.version}`,
      [
        ['kvorum', put(overNats)],
        ['kvorum tcp', put(overTcp)],
        ['kvorum request', (n) => putByRequest(toKvorum, n)],
        ['kvorum json', (n) => putByJson(toKvorum, n)],
        ['jetstream', (n) => putInBucket(toBucket, n)],
      ],
    );
  } finally {
    for (const running of started) await running.stop();
  }
}
