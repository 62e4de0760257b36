/**
 * Runs `kvorum serve` processes (three by default) on loopback, with data on the benchmark's disk. Kvorum
 * keeps its default of an fsync before every acknowledgement.
 */
import type { ChildProcess } from 'node:child_process';
import { mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { connect } from 'kvorum';
import type { ConnectOptions } from '../../src/client/connect_with.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import {
  eventually,
  freePorts,
  rejectOnExit,
  residentMb,
  startChild,
  stopChild,
} from '../harness/processes.ts';
import type { BenchOptions } from '../harness/result.ts';

const NODES = 3;
const START_TIMEOUT_MS = 30_000;
const COMMAND = fileURLToPath(new URL('../../esm/cli/main.js', import.meta.url));

export interface KvorumCluster {
  readonly store: Store;
  /** Options for opening more connections to the cluster. */
  readonly options: ConnectOptions & { readonly endpoints: readonly string[] };
  /** URLs of the nodes' etcd-compatible API. */
  readonly etcdUrls: readonly string[];
  readonly pids: readonly number[];
  /** The nodes' data directories. */
  readonly paths: readonly string[];
  residentMb(): number | undefined;
  stop(): Promise<void>;
}

export interface ClusterOptions {
  /** Number of nodes. Default: 3. */
  readonly count?: number;
  /** Address of a NATS server. The nodes serve clients through it and use it as their only peer transport. */
  readonly nats?: string;
  /** Returns extra `kvorum serve` flags for a node. */
  flagsOf?(id: number): readonly string[];
  /** The nodes' `kvorum` command. Default: this build's. */
  readonly command?: string | undefined;
  /** Extra client options. */
  readonly client?: Omit<ConnectOptions, 'endpoints'>;
}

/**
 * Starts the cluster and waits until it acknowledges a write.
 * @throws Error with the tail of each node's log if startup fails or times out.
 */
export async function startKvorum(
  options: BenchOptions,
  { count = NODES, nats, flagsOf, command = COMMAND, client: more }: ClusterOptions = {},
): Promise<KvorumCluster> {
  const ports = await freePorts(count * 3);
  const nodes = Array.from({ length: count }, (_, i) => ({
    id: i + 1,
    client: `127.0.0.1:${ports[i * 3]}`,
    peer: nats === undefined ? `127.0.0.1:${ports[i * 3 + 1]}` : `nats://node-${i + 1}`,
    etcd: `127.0.0.1:${ports[i * 3 + 2]}`,
  }));
  const initialCluster = nodes.map(({ id, peer, client }) => `${id}=${peer}/${client}`).join(',');
  // A new one: a node that found an earlier cluster's data would keep that cluster's members.
  const directory = mkdtempSync(join(options.directory, 'kvorum-'));
  const logPath = (id: number): string => join(directory, `node-${id}.log`);
  const children: ChildProcess[] = nodes.map(({ id, peer, client, etcd }) =>
    startChild(
      process.execPath,
      [
        ...[command, 'serve', '--data', join(directory, `node-${id}`), '--durability', 'fsync'],
        ...['--listen', client, '--etcd-listen', etcd],
        ...(nats === undefined ? ['--peer-listen', peer] : ['--peer-listen', 'none', '--nats', nats]),
        ...(count > 1 ? ['--id', String(id), '--cluster', initialCluster] : []),
        ...['--log-level', 'warn'],
        ...(flagsOf?.(id) ?? []),
      ],
      logPath(id),
    ),
  );
  const connectOptions = { ...more, endpoints: nodes.map(({ client }) => client) };
  const stopNodes = async (): Promise<void> => {
    await Promise.all(children.map(stopChild));
  };
  try {
    const ready = eventually(START_TIMEOUT_MS, async () => {
      const opened = await connect(connectOptions);
      try {
        await opened.put('ready', '');
        return opened;
      } catch (error) {
        await opened.close();
        throw error;
      }
    });
    const store = await Promise.race([ready, rejectOnExit(children)]);
    return {
      store,
      options: connectOptions,
      etcdUrls: nodes.map(({ etcd }) => `http://${etcd}`),
      pids: children.map((child) => child.pid!),
      paths: nodes.map(({ id }) => join(directory, `node-${id}`)),
      residentMb: () => residentMb(children.map((child) => child.pid)),
      async stop() {
        await store.close();
        await stopNodes();
      },
    };
  } catch (cause) {
    await stopNodes();
    const logTails = nodes.map(({ id }) => readFileSync(logPath(id), 'utf8').trim().slice(-500)).join('\n');
    throw new Error(`the cluster did not start: ${String(cause)}\n${logTails}`, { cause });
  }
}
