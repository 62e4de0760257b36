/**
 * Benchmarks the etcd protocol on three Kvorum nodes and, with `--etcd`, on a three-node etcd. Both use the
 * same client and number of connections. The client (etcd_client.ts) speaks raw HTTP/2, because the usual
 * library would be the bottleneck.
 */

import type { BenchOptions, Emit } from '../harness/result.ts';
import type { Peer } from '../peers/cluster_peer.ts';
import { EtcdClient } from '../peers/etcd_client.ts';
import { SESSIONS_PER_NODE, startEtcd } from '../peers/etcd_cluster.ts';
import { startKvorum } from '../peers/kvorum_cluster.ts';
import { comparePeers, MANY_CALLERS } from './cluster.ts';

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const kvorum = await startKvorum(options);
  const peers: Peer[] = [];
  try {
    const urls = kvorum.etcdUrls.flatMap((url) => Array.from({ length: SESSIONS_PER_NODE }, () => url));
    const client = await EtcdClient.connect(urls);
    peers.push(peerOf('kvorum', client, kvorum.residentMb, kvorum.stop));
    const etcd = options.etcd ? await startEtcd(options) : undefined;
    if (etcd !== undefined) peers.push(peerOf('etcd', etcd.client, etcd.residentMb, etcd.stop));
  } catch (error) {
    await kvorum.stop();
    throw error;
  }
  await comparePeers(peers, 'grpc', [1, MANY_CALLERS], emit, options);
}

function peerOf(
  name: string,
  client: EtcdClient,
  residentMb: () => number | undefined,
  stop: () => Promise<void>,
): Peer {
  return {
    name,
    put: (key, value) => client.put(key, value),
    get: (key) => client.get(key),
    residentMb,
    async stop() {
      if (name === 'kvorum') await client.close();
      await stop();
    },
  };
}
