/**
 * Runs real `nats-server` processes: a single server, or a three-node cluster for a JetStream key-value
 * bucket with three replicas.
 */
import type { ChildProcess } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect, type NatsConnection } from '@nats-io/transport-node';
import { findBinary, skippedLine } from '../../test/support/binaries.ts';
import { eventually, freePorts, residentMb, startChild, stopChild } from '../harness/processes.ts';
import type { BenchOptions } from '../harness/result.ts';

const START_TIMEOUT_MS = 30_000;
export const BUCKET = 'bench';

export interface NatsServers {
  /** HOST:PORT of each server. */
  readonly addresses: readonly string[];
  readonly pids: readonly number[];
  residentMb(): number | undefined;
  stop(): Promise<void>;
}

/** Starts the servers. If `nats-server` is not installed, logs that and returns undefined. */
export async function startNats(
  options: BenchOptions,
  count: 1 | 3,
  singleConfig = '',
): Promise<NatsServers | undefined> {
  const binary = findBinary('nats-server');
  if (binary === undefined) {
    options.log(skippedLine(['nats-server']));
    return undefined;
  }
  const ports = await freePorts(count * 2);
  const routes = Array.from({ length: count }, (_, i) => `nats://127.0.0.1:${ports[count + i]}`);
  const directory = join(options.directory, `nats-${count}`);
  mkdirSync(directory, { recursive: true });
  const children: ChildProcess[] = routes.map((route, i) => {
    const file = join(directory, `server-${i + 1}.conf`);
    const cluster = `cluster { name: bench, listen: "${new URL(route).host}", routes: [${routes.join(', ')}] }`;
    const store = `jetstream { store_dir: "${join(directory, `store-${i + 1}`)}" }`;
    const clusterConfig = count > 1 ? `${cluster}\n${store}` : singleConfig;
    writeFileSync(file, `listen: "127.0.0.1:${ports[i]}"\nserver_name: server-${i + 1}\n${clusterConfig}\n`);
    return startChild(binary, ['-c', file], join(directory, `server-${i + 1}.log`));
  });
  const servers: NatsServers = {
    addresses: routes.map((_, i) => `127.0.0.1:${ports[i]}`),
    pids: children.map((child) => child.pid!),
    residentMb: () => residentMb(children.map((child) => child.pid)),
    stop: async () => void (await Promise.all(children.map(stopChild))),
  };
  try {
    const probe = await eventually(START_TIMEOUT_MS, () => connect({ servers: [...servers.addresses] }));
    await probe.close();
    return servers;
  } catch (error) {
    await servers.stop();
    throw error;
  }
}

/** Creates a bucket as `nats kv add --replicas` does. Returns the index of the server that leads it. */
export async function makeBucket(connection: NatsConnection, replicas = 3): Promise<number> {
  const config = {
    name: `KV_${BUCKET}`,
    subjects: [`$KV.${BUCKET}.>`],
    num_replicas: replicas,
    max_msgs_per_subject: 1,
    storage: 'file',
    discard: 'new',
    allow_rollup_hdrs: true,
    deny_delete: true,
    allow_direct: true,
  };
  return eventually(START_TIMEOUT_MS, async () => {
    const subject = `$JS.API.STREAM.CREATE.${config.name}`;
    const response = await connection.request(subject, JSON.stringify(config), { timeout: 5_000 });
    const { error, cluster } = response.json<{
      error?: { description: string };
      cluster?: { leader?: string };
    }>();
    if (error !== undefined) throw new Error(error.description);
    if (replicas === 1) return 0;
    if (!cluster?.leader) throw new Error('the bucket has no leader');
    return Number(cluster.leader.replace('server-', '')) - 1;
  });
}
