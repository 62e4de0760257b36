/**
 * A part of a compaction for which there is room, where there is none for all of it.
 *
 * A merge writes its output before its inputs go, so a whole one may need as much room as the store has data. It is done in parts instead:
 *
 * 1. Of level 0 the oldest runs, as many as fit; of a deeper level a single table; each with what lies below.
 * 2. Where that is too much: the upper tables are rewritten in their place, one at a time, and end where the tables below begin (`split`). From then on each lies over one
 *    table at most, and can be merged with that one alone.
 *
 * So the most that a part needs is room for two tables (docs/decisions/0019_room_to_work_free.md).
 *
 * Invariants: those of compaction_picker.ts; of level 0, runs go down only when no older one that overlaps them stays. It ends: a split leaves tables that are never split
 * again for the same tables below.
 */
import { compareKeys } from '../../../record.ts';
import { type Levels, type PlacedTable, spanOf } from '../format/levels.ts';
import { type Compaction, type CompactionOptions, type Merge, planMerge } from './compaction_picker.ts';

/** Gives `merge` itself where it fits; undefined: no part of it does. */
export function fitToRoom(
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

/** Runs of level 0, newest first: without the newest one, without the newest two, ... */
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
