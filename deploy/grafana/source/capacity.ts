/** The capacity dashboard: headroom in disk, memory, CPU and file descriptors, and certificate expiry. */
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

const NODE = '{{instance}}';
const DAY_SECONDS = 86_400;

export const CAPACITY: Dashboard = {
  name: 'capacity',
  title: 'Kvorum: capacity',
  description: 'How much disk, memory and processor time is left, and how long it lasts.',
  rows: [
    {
      title: 'Disk',
      panels: [
        statPanel(
          'Free disk',
          'bytes',
          'Free space on the fullest disk.',
          `min(${cluster('kvorum_disk_free_bytes')})`,
        ),
        statPanel(
          'Free disk in a week',
          'bytes',
          'If it goes on as in the last six hours. Below 0: the disk is full before.',
          `min(predict_linear(${cluster('kvorum_disk_free_bytes')}[6h], ${7 * DAY_SECONDS}))`,
          {
            thresholds: [
              { from: Number.NEGATIVE_INFINITY, color: 'red' },
              { from: 0, color: 'green' },
            ],
          },
        ),
        statPanel(
          'Nodes on their reserve',
          'none',
          'Nodes whose disk is full: they use the space that they keep for this case.',
          `sum(${cluster('kvorum_disk_reserve_in_use')})`,
          { thresholds: RED_FROM_ONE },
        ),
        statPanel(
          'First certificate expires',
          'dateTimeFromNow',
          'Empty without TLS.',
          `min(${cluster('kvorum_certificate_expiry_time_seconds')}) * 1000`,
        ),
        timeSeriesPanel('Free disk', 'bytes', 'Compaction needs as much free space as there is data.', [
          [NODE, nodes('kvorum_disk_free_bytes')],
        ]),
        timeSeriesPanel('Data', 'bytes', 'Tables, memtables and log.', [[NODE, nodes('kvorum_data_bytes')]]),
      ],
    },
    {
      title: 'Memory',
      panels: [
        timeSeriesPanel('Memory of the process', 'bytes', 'Resident memory.', [
          [NODE, nodes('process_resident_memory_bytes')],
        ]),
        timeSeriesPanel('JavaScript heap and buffers', 'bytes', 'Two parts of the memory of the process.', [
          [`${NODE}: heap`, nodes('kvorum_heap_used_bytes')],
          [`${NODE}: buffers`, nodes('kvorum_external_memory_bytes')],
        ]),
      ],
    },
    {
      title: 'Processor',
      panels: [
        timeSeriesPanel('Processor', 'percentunit', 'Share of one core. A node uses little more than one.', [
          [NODE, rate('process_cpu_seconds_total', 'instance')],
        ]),
        timeSeriesPanel(
          'Delay of the event loop (99 %)',
          's',
          'How late timers run because the node is busy.',
          [[NODE, quantile(0.99, 'kvorum_event_loop_delay_seconds', 'instance')]],
        ),
        timeSeriesPanel(
          'Time for garbage collection',
          'percentunit',
          'Share of the time in which the node stands still.',
          [[NODE, rate('kvorum_gc_duration_seconds_sum', 'instance')]],
        ),
        timeSeriesPanel(
          'File descriptors',
          'percentunit',
          'Share of those that the process may open. On Linux only.',
          [[NODE, `${nodes('process_open_fds')} / ${nodes('process_max_fds')}`]],
        ),
      ],
    },
    {
      title: 'Restarts',
      panels: [
        timeSeriesPanel('Time since the start', 's', 'It falls to 0 when a node restarts.', [
          [NODE, nodes('kvorum_uptime_seconds')],
        ]),
      ],
    },
  ],
};
