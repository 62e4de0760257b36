/** The clients dashboard: calls, errors, connections, watches, leases, sessions and quotas. */
import { cluster, type Dashboard, nodes, quantile, rate, statPanel, timeSeriesPanel } from './dashboard.ts';

const NODE = '{{instance}}';
const CALLS = 'kvorum_calls_total';
const DURATION = 'kvorum_call_duration_seconds';

export const CLIENTS: Dashboard = {
  name: 'clients',
  title: 'Kvorum: clients',
  description: 'Calls, errors, connections, watches, leases and quotas.',
  rows: [
    {
      title: 'Calls',
      panels: [
        timeSeriesPanel('Calls per second by method', 'ops', 'Calls that ended.', [
          ['{{method}}', rate(CALLS, 'method')],
        ]),
        timeSeriesPanel('Calls per second by node', 'ops', 'Calls that ended.', [
          [NODE, rate(CALLS, 'instance')],
        ]),
        timeSeriesPanel('Duration by method (99 %)', 's', '99 of 100 calls take at most this long.', [
          ['{{method}}', quantile(0.99, DURATION, 'method')],
        ]),
        timeSeriesPanel(
          'Duration by node (99 %)',
          's',
          '99 of 100 calls take at most this long. Watches are left out.',
          [[NODE, quantile(0.99, DURATION, 'instance', 'method!~"watch|work"')]],
        ),
        timeSeriesPanel(
          'Calls with an error per second',
          'ops',
          'By code. Many are answers that programs expect, such as those of a condition that does not hold.',
          [['{{method}}: {{code}}', rate(CALLS, 'method, code', 'code!="OK"')]],
        ),
        timeSeriesPanel('Calls under way', 'none', 'By method.', [
          ['{{method}}', `sum by (method) (${nodes('kvorum_calls_running')})`],
        ]),
      ],
    },
    {
      title: 'Connections',
      panels: [
        timeSeriesPanel('Connections', 'none', 'By protocol.', [
          ['{{protocol}}', `sum by (protocol) (${nodes('kvorum_connections')})`],
        ]),
        timeSeriesPanel(
          'New connections per second',
          'ops',
          'Many new ones mean clients that do not keep theirs.',
          [['{{protocol}}', rate('kvorum_connections_accepted_total', 'protocol')]],
        ),
        timeSeriesPanel('Received', 'Bps', 'Bytes from clients.', [
          ['{{protocol}}', rate('kvorum_client_received_bytes_total', 'protocol')],
        ]),
        timeSeriesPanel('Sent', 'Bps', 'Bytes to clients.', [
          ['{{protocol}}', rate('kvorum_client_sent_bytes_total', 'protocol')],
        ]),
        timeSeriesPanel(
          'Rejected clients per second',
          'ops',
          'By the limit on connections or memory that they met.',
          [['{{limit}}', rate('kvorum_client_refusals_total', 'limit')]],
        ),
        timeSeriesPanel(
          'Memory for answers',
          'bytes',
          'Answers that are being made, or that clients have not read yet.',
          [[NODE, nodes('kvorum_answers_held_bytes')]],
        ),
      ],
    },
    {
      title: 'Watches',
      panels: [
        timeSeriesPanel(
          'Watches',
          'none',
          'Open watches, and those that read history because they are behind.',
          [
            [`${NODE}: open`, nodes('kvorum_watches')],
            [`${NODE}: behind`, nodes('kvorum_watches_behind')],
          ],
        ),
        timeSeriesPanel('Events that wait', 'bytes', 'Events that watchers have not taken yet.', [
          [NODE, nodes('kvorum_watch_queued_bytes')],
        ]),
      ],
    },
    {
      title: 'Kept for clients',
      panels: [
        statPanel('Leases', 'short', 'Leases of the cluster.', `max(${cluster('kvorum_leases')})`),
        statPanel(
          'Sessions',
          'short',
          'Sessions that make repeated writes safe.',
          `max(${cluster('kvorum_sessions')})`,
        ),
        statPanel('Quotas', 'short', 'Prefixes with a quota.', `max(${cluster('kvorum_quotas')})`),
        statPanel(
          'Fullest quota',
          'percentunit',
          'Use of the quota that is nearest to its limit.',
          `max(${cluster('kvorum_quota_highest_use_ratio')})`,
          {
            thresholds: [
              { from: 0, color: 'green' },
              { from: 0.8, color: 'yellow' },
              { from: 0.95, color: 'red' },
            ],
          },
        ),
      ],
    },
  ],
};
