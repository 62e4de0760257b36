/** Metrics of memtables, their flushes, and the tree that they are flushed into. */
import type { Histogram } from '../../../foundation/observability/metrics/instruments.ts';
import type { Metrics, Sample } from '../../../foundation/observability/metrics/registry.ts';
import type { EngineStats } from '../../../storage/engine/engine_port.ts';
import { LEVEL_COUNT } from '../../../storage/tables/format/levels.ts';

type Kind = 'counter' | 'gauge';

/** Each name is a key of the tree's statistics (tables_tree.ts). */
const TREE_METRICS: readonly (readonly [name: string, kind: Kind, help: string])[] = [
  ['level0_runs', 'gauge', 'Flushes in level 0 that were not compacted yet.'],
  ['flushed_bytes', 'counter', 'Bytes written by flushes.'],
  ['compacted_bytes', 'counter', 'Bytes written by compactions.'],
  ['write_amplification', 'gauge', 'Bytes written by flushes and compactions for each byte flushed.'],
  ['space_amplification', 'gauge', 'Bytes of tables for each byte of them that is live, by estimate.'],
  ['compactions', 'counter', 'Compactions that ended.'],
  ['tables_moved', 'counter', 'Tables that went to the next level without being rewritten.'],
  ['pending_compaction_bytes', 'gauge', 'Bytes that wait for compaction.'],
  ['pressure', 'gauge', 'How far compaction is behind: writes are slowed above 0 and wait at 1.'],
  ['damaged_tables', 'gauge', 'Tables in which damage was met.'],
  ['open_tables', 'gauge', 'Tables that are open.'],
  ['table_meta_bytes', 'gauge', 'Memory for filters and indexes of tables.'],
  ['block_cache_bytes', 'gauge', 'Memory for cached blocks.'],
  ['block_cache_hits', 'counter', 'Blocks that were read from the cache.'],
  ['block_cache_misses', 'counter', 'Blocks that were read from files.'],
];

export function addStorageMetrics(metrics: Metrics, readStats: () => EngineStats): void {
  const stats = metrics.perScrape(readStats);
  metrics.gauge('kvorum_storage_memtable_bytes', 'Bytes in memtables.', () => stats().memtableBytes);
  metrics.gauge(
    'kvorum_storage_frozen_memtables',
    'Full memtables that wait for their flush.',
    () => stats().frozenMemtables,
  );
  metrics.gauge(
    'kvorum_storage_write_limit_bytes_per_second',
    'What writes are slowed to; absent while they are not.',
    () => {
      const limit = stats().writeLimitBytesPerSecond;
      return Number.isFinite(limit) ? limit : undefined;
    },
  );
  metrics.histogram(
    'kvorum_storage_flush_duration_seconds',
    'How long the flush of a memtable takes.',
    () => stats().flushSeconds,
  );
  metrics.histogram(
    'kvorum_storage_commit_duration_seconds',
    'How long the disk takes to put new tables in force once they are written.',
    (): Histogram | undefined => stats().tree.commitSeconds,
  );
  metrics.gauge(
    'kvorum_storage_tree_records',
    'Records in tables: versions of keys, and deletes.',
    () => stats().tree.recordCount,
  );
  metrics.gauge('kvorum_storage_tree_bytes', 'Bytes of tables.', () => stats().tree.sizeBytes);
  const treeStat = (name: string): number | undefined => stats().tree.metrics?.[name];
  for (const [name, kind, help] of TREE_METRICS) {
    const fullName = `kvorum_storage_${name}`;
    if (kind === 'gauge') metrics.gauge(fullName, help, () => treeStat(name));
    else {
      metrics.counter(`${fullName}_total`, help, () => treeStat(name));
      metrics.alias(fullName, `${fullName}_total`);
    }
  }
  addLevelMetrics(metrics, treeStat);
}

function addLevelMetrics(metrics: Metrics, treeStat: (name: string) => number | undefined): void {
  const byLevel = (unit: string): Sample<number>[] =>
    Array.from({ length: LEVEL_COUNT }, (_, level) => ({
      level,
      value: treeStat(`level${level}_${unit}`),
    })).flatMap(({ level, value }) => (value === undefined ? [] : [{ labels: { level }, value }]));
  metrics.gauge('kvorum_storage_level_tables', 'Tables in a level.', () => byLevel('tables'));
  metrics.gauge('kvorum_storage_level_bytes', 'Bytes of tables in a level.', () => byLevel('bytes'));
  for (let level = 0; level < LEVEL_COUNT; level++) {
    for (const unit of ['tables', 'bytes']) {
      const legacyName = `level${level}_${unit}`;
      const help = `Old name of kvorum_storage_level_${unit}{level="${level}"}.`;
      metrics.gauge(`kvorum_storage_${legacyName}`, help, () => treeStat(legacyName));
    }
  }
}
