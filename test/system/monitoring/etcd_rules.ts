/**
 * Typical etcd alert rules and dashboard queries, based on the documented names and meanings of etcd's
 * metrics. The windows are short to keep tests fast.
 */
import { stringify } from 'yaml';

const JOB = 'job=~".*etcd.*"';
const WINDOW = '10s';
const FAILURES =
  'Unknown|ResourceExhausted|FailedPrecondition|Internal|Unavailable|DataLoss|DeadlineExceeded';

/** Builds a query for the 99th percentile of a histogram. */
const p99 = (histogram: string): string =>
  `histogram_quantile(0.99, sum by (job, instance, le) (rate(${histogram}_bucket{${JOB}}[${WINDOW}])))`;

export const ETCD_ALERTS: Readonly<Record<string, string>> = {
  EtcdHasNoLeader: `etcd_server_has_leader{${JOB}} == 0`,
  EtcdMembersDown: `count by (job) (up{${JOB}} == 0) > 0`,
  EtcdMajorityDown: `sum by (job) (up{${JOB}}) < (count by (job) (up{${JOB}}) + 1) / 2`,
  EtcdMemberUnreachable: `sum by (job, To) (rate(etcd_network_peer_sent_failures_total{${JOB}}[${WINDOW}])) > 0.01`,
  EtcdManyLeaderChanges: `increase(etcd_server_leader_changes_seen_total{${JOB}}[15m]) > 3`,
  EtcdSyncsSlowly: `${p99('etcd_disk_wal_fsync_duration_seconds')} > 0.5`,
  EtcdCommitsSlowly: `${p99('etcd_disk_backend_commit_duration_seconds')} > 0.5`,
  EtcdProposalsFail: `increase(etcd_server_proposals_failed_total{${JOB}}[15m]) > 5`,
  EtcdNearlyFull: `etcd_mvcc_db_total_size_in_bytes{${JOB}} / etcd_server_quota_backend_bytes{${JOB}} > 0.95`,
  EtcdFragmented: `etcd_mvcc_db_total_size_in_use_in_bytes{${JOB}} / etcd_mvcc_db_total_size_in_bytes{${JOB}} < 0.5`,
  EtcdCallsFail: `sum by (job, grpc_method) (rate(grpc_server_handled_total{${JOB}, grpc_code=~"${FAILURES}"}[${WINDOW}]))
    / sum by (job, grpc_method) (rate(grpc_server_handled_total{${JOB}}[${WINDOW}])) > 0.05`,
};

export const ETCD_RULES: string = stringify({
  groups: [
    {
      name: 'etcd',
      rules: Object.entries(ETCD_ALERTS).map(([alert, expr]) => ({ alert, expr, for: '2s' })),
    },
  ],
});

/** Builds a query for a service's open streams: started minus finished. */
const openStreams = (service: string): string =>
  `sum(grpc_server_started_total{${JOB}, grpc_service="etcdserverpb.${service}", grpc_type="bidi_stream"})
    - sum(grpc_server_handled_total{${JOB}, grpc_service="etcdserverpb.${service}", grpc_type="bidi_stream"})`;

export const ETCD_OPEN_WATCHES = openStreams('Watch');

/** Queries that etcd dashboards use. */
export const ETCD_QUERIES: readonly string[] = [
  `sum(etcd_server_has_leader{${JOB}})`,
  `max(etcd_server_leader_changes_seen_total{${JOB}})`,
  `sum(rate(grpc_server_started_total{${JOB}, grpc_type="unary"}[${WINDOW}]))`,
  `sum(rate(grpc_server_handled_total{${JOB}, grpc_type="unary", grpc_code!="OK"}[${WINDOW}]))`,
  `histogram_quantile(0.99, sum by (grpc_method, le) (rate(grpc_server_handling_seconds_bucket{${JOB}, grpc_type="unary"}[${WINDOW}])))`,
  ETCD_OPEN_WATCHES,
  openStreams('Lease'),
  `etcd_mvcc_db_total_size_in_bytes{${JOB}}`,
  `etcd_debugging_mvcc_db_total_size_in_bytes{${JOB}}`,
  p99('etcd_disk_wal_fsync_duration_seconds'),
  p99('etcd_disk_backend_commit_duration_seconds'),
  p99('etcd_network_peer_round_trip_time_seconds'),
  `rate(etcd_network_client_grpc_received_bytes_total{${JOB}}[${WINDOW}])`,
  `rate(etcd_network_client_grpc_sent_bytes_total{${JOB}}[${WINDOW}])`,
  `sum by (instance) (rate(etcd_network_peer_received_bytes_total{${JOB}}[${WINDOW}]))`,
  `sum by (instance) (rate(etcd_network_peer_sent_bytes_total{${JOB}}[${WINDOW}]))`,
  `etcd_server_proposals_pending{${JOB}}`,
  `rate(etcd_server_proposals_committed_total{${JOB}}[${WINDOW}])`,
  `rate(etcd_server_proposals_applied_total{${JOB}}[${WINDOW}])`,
  `process_resident_memory_bytes{${JOB}}`,
  `process_open_fds{${JOB}} / process_max_fds{${JOB}}`,
];
