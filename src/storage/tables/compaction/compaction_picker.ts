/**
 * Picks the next compaction as a pure function of the levels
 * (docs/internals/decisions/0009_leveled_compaction.md).
 *
 * This is leveled compaction as in LevelDB and RocksDB (O'Neil et al., "The log-structured merge-tree",
 * 1996). Level 0 is due at `l0Trigger` runs, and a deeper level when it exceeds its target size. Targets are
 * dynamic, as in RocksDB, but with an equal ratio between levels. The tree uses the smallest k with
 * levelBaseBytes * growth^k >= size. Level i < k may hold levelBaseBytes * m^i, where m = (size /
 * levelBaseBytes)^(1/k) <= growth. Expected write amplification is 1 + k * (1 + m) for random overwrites, and
 * 1 for a sequential load. Space amplification is up to 1 + 1/m, plus level 0.
 *
 * Sizes that concern the data count a table with its separated values (`weightOf`), so the tree has the same
 * shape with and without them. Sizes that concern the work of a merge count its files.
 *
 * Below level 0, the picker chooses the table with the lowest overlap ratio (kMinOverlappingRatio, the
 * cheapest in RocksDB's measurements). A table without overlap moves down without a rewrite, unless it would
 * overlap too much of the grandparent level.
 *
 * If no level is due, it rewrites tables with enough estimated garbage: superseded versions and tombstones at
 * or below the compact revision. This terminates, because each rewrite moves data down, raises
 * `cleanedRevision` (the estimate's baseline), or removes all tombstones.
 *
 * Invariants:
 * - No older version of a key stays above a newer one. A level 0 table compacts with the older ones that
 *   it overlaps.
 * - Every output-level table within the inputs' key span is an input. Damaged tables never are.
 */

import { compareKeys } from '../../../foundation/record.ts';
import type { TableInfo } from '../format/format.ts';
import {
  bytesOfTables,
  DEEPEST_LEVEL,
  type KeySpan,
  type Levels,
  type PlacedTable,
  spanOf,
  type ValueTable,
  weightOf,
  weightOfTables,
} from '../format/levels.ts';

export interface CompactionOptions {
  /** Approximately the total size of `l0Trigger` flushes. */
  readonly levelBaseBytes: number;
  readonly growth: number;
  /** Number of level 0 runs that triggers a compaction. */
  readonly l0Trigger: number;
  readonly tableSizeBytes: number;
}

export interface Move {
  readonly kind: 'move';
  readonly tables: readonly PlacedTable[];
  readonly from: number;
  /** The destination level. */
  readonly level: number;
}

export interface Merge {
  readonly kind: 'merge';
  readonly reason:
    | 'runs'
    | 'size'
    | 'garbage'
    | 'fragments'
    | 'split'
    | 'values'
    | 'reads'
    | 'pieces'
    | 'gather';
  /** Sorted runs, newest first. */
  readonly inputs: readonly (readonly PlacedTable[])[];
  /** The output level. */
  readonly level: number;
  /** Key spans with older data below the output. Tombstones in them must be kept. */
  readonly below: readonly KeySpan[];
  /** Target output size. Reduced if a full table would overlap too much of the next level. */
  readonly tableSizeBytes: number;
  /** Ascending keys at which a new output table must start. */
  readonly cutBefore?: readonly Uint8Array[];
  /** The value tables to collect, most urgent first, if not those that are due (value_collection.ts). */
  readonly collects?: readonly ValueTable[];
}

export type Compaction = Move | Merge;

/** Maximum grandparent overlap of a moved table, in table sizes. Bounds its later compaction cost. */
const MAX_GRANDPARENT_TABLES = 10;
/** Limit, in table sizes, on a compaction that is expanded with more upper-level tables. */
const MAX_EXPANDED_TABLES = 25;
/** The target output size is at least the table size divided by this. */
const MAX_PIECES = 16;
/** Minimum number of adjacent small tables that are merged into one. */
const MIN_FRAGMENTS = 8;
/** Minimum fraction of garbage in the input that justifies a compaction. */
const MIN_GARBAGE_RATIO = 0.25;
/** With less garbage, a due level 0 is merged whole, because each partial merge rewrites level 1 again. */
const MIN_PARTIAL_GARBAGE_RATIO = 0.5;
/** A smaller level 1 is rewritten too quickly to slow writes down. */
const COSTLY_LEVEL_BYTES = 64 * 1024 * 1024;

/** Returns each level's target size. It is Infinity for level 0 and from the last used level down. */
export function levelTargets(levels: Levels, options: CompactionOptions): number[] {
  const { levelBaseBytes } = options;
  const total = weightOfTables(levels.all());
  const last = Math.max(lastLevelFor(total, options), levels.deepest());
  const step = Math.max(1, (total / levelBaseBytes) ** (1 / last));
  return levels.levels.map((_, level) =>
    level === 0 || level >= last ? Number.POSITIVE_INFINITY : levelBaseBytes * step ** level,
  );
}

/** Every merge of level 0 rewrites level 1, so a large level 1 makes it wait for half again as many runs. */
function dueRuns(levels: Levels, { l0Trigger, levelBaseBytes }: CompactionOptions): number {
  const isCostly = bytesOfTables(levels.level(1)) > Math.max(COSTLY_LEVEL_BYTES, levelBaseBytes);
  return isCostly ? 1.5 * l0Trigger : l0Trigger;
}

/** Returns each level's compaction score. Level 0 is due at 1, and the others above 1. */
export function levelScores(levels: Levels, options: CompactionOptions): number[] {
  const targets = levelTargets(levels, options);
  return levels.levels.map((tables, level) =>
    level === 0 ? levels.runCount() / dueRuns(levels, options) : weightOfTables(tables) / targets[level]!,
  );
}

/** Estimates the bytes to rewrite until every level is within its target. */
export function pendingCompactionBytes(levels: Levels, options: CompactionOptions): number {
  const targets = levelTargets(levels, options);
  const sizes = levels.levels.map(weightOfTables);
  let carried = levels.runCount() >= dueRuns(levels, options) ? sizes[0]! : 0;
  let pending = carried > 0 ? carried + sizes[1]! : 0;
  for (let level = 1; level < DEEPEST_LEVEL; level++) {
    const excess = Math.max(0, sizes[level]! + carried - targets[level]!);
    pending += excess * (1 + sizes[level + 1]! / Math.max(1, sizes[level]!));
    carried = excess;
  }
  // A merge leaves separated values where they are.
  return pending * (bytesOfTables(levels.all()) / Math.max(1, weightOfTables(levels.all())));
}

/** Returns the deepest level that a tree of this size uses. */
export function lastLevelFor(totalBytes: number, options: CompactionOptions): number {
  let last = 1;
  while (last < DEEPEST_LEVEL && options.levelBaseBytes * options.growth ** last < totalBytes) last++;
  return last;
}

/**
 * Returns the next compaction, or undefined if none is needed or all would involve damaged tables.
 * @param pieces Tables that are small on purpose.
 */
export function pickCompaction(
  levels: Levels,
  compactRevision: number,
  options: CompactionOptions,
  damaged: ReadonlySet<number> = new Set(),
  pieces = new WeakSet<TableInfo>(),
): Compaction | undefined {
  return new Picker(levels, compactRevision, options, damaged).pick(pieces);
}

/** Returns the merge with the highest garbage ratio, ignoring level scores, if any is worthwhile. */
export function pickGarbage(
  levels: Levels,
  compactRevision: number,
  options: CompactionOptions,
  damaged: ReadonlySet<number> = new Set(),
): Merge | undefined {
  return new Picker(levels, compactRevision, options, damaged).garbage(false);
}

/** Returns the next step towards a single sorted run, which moves the newest data one level down. */
export function pickForReads(
  levels: Levels,
  compactRevision: number,
  options: CompactionOptions,
  damaged: ReadonlySet<number>,
): Compaction | undefined {
  if (levels.sortedRunCount() < 2) return undefined;
  const found = new Picker(levels, compactRevision, options, damaged).fromTop();
  return found?.kind === 'merge' ? { ...found, reason: 'reads' } : found;
}

/** Whether an older table may hold versions of the table's keys. */
export function liesAboveOlder(levels: Levels, table: PlacedTable, level: number): boolean {
  return (
    levels.overlapsDeeperLevel(level, table.info) ||
    (level === 0 && olderInLevel0(levels, [table]).length > 0)
  );
}

/** Takes a table one level down, or rewrites it if it is at the bottom. Undefined if damage forbids that. */
export function pickDescent(
  levels: Levels,
  table: PlacedTable,
  level: number,
  options: CompactionOptions,
  damaged: ReadonlySet<number>,
): Compaction | undefined {
  return new Picker(levels, 0, options, damaged).descent(table, level);
}

/**
 * Plans a merge of sorted runs (newest first) into `level`.
 * REQUIRES: the inputs satisfy the invariants at the top of this file.
 */
export function planMerge(
  levels: Levels,
  inputs: readonly (readonly PlacedTable[])[],
  level: number,
  reason: Merge['reason'],
  options: CompactionOptions,
): Merge {
  const runs = inputs.filter((run) => run.length > 0);
  const tables = runs.flat();
  const inputSpan = spanOf(tables);
  const older = level === 0 ? olderInLevel0(levels, tables, inputSpan) : [];
  const below: KeySpan[] = older.map(({ info }) => keysOf(info));
  for (let deeper = level + 1; deeper <= DEEPEST_LEVEL; deeper++)
    for (const { info } of levels.overlapping(deeper, inputSpan)) below.push(keysOf(info));
  return {
    kind: 'merge',
    reason,
    inputs: runs,
    level,
    below,
    tableSizeBytes: outputTableBytes(levels, tables, level, options),
  };
}

/** Returns the level 0 tables that overlap `span` and were flushed before all of `tables`. */
function olderInLevel0(
  levels: Levels,
  tables: readonly PlacedTable[],
  span: KeySpan = spanOf(tables),
): PlacedTable[] {
  const oldest = Math.min(...tables.map((table) => table.flushSequence));
  return levels.overlapping(0, span).filter((table) => table.flushSequence < oldest);
}

function keysOf({ smallestKey, largestKey }: KeySpan): KeySpan {
  return { smallestKey, largestKey };
}

/** Returns an output size that keeps overlap within `MAX_GRANDPARENT_TABLES`, assuming uniform keys. */
function outputTableBytes(
  levels: Levels,
  tables: readonly PlacedTable[],
  level: number,
  { tableSizeBytes }: CompactionOptions,
): number {
  const nextBytes = bytesOfTables(levels.overlapping(level + 1, spanOf(tables)));
  const pieces = nextBytes / (MAX_GRANDPARENT_TABLES * tableSizeBytes);
  const even = pieces <= 1 ? tableSizeBytes : bytesOfTables(tables) / pieces;
  return Math.ceil(Math.max(tableSizeBytes / MAX_PIECES, Math.min(tableSizeBytes, even)));
}

class Picker {
  readonly #levels: Levels;
  readonly #compactRevision: number;
  readonly #options: CompactionOptions;
  readonly #damaged: ReadonlySet<number>;

  constructor(
    levels: Levels,
    compactRevision: number,
    options: CompactionOptions,
    damaged: ReadonlySet<number>,
  ) {
    this.#levels = levels;
    this.#compactRevision = compactRevision;
    this.#options = options;
    this.#damaged = damaged;
  }

  pick(pieces: WeakSet<TableInfo>): Compaction | undefined {
    const scores = levelScores(this.#levels, this.#options);
    const due = scores
      .map((score, level) => ({ score, level }))
      .filter(({ score, level }) => (level === 0 ? score >= 1 : score > 1))
      .sort((a, b) => b.score - a.score);
    const targets = levelTargets(this.#levels, this.#options);
    for (const { level } of due) {
      const found = level === 0 ? this.#fromLevel0() : this.#fromLevel(level, targets[level]!);
      if (found !== undefined) return found;
    }
    return this.garbage(true) ?? this.#pickFragments(pieces);
  }

  /** REQUIRES: there are two sorted runs or more. */
  fromTop(): Compaction | undefined {
    const level = this.#levels.levels.findIndex((tables) => tables.length > 0);
    return level === 0 ? this.#fromLevel0() : this.#fromLevel(level, 0);
  }

  descent(table: PlacedTable, level: number): Compaction | undefined {
    const levels = this.#levels;
    let merge: Merge;
    if (!liesAboveOlder(levels, table, level)) merge = this.#merge([[table]], level, 'garbage');
    else if (level === 0)
      merge = this.#mergeGroup(groupsOfLevel0(levels).find(({ upper }) => upper.includes(table))!, 'garbage');
    else {
      const lower = levels.overlapping(level + 1, table.info);
      if (lower.length === 0) return { kind: 'move', tables: [table], from: level, level: level + 1 };
      merge = this.#merge(this.#expand(level, { upper: [table], lower }), level + 1, 'garbage');
    }
    return this.#isUndamaged(merge.inputs.flat()) ? merge : undefined;
  }

  #fromLevel0(): Compaction | undefined {
    const groups = groupsOfLevel0(this.#levels).filter((group) => this.#isUndamaged(group.all));
    const moving = groups
      .filter((group) => group.all.length === 1 && this.#mayMove(group.all[0]!, 1))
      .flatMap((group) => group.all);
    if (moving.length > 0) return { kind: 'move', tables: moving, from: 0, level: 1 };
    let best: OverlapGroup | undefined;
    for (const group of groups)
      if (best === undefined || groupPriority(group) > groupPriority(best)) best = group;
    if (best === undefined) return undefined;
    const older = this.#mergeGroup(this.#withoutHistory(best) ?? best, 'runs');
    return this.#garbageRatio(older, 0) >= MIN_PARTIAL_GARBAGE_RATIO ? older : this.#mergeGroup(best, 'runs');
  }

  /**
   * Returns the group's flushes that end at or below the compact revision, or undefined if there are none.
   * Rewriting newer ones would copy versions that expire soon. This postpones at most one flush's garbage.
   *
   * Returns the whole group once the compact revision has reached the newest flush, or if it may have passed
   * a tombstone in a newer flush, which can free any amount of space.
   */
  #withoutHistory(group: OverlapGroup): OverlapGroup | undefined {
    const retained = group.upper.filter(({ info }) => info.largestRevision > this.#compactRevision);
    const isReached = ({ info }: PlacedTable): boolean => info.smallestRevision <= this.#compactRevision;
    if (retained.every(isReached)) return group;
    const firstRetained = Math.min(...retained.map((table) => table.flushSequence));
    const spared = group.upper.filter((table) => table.flushSequence >= firstRetained);
    if (spared.some((table) => table.info.tombstoneCount > 0 && isReached(table))) return group;
    if (spared.length === group.upper.length) return undefined;
    return flushedUpTo(this.#levels, group, firstRetained - 1);
  }

  #garbageRatio(merge: Merge, level: number): number {
    return this.#droppableBytes(merge, level) / weightOfTables(merge.inputs.flat());
  }

  #mergeGroup(group: OverlapGroup, reason: Merge['reason']): Merge {
    const runs = new Map<number, PlacedTable[]>();
    for (const table of group.upper) {
      const run = runs.get(table.flushSequence);
      if (run === undefined) runs.set(table.flushSequence, [table]);
      else run.push(table);
    }
    return this.#merge([...runs.values(), group.lower], 1, reason);
  }

  #fromLevel(level: number, targetBytes: number): Compaction | undefined {
    const tables = this.#levels.level(level).filter((table) => this.#isUndamaged([table]));
    const moving: PlacedTable[] = [];
    let excess = weightOfTables(this.#levels.level(level)) - targetBytes;
    for (const table of tables) {
      if (excess <= 0) break;
      if (this.#levels.overlapping(level + 1, table.info).length > 0 || !this.#mayMove(table, level + 1))
        continue;
      moving.push(table);
      excess -= weightOf(table.info);
    }
    if (moving.length > 0) return { kind: 'move', tables: moving, from: level, level: level + 1 };
    const best = this.#leastOverlapping(level, tables);
    if (best === undefined) return undefined;
    return this.#merge(this.#expand(level, best), level + 1, 'size');
  }

  /** Returns the table with the lowest overlap ratio, and the next-level tables that it overlaps. */
  #leastOverlapping(level: number, tables: readonly PlacedTable[]): LevelInputs | undefined {
    let best: LevelInputs | undefined;
    let bestRatio = Number.POSITIVE_INFINITY;
    for (const table of tables) {
      const lower = this.#levels.overlapping(level + 1, table.info);
      const ratio = bytesOfTables(lower) / weightOf(table.info);
      if (ratio >= bestRatio || !this.#isUndamaged(lower)) continue;
      best = { upper: [table], lower };
      bestRatio = ratio;
    }
    return best;
  }

  /** Adds upper-level tables that require no additional lower-level input, as LevelDB does. */
  #expand(level: number, { upper, lower }: LevelInputs): PlacedTable[][] {
    if (lower.length === 0) return [[...upper], []];
    const inputSpan = spanOf([...upper, ...lower]);
    const limitBytes = MAX_EXPANDED_TABLES * this.#options.tableSizeBytes;
    const lowerSet = new Set(lower);
    const wider = this.#levels.overlapping(level, inputSpan).filter((table) => {
      const below = this.#levels.overlapping(level + 1, table.info);
      return below.every((one) => lowerSet.has(one));
    });
    const fits = bytesOfTables([...wider, ...lower]) <= limitBytes && this.#isUndamaged(wider);
    return [fits ? wider : [...upper], [...lower]];
  }

  /** With `sparesHistory`, merges of level 0 leave out the flushes that `#withoutHistory` excludes. */
  garbage(sparesHistory: boolean): Merge | undefined {
    if (this.#compactRevision === 0) return undefined;
    let best: Merge | undefined;
    let bestShare = MIN_GARBAGE_RATIO;
    this.#levels.levels.forEach((tables, level) => {
      let groups = level === 0 ? groupsOfLevel0(this.#levels) : [];
      if (sparesHistory) groups = groups.flatMap((group) => this.#withoutHistory(group) ?? []);
      for (const table of tables) {
        if (!mayHoldGarbage(table, this.#compactRevision)) continue;
        const isBottom = !this.#levels.overlapsDeeperLevel(level, table.info);
        if (garbageShare(table, this.#compactRevision, isBottom) === 0) continue;
        const merge = this.#garbageMerge(table, level, isBottom, groups);
        if (merge === undefined) continue;
        const share = this.#garbageRatio(merge, level);
        if (share < bestShare) continue;
        best = merge;
        bestShare = share;
      }
    });
    return best;
  }

  #garbageMerge(
    table: PlacedTable,
    level: number,
    isBottom: boolean,
    groups: readonly OverlapGroup[],
  ): Merge | undefined {
    let merge: Merge | undefined;
    if (level === 0) {
      const group = groups.find((one) => one.upper.includes(table));
      if (group !== undefined) merge = this.#mergeGroup(group, 'garbage');
    } else if (isBottom) merge = this.#merge([[table]], level, 'garbage');
    else
      merge = this.#merge([[table], this.#levels.overlapping(level + 1, table.info)], level + 1, 'garbage');
    return merge !== undefined && this.#isUndamaged(merge.inputs.flat()) ? merge : undefined;
  }

  /** Estimates how many bytes a merge would free. */
  #droppableBytes(merge: Merge, level: number): number {
    const lower = merge.level > level ? (merge.inputs.at(-1) ?? []) : [];
    const records = lower.reduce((sum, { info }) => sum + info.recordCount, 0);
    const hiddenBytes = records === 0 ? 0 : weightOfTables(lower) / records;
    return merge.inputs.flat().reduce((sum, table) => {
      const isLower = lower.includes(table);
      const isBottom = !this.#levels.overlapsDeeperLevel(isLower ? merge.level : level, table.info);
      const hidden = isLower ? 0 : hiddenBytes;
      return sum + garbageBytes(table, this.#compactRevision, isBottom, hidden, weightOf(table.info));
    }, 0);
  }

  /** Finds a run of adjacent small tables that can be merged into one. */
  #pickFragments(pieces: WeakSet<TableInfo>): Merge | undefined {
    for (let level = 1; level <= DEEPEST_LEVEL; level++) {
      const tables = this.#levels.level(level);
      let first = 0;
      let bytes = 0;
      for (let i = 0; i < tables.length; i++) {
        bytes += tables[i]!.info.fileBytes;
        if (!this.#isUndamaged([tables[i]!]) || pieces.has(tables[i]!.info)) {
          first = i + 1;
          bytes = 0;
        }
        while (bytes > this.#options.tableSizeBytes) bytes -= tables[first++]!.info.fileBytes;
        const isFull =
          i + 1 === tables.length || bytes + tables[i + 1]!.info.fileBytes > this.#options.tableSizeBytes;
        if (i - first + 1 < MIN_FRAGMENTS || !isFull) continue;
        const merge = this.#merge([tables.slice(first, i + 1)], level, 'fragments');
        if (merge.tableSizeBytes >= bytes) return merge;
      }
    }
    return undefined;
  }

  #merge(inputs: readonly (readonly PlacedTable[])[], level: number, reason: Merge['reason']): Merge {
    return planMerge(this.#levels, inputs, level, reason, this.#options);
  }

  /** Returns true if a table that overlaps nothing in `level` may move there without a rewrite. */
  #mayMove(table: PlacedTable, level: number): boolean {
    const isBottom = !this.#levels.overlapsDeeperLevel(level - 1, table.info);
    if (garbageShare(table, this.#compactRevision, isBottom) >= MIN_GARBAGE_RATIO) return false;
    if (level >= DEEPEST_LEVEL) return true;
    const grandparents = bytesOfTables(this.#levels.overlapping(level + 1, table.info));
    return grandparents <= MAX_GRANDPARENT_TABLES * this.#options.tableSizeBytes;
  }

  #isUndamaged(tables: readonly PlacedTable[]): boolean {
    return this.#damaged.size === 0 || !tables.some((table) => this.#damaged.has(table.info.fileNumber));
  }
}

interface LevelInputs {
  readonly upper: readonly PlacedTable[];
  readonly lower: readonly PlacedTable[];
}

/** Transitively overlapping tables from levels 0 and 1, with at least one from level 0. */
interface OverlapGroup {
  /** The level 0 tables, in that level's order. */
  readonly upper: PlacedTable[];
  /** The level 1 tables, in key order. */
  readonly lower: PlacedTable[];
  readonly all: PlacedTable[];
}

/** Ranks groups by their number of runs. Ties favor the smaller share of level 1 bytes. */
function groupPriority(group: OverlapGroup): number {
  const runs = new Set(group.upper.map((table) => table.flushSequence)).size;
  const upperBytes = bytesOfTables(group.upper);
  return runs + upperBytes / (upperBytes + bytesOfTables(group.lower) + 1);
}

/** Groups the tables of levels 0 and 1 that must be compacted together, because their keys overlap. */
function groupsOfLevel0(levels: Levels): OverlapGroup[] {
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
function flushedUpTo(levels: Levels, group: OverlapGroup, flushSequence: number): OverlapGroup {
  const upper = group.upper.filter((table) => table.flushSequence <= flushSequence);
  const lower = [...levels.overlapping(1, spanOf(upper))];
  return { upper, lower, all: [...upper, ...lower] };
}

/** Returns the fraction of revisions in (after, largest] that are at or below `revision`. */
function compactedFraction(after: number, largest: number, revision: number): number {
  if (revision <= after) return 0;
  return revision >= largest ? 1 : (revision - after) / (largest - after);
}

/** Estimates the number of versions superseded within the table at or below the compact revision. */
function supersededCount({ info, cleanedRevision }: PlacedTable, compactRevision: number): number {
  if (cleanedRevision >= info.largestRevision) return 0;
  const after = Math.max(cleanedRevision, info.smallestRevision - 1);
  return (info.recordCount - info.keyCount) * compactedFraction(after, info.largestRevision, compactRevision);
}

/**
 * Estimates the tombstones at or below the compact revision that a rewrite removes (at the bottom) or moves
 * down.
 */
function tombstoneCount(table: PlacedTable, compactRevision: number, isBottom: boolean): number {
  const { info, cleanedRevision } = table;
  if (compactRevision >= info.largestRevision) return info.tombstoneCount;
  const smallest = info.smallestRevision - 1;
  const after = isBottom ? Math.max(cleanedRevision, smallest) : smallest;
  return info.tombstoneCount * compactedFraction(after, info.largestRevision, compactRevision);
}

/** A cheap precheck. Returns false if the table certainly has no garbage. */
function mayHoldGarbage({ info }: PlacedTable, compactRevision: number): boolean {
  return (
    info.smallestRevision <= compactRevision && (info.recordCount > info.keyCount || info.tombstoneCount > 0)
  );
}

/**
 * Estimates from a table's property counts how much a rewrite would remove. Revisions are assumed to be
 * uniformly distributed over the table's revision range.
 *
 * Invariant: a table whose `cleanedRevision` has reached the compact revision has no estimated garbage,
 * except for tombstones that a rewrite is certain to remove or move down.
 *
 * Estimates the removable fraction of a table's records. `isBottom` means that no deeper table overlaps it.
 */
export function garbageShare(table: PlacedTable, compactRevision: number, isBottom: boolean): number {
  if (compactRevision === 0) return 0;
  const count = supersededCount(table, compactRevision) + tombstoneCount(table, compactRevision, isBottom);
  return Math.min(1, count / table.info.recordCount);
}

/**
 * Estimates the removable part of the table's `sizeBytes`. Each tombstone also frees a version of
 * `hiddenBytes` in a deeper level.
 */
export function garbageBytes(
  table: PlacedTable,
  compactRevision: number,
  isBottom: boolean,
  hiddenBytes: number,
  sizeBytes = table.info.fileBytes,
): number {
  return (
    garbageShare(table, compactRevision, isBottom) * sizeBytes +
    hiddenBytes * tombstoneCount(table, compactRevision, isBottom)
  );
}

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
 * A part therefore needs space for at most two tables
 * (docs/internals/decisions/0019_space_for_reclaiming.md).
 *
 * The picker's invariants hold. A level 0 run moves down only if no older overlapping run
 * stays behind. Splitting terminates, because a piece is never split again over the same lower tables.
 *
 * Returns `merge` if it fits, otherwise a part that fits, or undefined if none does.
 */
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
