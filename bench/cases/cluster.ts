/**
 * Cluster benchmark: three Kvorum node processes with fsync, and one client process. `--etcd` adds a
 * three-node etcd to the same run.
 *
 * For fairness, both use the same keys, values, caller loop and disk. They alternate round by round, so
 * machine noise affects both, and one idles while the other is measured. In both cases the client shares the
 * cores with the servers.
 */

import { randomBytes } from 'node:crypto';
import { loadRound, makeKeys, makeValues, type Round, summarize } from '../harness/load.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { warmUp } from '../harness/warm_up.ts';
import type { Peer } from '../peers/cluster_peer.ts';
import { startEtcd } from '../peers/etcd_cluster.ts';
import { startBareLog } from '../peers/floors/bare_log.ts';
import { startKvorum } from '../peers/kvorum_cluster.ts';

const KEYS = 10_000;
export const MANY_CALLERS = 256;
const TXN_OPERATIONS = 100;

async function startPeers(options: BenchOptions): Promise<Peer[]> {
  const kvorum = await startKvorum(options);
  const { store } = kvorum;
  const peers: Peer[] = [
    {
      name: 'kvorum',
      put: (key, value) => store.put(key, value),
      get: (key) => store.get(key),
      txn: (puts) => store.txn({ then: puts.map(({ key, value }) => ({ type: 'put', key, value })) }),
      residentMb: kvorum.residentMb,
      stop: kvorum.stop,
    },
  ];
  if (!options.etcd) return peers;
  try {
    for (const kind of ['ceiling', 'floor'] as const) peers.push(await startBareLog(kind, options.directory));
    const etcd = await startEtcd(options);
    if (etcd === undefined) return peers;
    const { client } = etcd;
    peers.push({
      name: 'etcd',
      put: (key, value) => client.put(key, value),
      get: (key) => client.get(key),
      residentMb: etcd.residentMb,
      stop: etcd.stop,
    });
    return peers;
  } catch (error) {
    await Promise.all(peers.map((peer) => peer.stop()));
    throw error;
  }
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const peers = await startPeers(options);
  await comparePeers(peers, 'cluster', [1, MANY_CALLERS], emit, options);
}

/**
 * Measures puts and linearizable gets on every peer at each concurrency in `callerCounts`, then stops the
 * peers.
 */
export async function comparePeers(
  peers: readonly Peer[],
  prefix: string,
  callerCounts: readonly number[],
  emit: Emit,
  options: BenchOptions,
): Promise<void> {
  try {
    const keys = makeKeys(KEYS);
    const values = makeValues(randomBytes);
    for (const peer of peers) await fill(peer, keys, values);
    const keyAt = (n: number): Buffer => keys[n % KEYS]!;
    const valueAt = (n: number): Uint8Array => values[n % values.length]!;
    const put = (peer: Peer) => (n: number) => peer.put(keyAt(n), valueAt(n));
    const get = (peer: Peer) => async (n: number) => {
      const value = await peer.get?.(keyAt(n));
      if (value?.length !== values[0]!.length)
        throw new Error(`${peer.name}: a key that was written is not read`);
    };
    for (const callers of callerCounts) await measure(`${prefix} put ${callers}`, callers, put);
    const readable = peers.filter((peer) => peer.get !== undefined);
    for (const callers of callerCounts)
      await measure(`${prefix} get linearizable ${callers}`, callers, get, readable);
    const [{ txn } = { txn: undefined }] = peers;
    if (txn === undefined) return;
    const operations = (n: number) =>
      Array.from({ length: TXN_OPERATIONS }, (_, i) => ({ key: keyAt(n + i), value: valueAt(n + i) }));
    await measure(
      `${prefix} txn of ${TXN_OPERATIONS} puts 1`,
      1,
      () => (n) => txn(operations(n)),
      peers.slice(0, 1),
    );
  } finally {
    await Promise.all(peers.map((peer) => peer.stop()));
  }

  async function measure(
    name: string,
    callers: number,
    operation: (peer: Peer) => (n: number) => Promise<unknown>,
    measured = peers,
  ): Promise<void> {
    const rounds = measured.map((): Round[] => []);
    for (const peer of measured)
      await warmUp('server', () => loadRound(callers, options.seconds, operation(peer)));
    for (let round = 0; round < options.rounds; round++) {
      for (const [i, peer] of measured.entries())
        rounds[i]!.push(await loadRound(callers, options.seconds, operation(peer)));
    }
    for (const [i, peer] of measured.entries()) {
      const note = 'three nodes, fsync, 1 KiB values; RSS of the three';
      emit(summarize(peer.name, name, rounds[i]!, { rssMb: peer.residentMb(), note }));
    }
  }
}

/** Writes every key once, so that all reads hit. */
async function fill(peer: Peer, keys: readonly Buffer[], values: readonly Uint8Array[]): Promise<void> {
  let next = 0;
  const caller = async (): Promise<void> => {
    for (let n = next++; n < keys.length; n = next++) await peer.put(keys[n]!, values[n % values.length]!);
  };
  await Promise.all(Array.from({ length: MANY_CALLERS }, caller));
}
