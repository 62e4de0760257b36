/**
 * The metrics that etcd dashboards and alert rules expect, with etcd's names, semantics, types, labels and
 * buckets.
 *
 * `etcd_server_quota_backend_bytes` is omitted on purpose: there is no such limit, and reporting 0 would fire
 * the database-full alert. The total and in-use database sizes are equal, so that no alert asks for a
 * needless defragmentation.
 */

import type { PeerTrafficStats } from '../../../transports/transport.ts';
import type { CountedMethod, GrpcCounts } from '../../api/etcd/grpc_counts.ts';
import { CODE, goNameOf } from '../../api/etcd/status.ts';
import type { Labels, Metrics, Sample } from '../../foundation/observability/metrics/registry.ts';
import type { NodeParts } from '../../node/node.ts';
import { dataBytesOf } from '../../node/replication/node_status.ts';

export function addEtcdMetrics(metrics: Metrics, parts: NodeParts): void {
  const { storage, replication, forwarding } = parts;
  const { raft, readyLoop, applier, proposals } = replication;
  metrics.gauge('etcd_server_has_leader', '1 while the node knows a leader.', () =>
    Number(raft.leader !== 0),
  );
  metrics.gauge('etcd_server_is_leader', '1 while the node is the leader.', () =>
    Number(raft.role === 'leader'),
  );
  metrics.counter(
    'etcd_server_leader_changes_seen_total',
    'Number of leader changes seen.',
    () => readyLoop.leaderChanges,
  );
  metrics.counter(
    'etcd_server_proposals_failed_total',
    'Proposals that failed.',
    () => proposals.failed + forwarding.failedWrites,
  );
  metrics.gauge(
    'etcd_server_proposals_pending',
    'Pending proposals.',
    () => proposals.pendingCount + forwarding.pendingWrites,
  );
  metrics.gauge(
    'etcd_server_proposals_committed_total',
    'Index of the last committed entry.',
    () => raft.commitIndex,
  );
  metrics.gauge(
    'etcd_server_proposals_applied_total',
    'Index of the last applied entry.',
    () => applier.appliedIndex,
  );
  const dataBytes = metrics.perScrape(() => dataBytesOf(storage));
  metrics.gauge('etcd_mvcc_db_total_size_in_bytes', 'Size of the store in bytes.', dataBytes);
  metrics.gauge(
    'etcd_mvcc_db_total_size_in_use_in_bytes',
    'Size of the store in use, in bytes; equal to the total size, as space comes back by itself.',
    dataBytes,
  );
  metrics.gauge(
    'etcd_debugging_mvcc_db_total_size_in_bytes',
    'Size of the store in bytes, for older dashboards.',
    dataBytes,
  );
  metrics.histogram(
    'etcd_disk_wal_fsync_duration_seconds',
    'Latency of log fsyncs.',
    storage.log.syncSeconds,
  );
  metrics.histogram(
    'etcd_disk_backend_commit_duration_seconds',
    'Latency of committing newly written tables to disk.',
    () => storage.engine.stats().tree.commitSeconds,
  );
  addPeerMetrics(metrics, () => replication.transport.traffic?.() ?? []);
}

function addPeerMetrics(metrics: Metrics, traffic: () => Iterable<PeerTrafficStats>): void {
  const peers = metrics.perScrape(() => [...traffic()]);
  // etcd prints ids in hex.
  const byPeer = <Value>(
    label: 'From' | 'To',
    read: (one: PeerTrafficStats['traffic']) => Value,
  ): Sample<Value>[] =>
    peers().map((one) => ({ labels: { [label]: one.peer.toString(16) }, value: read(one.traffic) }));
  metrics.counter('etcd_network_peer_received_bytes_total', 'Bytes received from a member.', () =>
    byPeer('From', ({ receivedBytes }) => receivedBytes),
  );
  metrics.counter('etcd_network_peer_sent_bytes_total', 'Bytes sent to a member.', () =>
    byPeer('To', ({ sentBytes }) => sentBytes),
  );
  metrics.counter(
    'etcd_network_peer_sent_failures_total',
    'Messages to a member that could not be sent.',
    () => byPeer('To', ({ failures }) => failures),
  );
  metrics.histogram('etcd_network_peer_round_trip_time_seconds', 'Round-trip time to a member.', () =>
    byPeer('To', ({ roundTripSeconds }) => roundTripSeconds),
  );
}

export function addGrpcMetrics(metrics: Metrics, counts: GrpcCounts): void {
  const methods = [...counts.methods.values()];
  metrics.counter(
    'etcd_network_client_grpc_received_bytes_total',
    'Bytes received from gRPC clients.',
    () => counts.receivedBytes,
  );
  metrics.counter(
    'etcd_network_client_grpc_sent_bytes_total',
    'Bytes sent to gRPC clients.',
    () => counts.sentBytes,
  );
  metrics.counter('grpc_server_started_total', 'gRPC calls started.', () =>
    methods.map((method) => ({ labels: labelsOf(method), value: method.started })),
  );
  metrics.counter('grpc_server_handled_total', 'gRPC calls completed, by code.', () =>
    methods.flatMap(handledSamples),
  );
  metrics.histogram('grpc_server_handling_seconds', 'Latency of gRPC calls.', () =>
    methods
      .filter(({ started }) => started > 0)
      .map((method) => ({ labels: labelsOf(method), value: method.seconds })),
  );
}

function labelsOf({ type, service, method }: CountedMethod): Labels {
  return { grpc_method: method.name, grpc_service: service, grpc_type: type };
}

const CODES = Object.values(CODE).map((code) => ({ code, name: goNameOf(code) }));

/**
 * Exports every status code once a method has been called, because Prometheus detects the first increase only
 * if it has scraped the 0.
 */
function handledSamples(method: CountedMethod): Sample<number>[] {
  const labels = labelsOf(method);
  return CODES.filter(({ code }) => code === CODE.OK || method.started > 0).map(({ code, name }) => ({
    labels: { grpc_code: name, ...labels },
    value: method.handled[code] as number,
  }));
}
