/**
 * Computes the size limit for revision history.
 *
 * The limit is `node.historyBytes` if set. Otherwise it is the larger of the live data size and
 * `DEFAULT_BYTES`, so an emptied store releases its space. It is also capped at a fraction of the free space,
 * so history shrinks before the disk fills.
 */
import type { CompactionRules } from '../../kv/compaction.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';

const DEFAULT_BYTES = 128 * 1024 * 1024;
/** History may use at most the free space divided by this. */
const FREE_SPACE_DIVISOR = 3;

/**
 * Returns the oldest revision that fits within the history size limit, or 0 if all revisions fit.
 * @param spareBytes bytes that can be written before disk space is low
 */
export function oldestRevisionWithinLimit(
  engine: Engine,
  rules: CompactionRules,
  spareBytes: number,
): number {
  const { history } = engine;
  const keptBytes = history.keptBytes;
  const diskLimitBytes = spareBytes / FREE_SPACE_DIVISOR;
  // Fast path: most stores are far below every limit.
  if (keptBytes <= Math.min(rules.historyBytes ?? DEFAULT_BYTES, diskLimitBytes)) return 0;
  const limitBytes = rules.historyBytes ?? Math.max(DEFAULT_BYTES, liveBytes(engine, keptBytes));
  return history.compactRevisionFor(Math.min(limitBytes, diskLimitBytes));
}

function liveBytes(engine: Engine, historyBytes: number): number {
  const { tree, memtableBytes } = engine.stats();
  return Math.max(0, tree.sizeBytes + memtableBytes - historyBytes);
}
