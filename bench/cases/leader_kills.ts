/**
 * The pause that a program with the package etcd3 sees when the leader is killed, with Kvorum and with etcd.
 * Each kill has a new cluster with default settings. One caller writes without a break, gives each attempt
 * `ATTEMPT_MS`, and tries again at once.
 */
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Etcd3, type IOptions } from 'etcd3';
import { eventually, removeDirectory } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { startEtcd } from '../peers/etcd_cluster.ts';
import { startKvorum } from '../peers/kvorum_cluster.ts';

const MAX_KILLS = 9;
/** Much longer than a put, and shorter than either system's election. */
const ATTEMPT_MS = 100;
const TIMEOUT_MS = 30_000;
const ACKS_AFTER_KILL = 20;

type Policy = NonNullable<NonNullable<IOptions['faultHandling']>['global']>;
/**
 * The package's default gives a node up for five seconds after three failed attempts, which would hide all.
 */
const NO_POLICY = { execute: (call: () => unknown) => call() } as unknown as Policy;

interface Cluster {
  readonly urls: readonly string[];
  readonly pids: readonly number[];
  stop(): Promise<void>;
}

const SYSTEMS: Readonly<Record<string, (options: BenchOptions) => Promise<Cluster | undefined>>> = {
  async kvorum(options) {
    const cluster = await startKvorum(options);
    return { ...cluster, urls: cluster.etcdUrls };
  },
  etcd: startEtcd,
};

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  if (!options.etcd) return;
  const pauses = new Map(Object.keys(SYSTEMS).map((name): [string, number[]] => [name, []]));
  for (let kill = 0; kill < Math.min(MAX_KILLS, options.kills); kill++)
    for (const [name, start] of Object.entries(SYSTEMS)) {
      const directory = mkdtempSync(join(options.directory, 'kill-'));
      const cluster = await start({ ...options, directory, log: kill === 0 ? options.log : () => undefined });
      try {
        if (cluster !== undefined) pauses.get(name)!.push(await pauseOfKill(cluster));
      } finally {
        await cluster?.stop();
        removeDirectory(directory);
      }
    }
  for (const [peer, all] of pauses) {
    if (all.length === 0) continue;
    all.sort((a, b) => a - b);
    const note = `${all.length} kills; ${all[0]!.toFixed(0)} to ${all.at(-1)!.toFixed(0)} ms`;
    emit({ peer, case: 'failover gap through etcd3', p50Us: 1_000 * all[all.length >> 1]!, note });
  }
}

async function leaderOf({ urls, pids }: Cluster): Promise<number> {
  for (const [at, url] of urls.entries()) {
    const client = new Etcd3({ hosts: url });
    const { header, leader } = await client.maintenance.status().finally(() => client.close());
    if (header.member_id === leader) return pids[at]!;
  }
  throw new Error('no node leads');
}

/** Returns the longest time without an acknowledgement, in milliseconds. */
async function pauseOfKill(cluster: Cluster): Promise<number> {
  const client = new Etcd3({
    hosts: [...cluster.urls],
    faultHandling: { host: () => NO_POLICY, global: NO_POLICY },
  });
  /** Resolves to the error of a put that fails. */
  const put = (): Promise<unknown> =>
    client.kv.put({ key: Buffer.from('key') }, { deadline: Date.now() + ATTEMPT_MS }).then(
      () => undefined,
      (error: unknown) => error,
    );
  try {
    const leader = await eventually(TIMEOUT_MS, () => leaderOf(cluster));
    // The kill falls at a random point between two heartbeats.
    for (const endMs = performance.now() + 1_000 + 200 * Math.random(); performance.now() < endMs;)
      await put();
    process.kill(leader, 'SIGKILL');
    let [lastMs, longestMs] = [performance.now(), 0];
    for (let acks = 0; acks < ACKS_AFTER_KILL;) {
      const error = await put();
      const nowMs = performance.now();
      longestMs = Math.max(longestMs, nowMs - lastMs);
      if (error === undefined) [lastMs, acks] = [nowMs, acks + 1];
      else if (longestMs > TIMEOUT_MS) throw error;
      else await sleep(1);
    }
    return longestMs;
  } finally {
    client.close();
  }
}
