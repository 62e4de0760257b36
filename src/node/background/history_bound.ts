/**
 * Computes the size limit for revision history.
 *
 * The limit is `node.historyBytes` if set. Otherwise it is the larger of the live data size and
 * `DEFAULT_BYTES`, so an emptied store releases its space, and recent history may take `RECENT_BYTES`. Either
 * limit is capped at a fraction of the free space, so history shrinks before the disk fills.
 *
 * Invariant: while the disk has ample space, data deleted within `DELETE_GRACE_MS` counts against no limit
 * but `node.historyBytes`. A delete takes no new space, and must not compact the history that undoes it.
 */
import { type CompactableStore, type CompactionRules, recentRevision } from '../../kv/compaction.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';

const DEFAULT_BYTES = 128 * 1024 * 1024;
const RECENT_BYTES = 1024 * 1024 * 1024;
const DELETE_GRACE_MS = 3_600_000;
/** History may use at most the free space divided by this. */
const FREE_SPACE_DIVISOR = 3;

/**
 * Returns the oldest revision that fits within the history size limit, or 0 if all revisions fit.
 * @param spareBytes bytes that can be written before disk space is low
 */
export function oldestRevisionWithinLimit(
  engine: Engine,
  store: CompactableStore,
  rules: CompactionRules,
  nowMs: number,
  spareBytes: number,
): number {
  const { history } = engine;
  const keptBytes = history.keptBytes;
  const diskShareBytes = spareBytes / FREE_SPACE_DIVISOR;
  // Fast path: most stores are far below every limit.
  if (keptBytes <= Math.min(rules.historyBytes ?? DEFAULT_BYTES, diskShareBytes)) return 0;
  const deletedBytes = engine.spaceGate.hasAmpleSpace
    ? history.shrunkBytesSince(store.revisionAt(nowMs - DELETE_GRACE_MS) ?? 0)
    : 0;
  if (rules.historyBytes !== undefined)
    return history.compactRevisionFor(Math.min(rules.historyBytes, diskShareBytes + deletedBytes));
  const oldestWithin = (bytes: number): number =>
    history.compactRevisionFor(Math.min(bytes, diskShareBytes) + deletedBytes);
  const limitBytes = Math.max(DEFAULT_BYTES, liveBytes(engine, keptBytes));
  return Math.max(
    Math.min(oldestWithin(limitBytes), recentRevision(store, nowMs)),
    oldestWithin(Math.max(limitBytes, RECENT_BYTES)),
  );
}

function liveBytes(engine: Engine, historyBytes: number): number {
  const { tree, memtableBytes } = engine.stats();
  return Math.max(0, tree.sizeBytes + memtableBytes - historyBytes);
}
