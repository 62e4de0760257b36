/**
 * Runs a Redis server, and connects to it with node-redis. Like Kvorum's client, that one sends the calls of
 * an event loop turn in one write.
 */
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { createClient, RESP_TYPES } from '@redis/client';
import { eventually, freePorts, startChild, stopChild } from '../harness/processes.ts';
import type { BenchOptions } from '../harness/result.ts';
import { newestProgram } from './peer_programs.ts';

const START_TIMEOUT_MS = 10_000;
const APPEND_FSYNC = { fsync: 'always', os: 'no' } as const;

export interface RedisClient {
  get(key: string): Promise<Uint8Array | null>;
  put(key: string, value: Buffer): Promise<unknown>;
  increment(key: string): Promise<unknown>;
}

export interface RedisServer {
  readonly port: number;
  readonly pid: number;
  connect(over: 'tcp' | 'unix socket'): Promise<RedisClient>;
  /** Also ends the clients. */
  stop(): Promise<void>;
}

/** If Redis is not installed, logs that and returns undefined. */
export async function startRedis(
  options: BenchOptions,
  durability: keyof typeof APPEND_FSYNC,
  flags: readonly string[] = [],
): Promise<RedisServer | undefined> {
  const binary = newestProgram(['redis-server'], options);
  if (binary === undefined) return undefined;
  const [port = 0] = await freePorts(1);
  const directory = mkdtempSync(join(options.directory, 'redis-'));
  const path = join(directory, 'socket');
  const place = ['--bind', '127.0.0.1', '--port', String(port), '--unixsocket', path, '--dir', directory];
  const logging = ['--appendonly', 'yes', '--appendfsync', APPEND_FSYNC[durability], '--save', ''];
  const server = startChild(binary, [...place, ...logging, ...flags], join(directory, 'redis.log'));
  const clients: { destroy(): void }[] = [];
  const connect: RedisServer['connect'] = (over) =>
    eventually(START_TIMEOUT_MS, async () => {
      const address = over === 'tcp' ? { host: '127.0.0.1', port } : { path, tls: false as const };
      // The fastest settings: with the defaults and the typed methods, gets reach less than half of the rate.
      const client = createClient({
        socket: { ...address, reconnectStrategy: false },
        RESP: 2,
        commandOptions: { timeout: 0, typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer } },
      });
      // The failed call reports the error, too.
      client.on('error', () => undefined);
      clients.push(await client.connect());
      return {
        get: (key) => client.sendCommand<Buffer | null>(['GET', key]),
        put: (key, value) => client.sendCommand(['SET', key, value]),
        increment: (key) => client.sendCommand(['INCR', key]),
      };
    });
  await connect('tcp');
  return {
    port,
    pid: server.pid!,
    connect,
    stop() {
      for (const client of clients) client.destroy();
      return stopChild(server);
    },
  };
}
