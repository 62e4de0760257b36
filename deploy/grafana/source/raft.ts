/** The Raft dashboard: leadership, replication progress and peer traffic. */
import {
  cluster,
  type Dashboard,
  mean,
  nodes,
  quantile,
  rate,
  statPanel,
  timeSeriesPanel,
} from './dashboard.ts';

const NODE = '{{instance}}';
const NODE_AND_PEER = '{{instance}} to {{peer}}';

export const RAFT: Dashboard = {
  name: 'raft',
  title: 'Kvorum: Raft',
  description: 'Leadership, proposals, replication between the nodes, the log and how it is applied.',
  rows: [
    {
      title: 'Leadership',
      panels: [
        statPanel(
          'Leader',
          'none',
          'Id of the node that leads.',
          `max(${cluster('kvorum_raft_leader_id')})`,
          {
            texts: { '0': 'none' },
          },
        ),
        statPanel('Term', 'none', 'Grows with every election.', `max(${cluster('kvorum_raft_term')})`),
        statPanel(
          'Voters',
          'none',
          'Members that vote.',
          `max(${cluster('kvorum_raft_members', 'role="voter"')})`,
        ),
        statPanel(
          'Learners',
          'none',
          'Members that only receive the log.',
          `max(${cluster('kvorum_raft_members', 'role="learner"')})`,
        ),
        timeSeriesPanel('Leader', 'none', '1 while a node leads.', [[NODE, nodes('kvorum_is_leader')]]),
        timeSeriesPanel(
          'Leader changes and elections',
          'none',
          'How often the nodes have seen another leader, and begun an election, in the last ten minutes.',
          [
            [`${NODE}: changes`, `increase(${nodes('kvorum_raft_leader_changes_total')}[10m])`],
            [`${NODE}: elections`, `increase(${nodes('kvorum_raft_elections_total')}[10m])`],
          ],
        ),
      ],
    },
    {
      title: 'Proposals',
      panels: [
        timeSeriesPanel('Commands per second', 'ops', 'Commands by the node that proposed them.', [
          [`${NODE}: committed`, rate('kvorum_raft_proposals_committed_total', 'instance')],
          [`${NODE}: failed`, rate('kvorum_raft_proposals_failed_total', 'instance')],
        ]),
        timeSeriesPanel('Pending commands', 'none', 'Commands that wait for their result.', [
          [NODE, nodes('kvorum_raft_proposals_pending')],
        ]),
        timeSeriesPanel(
          'Uncommitted bytes',
          'bytes',
          'Entries that are not known to be on a majority of the voters.',
          [[NODE, nodes('kvorum_raft_uncommitted_bytes')]],
        ),
        timeSeriesPanel('Read rounds per second', 'ops', 'Rounds of messages that make reads linearizable.', [
          [NODE, rate('kvorum_raft_read_rounds_total', 'instance')],
        ]),
      ],
    },
    {
      title: 'Between the nodes',
      panels: [
        timeSeriesPanel('Entries that members lack', 'none', 'As the leader sees it.', [
          ['node {{peer}}', `sum by (peer) (${nodes('kvorum_raft_peer_lag_entries')})`],
        ]),
        timeSeriesPanel('Round trip (99 %)', 's', 'Time between a message to a member and its answer.', [
          [NODE_AND_PEER, quantile(0.99, 'kvorum_peer_round_trip_seconds', 'instance, peer')],
        ]),
        timeSeriesPanel('Sent', 'Bps', 'Bytes of messages to each member.', [
          [NODE_AND_PEER, rate('kvorum_peer_sent_bytes_total', 'instance, peer')],
        ]),
        timeSeriesPanel('Received', 'Bps', 'Bytes of messages from each member.', [
          ['{{instance}} from {{peer}}', rate('kvorum_peer_received_bytes_total', 'instance, peer')],
        ]),
        timeSeriesPanel('Connected', 'none', 'How many members each node is connected to.', [
          [NODE, `sum by (instance) (${nodes('kvorum_peer_connected')})`],
        ]),
        timeSeriesPanel(
          'Dropped messages per second',
          'ops',
          'There was no connection, or its queue was full. Raft sends them again.',
          [[NODE_AND_PEER, rate('kvorum_peer_send_failures_total', 'instance, peer')]],
        ),
        timeSeriesPanel(
          'Snapshots',
          'none',
          'Whole copies of the data for members that the log no longer serves.',
          [
            [`${NODE}: sent`, nodes('kvorum_raft_snapshots_sent_total')],
            [`${NODE}: received`, nodes('kvorum_raft_snapshots_installed_total')],
          ],
        ),
      ],
    },
    {
      title: 'Log and apply',
      panels: [
        timeSeriesPanel(
          'Time to sync the log (99 %)',
          's',
          'How long the disk takes to make entries durable.',
          [[NODE, quantile(0.99, 'kvorum_log_fsync_duration_seconds', 'instance')]],
        ),
        timeSeriesPanel(
          'Bytes per write to the log',
          'bytes',
          'The mean. Many entries share a write under load.',
          [[NODE, mean('kvorum_log_append_bytes', 'instance')]],
        ),
        timeSeriesPanel(
          'Size of the log',
          'bytes',
          'It is cut when its entries are in the tables of the node.',
          [[NODE, nodes('kvorum_log_bytes')]],
        ),
        timeSeriesPanel('Entries to apply', 'none', 'Committed entries that are not applied yet.', [
          [NODE, `${nodes('kvorum_raft_commit_index')} - ${nodes('kvorum_raft_applied_index')}`],
        ]),
        timeSeriesPanel('Bytes to apply', 'bytes', 'Bytes of those entries.', [
          [NODE, nodes('kvorum_apply_backlog_bytes')],
        ]),
        timeSeriesPanel(
          'Time to apply (99 %)',
          's',
          'How long committed entries take that are applied in one go.',
          [[NODE, quantile(0.99, 'kvorum_apply_duration_seconds', 'instance')]],
        ),
      ],
    },
  ],
};
