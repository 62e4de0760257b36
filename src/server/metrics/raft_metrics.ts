/** Metrics of consensus, of the members and of the connections to them. */
import type { Metrics, Sample } from '../../foundation/observability/metrics/registry.ts';
import type { NodeParts } from '../../node/node.ts';
import { isLearnerOrJoining } from '../../raft/configuration.ts';
import { type MemberHealth, memberHealthOf, priorityOf } from '../../service/member_metrics.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';

const ROLES = ['leader', 'follower', 'preCandidate', 'candidate', 'learner'] as const;

export function addRaftMetrics(metrics: Metrics, { storage, replication, forwarding }: NodeParts): void {
  const { raft, readyLoop, applier, proposals } = replication;
  const status = metrics.perScrape(() => raft.status());
  const isLearner = (): boolean => isLearnerOrJoining(status().configuration, raft.id);

  metrics.gauge('kvorum_has_leader', '1 while the node knows a leader.', () => Number(raft.leader !== 0));
  metrics.gauge('kvorum_is_leader', '1 while the node is the leader.', () => Number(raft.role === 'leader'));
  metrics.gauge('kvorum_raft_role', '1 for the role that the node has, 0 for the others.', () =>
    ROLES.map((role) => ({
      labels: { role },
      value: Number(role === (isLearner() ? 'learner' : raft.role)),
    })),
  );
  metrics.gauge('kvorum_raft_leader_id', 'Id of the leader; 0: none is known.', () => raft.leader);
  metrics.gauge('kvorum_raft_term', 'Current term.', () => raft.term);
  metrics.gauge('kvorum_raft_members', 'Members of the cluster, by role.', () => [
    { labels: { role: 'voter' }, value: status().configuration.voters.length },
    { labels: { role: 'learner' }, value: status().configuration.learners.length },
  ]);
  metrics.counter(
    'kvorum_raft_leader_changes_total',
    'Number of leader changes seen, including the same leader after a period without one.',
    () => readyLoop.leaderChanges,
  );
  metrics.counter(
    'kvorum_raft_elections_total',
    'Elections started by this node.',
    () => raft.counts.elections,
  );
  metrics.gauge(
    'kvorum_raft_commit_index',
    'Index of the last entry that is known to be committed.',
    () => raft.commitIndex,
  );
  metrics.gauge(
    'kvorum_raft_applied_index',
    'Index of the last entry that is applied.',
    () => applier.appliedIndex,
  );
  metrics.gauge('kvorum_raft_last_index', 'Index of the last entry in the log.', () => raft.lastIndex);
  metrics.gauge(
    'kvorum_raft_uncommitted_bytes',
    'Bytes of entries that are not known to be committed.',
    () => status().uncommittedBytes,
  );
  metrics.gauge(
    'kvorum_raft_peer_lag_entries',
    'Replication lag of a member in entries; reported by the leader only.',
    () =>
      status().progress.map(({ id, match }) => ({
        labels: { peer: id },
        value: Math.max(0, raft.lastIndex - match),
      })),
  );
  metrics.counter(
    'kvorum_raft_proposals_committed_total',
    'Proposals made through this node that were committed.',
    () => proposals.committed,
  );
  metrics.counter(
    'kvorum_raft_proposals_failed_total',
    'Proposals that failed or timed out, including those forwarded to the leader.',
    () => proposals.failed + forwarding.failedWrites,
  );
  metrics.gauge(
    'kvorum_raft_proposals_pending',
    'Pending proposals, including those forwarded to the leader.',
    () => proposals.pendingCount + forwarding.pendingWrites,
  );
  metrics.counter(
    'kvorum_raft_read_rounds_total',
    'ReadIndex confirmation rounds; one round serves all waiting reads.',
    () => raft.counts.readRounds,
  );
  metrics.counter(
    'kvorum_raft_snapshots_sent_total',
    'Snapshots fully sent to other members.',
    () => raft.counts.snapshotsSent,
  );
  metrics.counter(
    'kvorum_raft_snapshots_installed_total',
    'Snapshots of other members that this node has installed.',
    () => replication.snapshots.installedCount,
  );
  addLogMetrics(metrics, storage.log);
  addApplyMetrics(metrics, applier);
}

function addLogMetrics(metrics: Metrics, log: NodeParts['storage']['log']): void {
  metrics.gauge('kvorum_log_bytes', 'Size of the log.', () => log.sizeBytes());
  metrics.gauge('kvorum_log_segments', 'Number of log segment files.', () => log.segmentCount);
  metrics.histogram('kvorum_log_fsync_duration_seconds', 'Latency of log fsyncs.', log.syncSeconds);
  metrics.histogram('kvorum_log_append_bytes', 'Bytes of one write to the log.', log.appendSizes);
}

function addApplyMetrics(metrics: Metrics, applier: NodeParts['replication']['applier']): void {
  metrics.histogram(
    'kvorum_apply_duration_seconds',
    'Latency of applying one batch of committed entries.',
    applier.runSeconds,
  );
  metrics.gauge(
    'kvorum_apply_backlog_bytes',
    'Bytes of committed entries that wait to be applied.',
    () => applier.backlogBytes,
  );
  metrics.counter('kvorum_apply_bytes_total', 'Bytes of entries applied.', () => applier.appliedBytes);
}

export function addPeerMetrics(metrics: Metrics, { replication }: NodeParts): void {
  const peers = metrics.perScrape(() => [...(replication.transport.traffic?.() ?? [])]);
  const byPeer = <Value>(read: (peer: ReturnType<typeof peers>[number]) => Value): Sample<Value>[] =>
    peers().map((peer) => ({ labels: { peer: peer.peer }, value: read(peer) }));
  metrics.gauge('kvorum_peer_connected', '1 while this node is connected to a member.', () =>
    byPeer(({ isConnected }) => Number(isConnected)),
  );
  metrics.counter('kvorum_peer_sent_bytes_total', 'Bytes sent to a member.', () =>
    byPeer(({ traffic }) => traffic.sentBytes),
  );
  metrics.counter('kvorum_peer_received_bytes_total', 'Bytes received from a member.', () =>
    byPeer(({ traffic }) => traffic.receivedBytes),
  );
  metrics.counter(
    'kvorum_peer_send_failures_total',
    'Messages to a member that were dropped because there was no connection, or its queue was full.',
    () => byPeer(({ traffic }) => traffic.failures),
  );
  metrics.histogram('kvorum_peer_round_trip_seconds', 'Round-trip time to a member.', () =>
    byPeer(({ traffic }) => traffic.roundTripSeconds),
  );
}

/** Metrics for the leader's view of the members: unresponsive members, pending replacements and spares. */
export function addMemberMetrics(
  metrics: Metrics,
  status: () => NodeStatus,
  memberIds: () => readonly number[],
): void {
  const conditions = metrics.perScrape(() => memberIds().map((id) => memberHealthOf([status()], id)));
  const byPeer = (read: (condition: MemberHealth) => number | undefined): Sample<number>[] =>
    conditions().flatMap((condition) => {
      const value = read(condition);
      return value === undefined ? [] : [{ labels: { peer: condition.id }, value }];
    });
  metrics.gauge('kvorum_leader_priority', 'The setting `membership.priority` of the node.', () =>
    priorityOf(status()),
  );
  metrics.gauge(
    'kvorum_member_silent_seconds',
    'Time since an unresponsive member last answered the leader; absent for responsive members.',
    () => byPeer(({ silentMs }) => (silentMs === undefined ? undefined : silentMs / 1_000)),
  );
  metrics.gauge(
    'kvorum_member_replaced_in_seconds',
    'When a spare will replace an unresponsive member; absent if no replacement is scheduled.',
    () => byPeer(({ replacedInMs }) => (replacedInMs === undefined ? undefined : replacedInMs / 1_000)),
  );
  metrics.gauge('kvorum_member_spare', '1 for learners that can replace a member.', () =>
    byPeer(({ isSpare }) => (isSpare === true ? 1 : undefined)),
  );
}
