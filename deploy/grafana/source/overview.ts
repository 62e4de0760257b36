/** The overview dashboard: cluster health, load and resource use. */
import {
  cluster,
  type Dashboard,
  nodes,
  quantile,
  RED_FROM_ONE,
  rate,
  statPanel,
  timeSeriesPanel,
} from './dashboard.ts';

const CALLS = 'kvorum_calls_total';
const READS = 'get|scan|range|rangePage';

export const OVERVIEW: Dashboard = {
  name: 'overview',
  title: 'Kvorum: overview',
  description: 'Whether the cluster works, how busy it is, and which resource gets short.',
  rows: [
    {
      title: 'Cluster',
      panels: [
        statPanel(
          'Leader',
          'none',
          'Id of the node that leads.',
          `max(${cluster('kvorum_raft_leader_id')})`,
          {
            texts: { '0': 'none' },
            thresholds: [
              { from: 0, color: 'red' },
              { from: 1, color: 'green' },
            ],
          },
        ),
        statPanel(
          'Members down',
          'none',
          'Members of the cluster that Prometheus does not reach.',
          `max(sum by (instance) (${cluster('kvorum_raft_members')})) - count(${cluster('kvorum_up')})`,
          { thresholds: RED_FROM_ONE },
        ),
        statPanel(
          'Alarms',
          'none',
          'Active alarms: while there is one, the cluster rejects some or all writes.',
          `sum(max by (type) (${cluster('kvorum_alarms')}))`,
          { thresholds: RED_FROM_ONE },
        ),
        statPanel('Calls per second', 'short', 'Calls of clients to all nodes.', rate(CALLS, 'job')),
        statPanel(
          'Data',
          'bytes',
          'Tables, memtables and log of the largest node.',
          `max(${cluster('kvorum_data_bytes')})`,
        ),
        statPanel(
          'Free disk',
          'bytes',
          'Free space on the fullest disk.',
          `min(${cluster('kvorum_disk_free_bytes')})`,
        ),
      ],
    },
    {
      title: 'Calls',
      panels: [
        timeSeriesPanel(
          'Calls per second',
          'ops',
          'Calls that ended. The dashboard of clients has them by method.',
          [
            ['writes', rate(CALLS, 'job', 'method="write"')],
            ['reads', rate(CALLS, 'job', `method=~"${READS}"`)],
            ['others', rate(CALLS, 'job', `method!~"write|${READS}"`)],
          ],
        ),
        timeSeriesPanel(
          'Duration of calls',
          's',
          'Half of all calls, and 99 of 100, take at most this long.',
          [
            ['99 %', quantile(0.99, 'kvorum_call_duration_seconds', '', 'method!~"watch|work"')],
            ['50 %', quantile(0.5, 'kvorum_call_duration_seconds', '', 'method!~"watch|work"')],
          ],
        ),
      ],
    },
    {
      title: 'Replication',
      panels: [
        timeSeriesPanel(
          'Time to sync the log (99 %)',
          's',
          'How long the disk takes to make writes durable. Every write waits for it.',
          [['{{instance}}', quantile(0.99, 'kvorum_log_fsync_duration_seconds', 'instance')]],
        ),
        timeSeriesPanel(
          'Round trip between nodes (99 %)',
          's',
          'Time between a message to another node and its answer.',
          [['{{instance}}', quantile(0.99, 'kvorum_peer_round_trip_seconds', 'instance')]],
        ),
      ],
    },
    {
      title: 'Resources',
      panels: [
        timeSeriesPanel('Processor', 'percentunit', 'Share of one core. A node uses little more than one.', [
          ['{{instance}}', rate('process_cpu_seconds_total', 'instance')],
        ]),
        timeSeriesPanel('Memory', 'bytes', 'Resident memory of the process.', [
          ['{{instance}}', nodes('process_resident_memory_bytes')],
        ]),
      ],
    },
  ],
};
