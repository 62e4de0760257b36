/** Groups the tables of levels 0 and 1 that must be compacted together, because their keys overlap. */
import { compareKeys } from '../../../foundation/record.ts';
import { bytesOfTables, type Levels, type PlacedTable, spanOf } from '../format/levels.ts';

/** Transitively overlapping tables from levels 0 and 1, with at least one from level 0. */
export interface OverlapGroup {
  /** The level 0 tables, in that level's order. */
  readonly upper: PlacedTable[];
  /** The level 1 tables, in key order. */
  readonly lower: PlacedTable[];
  readonly all: PlacedTable[];
}

/** Ranks groups by their number of runs. Ties favor the smaller share of level 1 bytes. */
export function groupPriority(group: OverlapGroup): number {
  const runs = new Set(group.upper.map((table) => table.flushSequence)).size;
  const upperBytes = bytesOfTables(group.upper);
  return runs + upperBytes / (upperBytes + bytesOfTables(group.lower) + 1);
}

export function groupsOfLevel0(levels: Levels): OverlapGroup[] {
  const upper = new Set(levels.level(0));
  const inOrder = [...levels.level(0), ...levels.level(1)].sort((a, b) =>
    compareKeys(a.info.smallestKey, b.info.smallestKey),
  );
  const members: PlacedTable[][] = [];
  let groupEnd: Uint8Array | undefined;
  for (const table of inOrder) {
    const { smallestKey, largestKey } = table.info;
    const overlapsGroup: boolean = groupEnd !== undefined && compareKeys(smallestKey, groupEnd) <= 0;
    if (overlapsGroup) members.at(-1)!.push(table);
    else members.push([table]);
    if (!overlapsGroup || compareKeys(largestKey, groupEnd!) > 0) groupEnd = largestKey;
  }
  const level0 = levels.level(0);
  return members
    .filter((tables) => tables.some((table) => upper.has(table)))
    .map((tables) => {
      const set = new Set(tables);
      return {
        upper: level0.filter((table) => set.has(table)),
        lower: levels.level(1).filter((table) => set.has(table)),
        all: tables,
      };
    });
}

/** Returns the part of a group that was flushed up to `flushSequence`. Newer tables may stay in level 0. */
export function flushedUpTo(levels: Levels, group: OverlapGroup, flushSequence: number): OverlapGroup {
  const upper = group.upper.filter((table) => table.flushSequence <= flushSequence);
  const lower = [...levels.overlapping(1, spanOf(upper))];
  return { upper, lower, all: [...upper, ...lower] };
}
