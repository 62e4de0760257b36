/**
 * Picks the next compaction as a pure function of the levels (docs/decisions/0009_leveled_compaction.md).
 *
 * This is leveled compaction as in LevelDB and RocksDB (O'Neil et al., "The log-structured merge-tree",
 * 1996). Level 0 is due at `l0Trigger` runs, and a deeper level when it exceeds its target size. Targets are
 * dynamic, as in RocksDB, but with an equal ratio between levels. The tree uses the smallest k with
 * levelBaseBytes * growth^k >= size. Level i < k may hold levelBaseBytes * m^i, where m = (size /
 * levelBaseBytes)^(1/k) <= growth. Expected write amplification is 1 + k * (1 + m) for random overwrites, and
 * 1 for a sequential load. Space amplification is up to 1 + 1/m, plus level 0.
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
import {
  bytesOfTables,
  DEEPEST_LEVEL,
  type KeySpan,
  type Levels,
  type PlacedTable,
  spanOf,
} from '../format/levels.ts';
import { garbageBytes, garbageShare, mayHoldGarbage } from './garbage.ts';
import { flushedUpTo, groupPriority, groupsOfLevel0, type OverlapGroup } from './overlap_groups.ts';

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
  readonly reason: 'runs' | 'size' | 'garbage' | 'fragments' | 'split';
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

/** Returns each level's target size. It is Infinity for level 0 and from the last used level down. */
export function levelTargets(levels: Levels, options: CompactionOptions): number[] {
  const { levelBaseBytes } = options;
  const total = bytesOfTables(levels.all());
  const last = Math.max(lastLevelFor(total, options), levels.deepest());
  const step = Math.max(1, (total / levelBaseBytes) ** (1 / last));
  return levels.levels.map((_, level) =>
    level === 0 || level >= last ? Number.POSITIVE_INFINITY : levelBaseBytes * step ** level,
  );
}

/** Returns each level's compaction score. Level 0 is due at 1, and the others above 1. */
export function levelScores(levels: Levels, options: CompactionOptions): number[] {
  const targets = levelTargets(levels, options);
  return levels.levels.map((tables, level) =>
    level === 0 ? levels.runCount() / options.l0Trigger : bytesOfTables(tables) / targets[level]!,
  );
}

/** Estimates the bytes to rewrite until every level is within its target. */
export function pendingCompactionBytes(levels: Levels, options: CompactionOptions): number {
  const targets = levelTargets(levels, options);
  const sizes = levels.levels.map(bytesOfTables);
  let carried = levels.runCount() >= options.l0Trigger ? sizes[0]! : 0;
  let pending = carried > 0 ? carried + sizes[1]! : 0;
  for (let level = 1; level < DEEPEST_LEVEL; level++) {
    const excess = Math.max(0, sizes[level]! + carried - targets[level]!);
    pending += excess * (1 + sizes[level + 1]! / Math.max(1, sizes[level]!));
    carried = excess;
  }
  return pending;
}

/** Returns the deepest level that a tree of this size uses. */
export function lastLevelFor(totalBytes: number, options: CompactionOptions): number {
  let last = 1;
  while (last < DEEPEST_LEVEL && options.levelBaseBytes * options.growth ** last < totalBytes) last++;
  return last;
}

/** Returns the next compaction, or undefined if none is needed or all would involve damaged tables. */
export function pickCompaction(
  levels: Levels,
  compactRevision: number,
  options: CompactionOptions,
  damaged: ReadonlySet<number> = new Set(),
): Compaction | undefined {
  return new Picker(levels, compactRevision, options, damaged).pick();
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
export function olderInLevel0(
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

  pick(): Compaction | undefined {
    const scores = levelScores(this.#levels, this.#options);
    const due = scores
      .map((score, level) => ({ score, level }))
      .filter(({ score, level }) => (level === 0 ? score >= 1 : score > 1))
      .sort((a, b) => b.score - a.score);
    for (const { level } of due) {
      const found = level === 0 ? this.#fromLevel0() : this.#fromLevel(level);
      if (found !== undefined) return found;
    }
    return this.garbage(true) ?? this.#pickFragments();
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
    return this.#reclaimableBytes(merge, level) / bytesOfTables(merge.inputs.flat());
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

  #fromLevel(level: number): Compaction | undefined {
    const tables = this.#levels.level(level).filter((table) => this.#isUndamaged([table]));
    const target = levelTargets(this.#levels, this.#options)[level]!;
    const moving: PlacedTable[] = [];
    let excess = bytesOfTables(this.#levels.level(level)) - target;
    for (const table of tables) {
      if (excess <= 0) break;
      if (this.#levels.overlapping(level + 1, table.info).length > 0 || !this.#mayMove(table, level + 1))
        continue;
      moving.push(table);
      excess -= table.info.fileBytes;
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
      const ratio = bytesOfTables(lower) / table.info.fileBytes;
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

  /** Estimates how many bytes a merge would reclaim. */
  #reclaimableBytes(merge: Merge, level: number): number {
    const lower = merge.level > level ? (merge.inputs.at(-1) ?? []) : [];
    const records = lower.reduce((sum, { info }) => sum + info.recordCount, 0);
    const hiddenBytes = records === 0 ? 0 : bytesOfTables(lower) / records;
    return merge.inputs.flat().reduce((sum, table) => {
      const isLower = lower.includes(table);
      const isBottom = !this.#levels.overlapsDeeperLevel(isLower ? merge.level : level, table.info);
      return sum + garbageBytes(table, this.#compactRevision, isBottom, isLower ? 0 : hiddenBytes);
    }, 0);
  }

  /** Finds a run of adjacent small tables that can be merged into one. */
  #pickFragments(): Merge | undefined {
    for (let level = 1; level <= DEEPEST_LEVEL; level++) {
      const tables = this.#levels.level(level);
      let first = 0;
      let bytes = 0;
      for (let i = 0; i < tables.length; i++) {
        bytes += tables[i]!.info.fileBytes;
        if (!this.#isUndamaged([tables[i]!])) {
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
