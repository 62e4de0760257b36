/** The storage dashboard: each node's data size, flush and compaction backlog, and block cache hits. */
import { type Dashboard, mean, nodes, quantile, rate, timeSeriesPanel } from './dashboard.ts';

const NODE = '{{instance}}';
const HITS = 'kvorum_storage_block_cache_hits_total';
const MISSES = 'kvorum_storage_block_cache_misses_total';

export const STORAGE: Dashboard = {
  name: 'storage',
  title: 'Kvorum: storage',
  description: 'Size of the data, flushes, compaction, and the block cache.',
  rows: [
    {
      title: 'Size',
      panels: [
        timeSeriesPanel('Data', 'bytes', 'Tables, memtables and log.', [[NODE, nodes('kvorum_data_bytes')]]),
        timeSeriesPanel(
          'Tables and memtables',
          'bytes',
          'Where the data is: on disk, or in memory and the log.',
          [
            [`${NODE}: tables`, nodes('kvorum_storage_tree_bytes')],
            [`${NODE}: memtables`, nodes('kvorum_storage_memtable_bytes')],
          ],
        ),
        timeSeriesPanel(
          'Bytes by level',
          'bytes',
          'The mean over the nodes. Each level holds about ten times the one above.',
          [['level {{level}}', `avg by (level) (${nodes('kvorum_storage_level_bytes')})`]],
        ),
        timeSeriesPanel(
          'Records in tables',
          'short',
          'Versions and deletes that compaction has not dropped.',
          [[NODE, nodes('kvorum_storage_tree_records')]],
        ),
        timeSeriesPanel('Revisions kept', 'short', 'Changes that can still be read as history.', [
          [NODE, `${nodes('kvorum_revision')} - ${nodes('kvorum_compact_revision')}`],
        ]),
        timeSeriesPanel('Space amplification', 'short', 'Bytes of tables for each live byte, by estimate.', [
          [NODE, nodes('kvorum_storage_space_amplification')],
        ]),
      ],
    },
    {
      title: 'Flushes and compaction',
      panels: [
        timeSeriesPanel('Written', 'Bps', 'Bytes that flushes and compactions write to disk.', [
          [`${NODE}: flushes`, rate('kvorum_storage_flushed_bytes_total', 'instance')],
          [`${NODE}: compaction`, rate('kvorum_storage_compacted_bytes_total', 'instance')],
        ]),
        timeSeriesPanel('Time to flush a memtable', 's', 'The mean.', [
          [NODE, mean('kvorum_storage_flush_duration_seconds', 'instance')],
        ]),
        timeSeriesPanel('Bytes to compact', 'bytes', 'What waits for compaction.', [
          [NODE, nodes('kvorum_storage_pending_compaction_bytes')],
        ]),
        timeSeriesPanel(
          'Write amplification',
          'short',
          'Bytes written by flushes and compactions for each byte flushed.',
          [[NODE, nodes('kvorum_storage_write_amplification')]],
        ),
        timeSeriesPanel('Pressure', 'short', 'How far compaction is behind. From 1 on writes are slowed.', [
          [NODE, nodes('kvorum_storage_pressure')],
        ]),
        timeSeriesPanel('Limit for writes', 'Bps', 'What writes are slowed to. Empty while they are not.', [
          [NODE, nodes('kvorum_storage_write_limit_bytes_per_second')],
        ]),
        timeSeriesPanel('Flushes that wait', 'none', 'Full memtables, and flushed tables in level 0.', [
          [`${NODE}: memtables`, nodes('kvorum_storage_frozen_memtables')],
          [`${NODE}: level 0`, nodes('kvorum_storage_level0_runs')],
        ]),
        timeSeriesPanel(
          'Damaged tables',
          'none',
          'Tables in which the node has met damage. It repairs them from other nodes.',
          [[NODE, nodes('kvorum_storage_damaged_tables')]],
        ),
      ],
    },
    {
      title: 'Reads',
      panels: [
        timeSeriesPanel(
          'Block cache: hits',
          'percentunit',
          'Share of the blocks that were read from memory.',
          [[NODE, `${rate(HITS, 'instance')} / (${rate(HITS, 'instance')} + ${rate(MISSES, 'instance')})`]],
        ),
        timeSeriesPanel(
          'Blocks read from files per second',
          'ops',
          'Each is a read of the disk, or of its page cache.',
          [[NODE, rate(MISSES, 'instance')]],
        ),
        timeSeriesPanel(
          'Memory for tables',
          'bytes',
          'Cached blocks, and filters and indexes of open tables.',
          [
            [`${NODE}: blocks`, nodes('kvorum_storage_block_cache_bytes')],
            [`${NODE}: filters and indexes`, nodes('kvorum_storage_table_meta_bytes')],
          ],
        ),
        timeSeriesPanel(
          'Time to sync the log',
          's',
          'Half of all syncs, and 99 of 100, take at most this long.',
          [
            [`${NODE}: 99 %`, quantile(0.99, 'kvorum_log_fsync_duration_seconds', 'instance')],
            [`${NODE}: 50 %`, quantile(0.5, 'kvorum_log_fsync_duration_seconds', 'instance')],
          ],
        ),
      ],
    },
  ],
};
