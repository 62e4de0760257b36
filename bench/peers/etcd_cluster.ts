/**
 * Runs etcd processes (three by default) on loopback, with data on the benchmark's disk. etcd keeps its
 * default of an fsync before every acknowledgement.
 */
import type { ChildProcess } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import {
  eventually,
  freePorts,
  rejectOnExit,
  residentMb,
  startChild,
  stopChild,
} from '../harness/processes.ts';
import type { BenchOptions } from '../harness/result.ts';
import { EtcdClient } from './etcd_client.ts';
import { newestProgram } from './peer_programs.ts';

const NODES = 3;
const START_TIMEOUT_MS = 30_000;
/**
 * Two sessions per node measured fastest for puts and gets. Each session is one connection with one read loop
 * in etcd.
 */
export const SESSIONS_PER_NODE = 2;

export interface EtcdCluster {
  readonly client: EtcdClient;
  readonly urls: readonly string[];
  readonly pids: readonly number[];
  residentMb(): number | undefined;
  stop(): Promise<void>;
}

/** Starts the cluster. If etcd is not installed, logs that and returns undefined. */
export async function startEtcd(
  options: BenchOptions,
  count = NODES,
  flags: readonly string[] = [],
): Promise<EtcdCluster | undefined> {
  const binary = newestProgram(['etcd35', 'etcd'], options);
  if (binary === undefined) return undefined;
  const ports = await freePorts(count * 2);
  const nodes = Array.from({ length: count }, (_, i) => ({
    name: `etcd-${i + 1}`,
    clientUrl: `http://127.0.0.1:${ports[i * 2]}`,
    peerUrl: `http://127.0.0.1:${ports[i * 2 + 1]}`,
  }));
  const cluster = nodes.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(',');
  const directory = join(options.directory, 'etcd');
  mkdirSync(directory, { recursive: true });
  const children: ChildProcess[] = nodes.map(({ name, clientUrl, peerUrl }) =>
    startChild(
      binary,
      [
        ...['--name', name, '--data-dir', join(directory, name)],
        ...['--listen-client-urls', clientUrl, '--advertise-client-urls', clientUrl],
        ...['--listen-peer-urls', peerUrl, '--initial-advertise-peer-urls', peerUrl],
        ...['--initial-cluster', cluster, '--initial-cluster-state', 'new'],
        ...['--initial-cluster-token', 'kvorum-bench', '--quota-backend-bytes', String(8 * 1024 ** 3)],
        ...['--logger', 'zap', '--log-level', 'error', '--log-outputs', 'stderr'],
        ...flags,
      ],
      join(directory, `${name}.log`),
    ),
  );
  const stop = async (): Promise<void> => {
    await Promise.all(children.map(stopChild));
  };
  try {
    for (const { clientUrl } of nodes) {
      const healthy = eventually(START_TIMEOUT_MS, async () => {
        const response = await fetch(`${clientUrl}/health`);
        if (!(await response.text()).includes('true')) throw new Error(`etcd at ${clientUrl} is not healthy`);
      });
      await Promise.race([healthy, rejectOnExit(children)]);
    }
    const urls = nodes.flatMap(({ clientUrl }) => Array.from({ length: SESSIONS_PER_NODE }, () => clientUrl));
    const client = await EtcdClient.connect(urls);
    return {
      client,
      urls: nodes.map(({ clientUrl }) => clientUrl),
      pids: children.map((child) => child.pid!),
      residentMb: () => residentMb(children.map((child) => child.pid)),
      async stop() {
        await client.close();
        await stop();
      },
    };
  } catch (error) {
    await stop();
    throw error;
  }
}
