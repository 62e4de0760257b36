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
import { type NodeProcess, ProcessCluster } from '../../test/support/process_cluster.ts';
import {
  eventually,
  freePorts,
  rejectOnExit,
  residentMb,
  startChild,
  stopChildWith,
} from '../harness/processes.ts';
import type { BenchOptions } from '../harness/result.ts';

const NODES = 3;
const START_TIMEOUT_MS = 30_000;
const COMMAND = fileURLToPath(new URL('../../esm/cli/main.js', import.meta.url));

export interface BenchNode extends NodeProcess {
  readonly child: ChildProcess;
  /** Returns the member's output across all restarts. */
  log(): string;
}

/**
 * Allocates a cluster whose nodes inherit the environment and log to files, so that the measuring process
 * reads no output. Starting a member does not wait until it listens.
 */
export function benchCluster(count: number, directory: string): Promise<ProcessCluster<BenchNode>> {
  return ProcessCluster.create<BenchNode>(count, directory, async (args, { data }, main = COMMAND) => {
    const logFile = `${data}.log`;
    // As the image and the systemd unit start a node.
    const env = { MALLOC_ARENA_MAX: '1', ...process.env };
    const child = startChild(process.execPath, ['--max-semi-space-size=8', main, ...args], logFile, env);
    return {
      child,
      log: () => readFileSync(logFile, 'utf8'),
      stop: (signal) => stopChildWith(child, signal),
    };
  });
}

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
  { count = NODES, nats, flagsOf, command, client: more }: ClusterOptions = {},
): Promise<KvorumCluster> {
  // A new one: a node that found an earlier cluster's data would keep that cluster's members.
  const cluster = await benchCluster(count, mkdtempSync(join(options.directory, 'kvorum-')));
  const etcdAddresses = (await freePorts(count)).map((port) => `127.0.0.1:${port}`);
  if (nats !== undefined)
    for (const member of cluster.members) {
      member.peerListen = 'none';
      member.peerAddress = `nats://node-${member.id}`;
    }
  const nodes = await cluster.startAll(({ id }) => ({
    main: command,
    bootstrap: count > 1 ? undefined : [],
    args: [
      ...['--durability', 'fsync', '--etcd-listen', etcdAddresses[id - 1]!, '--log-level', 'warn'],
      ...(nats === undefined ? [] : ['--nats', nats]),
      ...(flagsOf?.(id) ?? []),
    ],
  }));
  const children = nodes.map(({ child }) => child);
  const connectOptions = { ...more, endpoints: cluster.endpoints };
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
      etcdUrls: etcdAddresses.map((address) => `http://${address}`),
      pids: children.map((child) => child.pid!),
      paths: cluster.members.map(({ data }) => data),
      residentMb: () => residentMb(children.map((child) => child.pid)),
      async stop() {
        await store.close();
        await cluster.stopAll();
      },
    };
  } catch (cause) {
    await cluster.stopAll();
    const logTails = nodes.map((node) => node.log().trim().slice(-500)).join('\n');
    throw new Error(`the cluster did not start: ${String(cause)}\n${logTails}`, { cause });
  }
}
