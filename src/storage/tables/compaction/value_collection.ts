/**
 * Decides which value tables a merge collects (docs/internals/decisions/0033_large_values_lie_apart.md).
 *
 * A merge collects a value table by moving the values that its inputs refer to. The file is deleted once no
 * table refers to it. Merges that run anyway collect what is due. If none runs, the table that holds on to
 * the most garbage is rewritten in place.
 *
 * Invariants:
 * - A damaged value table is never collected.
 * - A value table is begun only if all its live values fit, because moving a part of them frees nothing.
 *   Gathering has its own bounds (gathering.ts).
 * - Collecting ends: new value tables have no garbage, and a merge adds garbage only to those it collects.
 */
import type { TableInfo } from '../format/format.ts';
import {
  bytesOfTables,
  fileBytesOfValues,
  type Levels,
  type PlacedTable,
  referencesOf,
  type ValueTable,
} from '../format/levels.ts';
import { type CompactionOptions, type Merge, planMerge } from './compaction_picker.ts';

/** A value table is due with this share of garbage. Freeing a byte then costs at most 1.5 bytes of writes. */
const DUE_GARBAGE_RATIO = 0.4;
const DUE_GARBAGE_RATIO_IF_SHORT = 0.1;
/** A table is rewritten for garbage of these shares of its own size and of its values' size together. */
const REWRITE_TABLE_RATIO = 0.25;
const REWRITE_VALUES_RATIO = 0.08;
/** Each collected table takes half a megabyte of the merge's memory. */
const MAX_COLLECTED = 64;
/** It also takes one of its blocks, which is as large as a value. */
export const MAX_BLOCKS_BYTES = 16 * 1024 * 1024;
/** A merge moves at most this many times the larger of its inputs and the level base, to end soon. */
const MAX_MOVED_FACTOR = 2;
/** This many value tables below the table size divided by `SMALL_DIVISOR` are joined. */
const MIN_FRAGMENTS = 8;
const SMALL_DIVISOR = 8;

export interface CollectionState {
  readonly levels: Levels;
  readonly options: CompactionOptions;
  readonly damaged: ReadonlySet<number>;
  /** True if disk space matters more than writes. */
  readonly isShortOfSpace: boolean;
}

export interface Collection {
  readonly tables: readonly TableInfo[];
  /** The size on disk of the values that move. */
  readonly movedBytes: number;
}

export function garbageRatio({ info, liveBytes }: ValueTable): number {
  return 1 - liveBytes / info.valueBytes!;
}

function isDue(table: ValueTable, { damaged, isShortOfSpace }: CollectionState): boolean {
  const dueRatio = isShortOfSpace ? DUE_GARBAGE_RATIO_IF_SHORT : DUE_GARBAGE_RATIO;
  return garbageRatio(table) >= dueRatio && !damaged.has(table.info.fileNumber);
}

/** Returns the rewrite of the table that holds on to the most garbage for its size, if that is worthwhile. */
export function pickCollection(state: CollectionState): Merge | undefined {
  const { levels, options, damaged } = state;
  const due = [...levels.values.values()].filter((table) => isDue(table, state));
  if (due.length === 0) return undefined;
  let best: { table: PlacedTable; level: number } | undefined;
  let bestScore = 1;
  for (const [level, tables] of levels.levels.entries())
    for (const table of tables) {
      const { fileNumber, fileBytes, references, referencedBytes = 0 } = table.info;
      if (references === undefined || damaged.has(fileNumber)) continue;
      let heldBytes = 0;
      for (const { info, liveBytes } of due)
        heldBytes += ((info.valueBytes! - liveBytes) * (references.get(info.fileNumber) ?? 0)) / liveBytes;
      const score = heldBytes / (REWRITE_TABLE_RATIO * fileBytes + REWRITE_VALUES_RATIO * referencedBytes);
      if (score < bestScore) continue;
      best = { table, level };
      bestScore = score;
    }
  return best && planMerge(levels, [[best.table]], best.level, 'values', options);
}

/** Returns the value tables that `merge` collects, if their values may take `spareBytes` on disk. */
export function planCollection(merge: Merge, state: CollectionState, spareBytes: number): Collection {
  const { levels, options, damaged } = state;
  const inputs = merge.inputs.flat();
  const onlyCuts = merge.reason === 'split' || merge.reason === 'pieces';
  const references = referencesOf(onlyCuts ? [] : inputs.map(({ info }) => info));
  if (merge.reason === 'gather') {
    const tables = merge.collects!.map(({ info }) => info);
    const movedBytes = tables.reduce(
      (sum, info) => sum + fileBytesOfValues(info, references.get(info.fileNumber) ?? 0),
      0,
    );
    return movedBytes <= spareBytes ? { tables, movedBytes } : { tables: [], movedBytes: 0 };
  }
  // Above older data, a merge would read most of a value table for the few values that it refers to.
  const takesParts = merge.reason === 'values' || merge.below.length === 0;
  const referred = [...references.keys()]
    .map((fileNumber) => levels.values.get(fileNumber)!)
    .filter(({ info, liveBytes }) => takesParts || 2 * references.get(info.fileNumber)! >= liveBytes)
    .sort((a, b) => garbageRatio(b) - garbageRatio(a));
  const isSmall = ({ info }: ValueTable): boolean =>
    info.fileBytes < options.tableSizeBytes / SMALL_DIVISOR && !damaged.has(info.fileNumber);
  const joinsSmall = referred.filter(isSmall).length >= MIN_FRAGMENTS;
  const candidates =
    merge.collects ?? referred.filter((table) => isDue(table, state) || (joinsSmall && isSmall(table)));
  const enoughBytes = MAX_MOVED_FACTOR * Math.max(options.levelBaseBytes, bytesOfTables(inputs));
  const tables: TableInfo[] = [];
  let movedBytes = 0;
  let blocksBytes = 0;
  let begunBytes = 0;
  for (const candidate of candidates) {
    if (tables.length === MAX_COLLECTED || movedBytes >= enoughBytes) break;
    const wholeBytes = fileBytesOfValues(candidate.info, candidate.liveBytes);
    if (begunBytes + wholeBytes > spareBytes) continue;
    begunBytes += wholeBytes;
    const bytes = fileBytesOfValues(candidate.info, references.get(candidate.info.fileNumber) ?? 0);
    if (bytes === 0) continue;
    blocksBytes += candidate.info.valueBytes! / candidate.info.blockCount;
    if (blocksBytes > MAX_BLOCKS_BYTES && tables.length > 0) break;
    tables.push(candidate.info);
    movedBytes += bytes;
  }
  return { tables, movedBytes };
}
