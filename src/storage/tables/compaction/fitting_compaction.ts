/**
 * Reduces a compaction to a part that fits in the available disk space.
 *
 * A merge writes its output before deleting its inputs, so it may need as much free space as the whole store.
 * The fallbacks are:
 *
 * 1. Merge only the oldest level 0 runs that fit, or one table of a deeper level, with the tables they
 *    overlap.
 * 2. If that is still too large, split the upper tables one at a time at the boundaries of the tables below
 *    (`split`). Each piece then overlaps at most one table and can be merged with it alone.
 *
 * A part therefore needs space for at most two tables (docs/decisions/0019_room_to_work_free.md).
 *
 * The invariants of compaction_picker.ts hold. A level 0 run moves down only if no older overlapping run
 * stays behind. Splitting terminates, because a piece is never split again over the same lower tables.
 */
import { compareKeys } from '../../../foundation/record.ts';
import { type Levels, type PlacedTable, spanOf } from '../format/levels.ts';
import { type Compaction, type CompactionOptions, type Merge, planMerge } from './compaction_picker.ts';

/** Returns `merge` if it fits, otherwise a part that fits, or undefined if none does. */
export function fitToFreeSpace(
  levels: Levels,
  merge: Merge,
  options: CompactionOptions,
  fits: (merge: Merge) => boolean,
): Compaction | undefined {
  if (fits(merge)) return merge;
  const inputs = new Set(merge.inputs.flat());
  const from = merge.level - 1;
  const upper = from < 0 ? [] : levels.level(from).filter((table) => inputs.has(table));
  const parts = from === 0 ? oldestRuns(upper) : upper.map((table) => [[table]]);
  for (const runs of parts) {
    const tables = runs.flat();
    const lower = tables.length === 0 ? [] : levels.overlapping(from + 1, spanOf(tables));
    if (lower.length === 0 && runs.length === 1) return { kind: 'move', tables, from, level: from + 1 };
    const part = planMerge(levels, [...runs, lower], from + 1, merge.reason, options);
    if (fits(part)) return part;
  }
  return firstSplit(levels, upper, from, options, fits);
}

/**
 * Returns shrinking subsets of the level 0 runs: all but the newest, all but the newest two, and so on. Each
 * is ordered newest first.
 */
function oldestRuns(upper: readonly PlacedTable[]): PlacedTable[][][] {
  const bySequence = new Map<number, PlacedTable[]>();
  for (const table of upper) {
    const run = bySequence.get(table.flushSequence);
    if (run === undefined) bySequence.set(table.flushSequence, [table]);
    else run.push(table);
  }
  const runs = [...bySequence.values()];
  return runs.slice(1).map((_, at) => runs.slice(at + 1));
}

function firstSplit(
  levels: Levels,
  upper: readonly PlacedTable[],
  from: number,
  options: CompactionOptions,
  fits: (merge: Merge) => boolean,
): Merge | undefined {
  for (const table of upper) {
    const cutBefore = levels
      .overlapping(from + 1, table.info)
      .map(({ info }) => info.smallestKey)
      .filter((key) => compareKeys(key, table.info.smallestKey) > 0);
    if (cutBefore.length === 0) continue;
    const split: Merge = { ...planMerge(levels, [[table]], from, 'split', options), cutBefore };
    if (fits(split)) return split;
  }
  return undefined;
}
