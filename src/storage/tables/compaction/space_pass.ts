/**
 * Gives back the space that regular merges leave (docs/internals/decisions/0038_garbage_is_counted.md).
 *
 * A table's properties do not show what its records hide in older tables. The engine knows the sum, and
 * when that is large, a pass looks everywhere. It first merges each table that may hide or hold garbage down
 * to the bottom, which makes the garbage of the value tables known. It then collects those, worst first.
 *
 * Invariant: a pass ends under any load, because it ignores what was compacted after it began.
 */
import { type SpaceNeed, VERSION_OVERHEAD_BYTES } from '../../tree.ts';
import type { TableInfo } from '../format/format.ts';
import { LONG_HANDLE_BYTES } from '../format/handle.ts';
import {
  bytesOfTables,
  fileBytesOfValues,
  type PlacedTable,
  totalFileBytes,
  type ValueTable,
  valueGarbageBytes,
} from '../format/levels.ts';
import { type Compaction, liesAboveOlder, type Merge, pickDescent, planMerge } from './compaction_picker.ts';
import { type CollectionState, garbageRatio } from './value_collection.ts';

/** The share of hidden garbage at which a pass is due. In a quiet store, it also applies to value tables. */
const BUSY_SHARE = 1 / 2;
const QUIET_SHARE = 1 / 6;
/** Less garbage than the table size divided by this would not let writes resume. */
const MIN_GARBAGE_DIVISOR = 16;

export interface PassState extends CollectionState {
  readonly need: SpaceNeed;
  readonly freeBytes: number;
  /** Tables that were written with nothing below them, and so kept no compacted tombstone. */
  readonly writtenAtBottom: WeakSet<TableInfo>;
}

/** Returns the size of the tables' versions as the engine counts it, plus their handles. */
export function versionBytesOf(tables: readonly PlacedTable[]): number {
  let bytes = 0;
  for (const { info } of tables)
    bytes += info.dataBytes + (info.referencedBytes ?? 0) + info.recordCount * VERSION_OVERHEAD_BYTES;
  return bytes;
}

/** Returns the size of the versions that a merge has dropped. It errs towards too little. */
export function droppedBytes(
  inputs: readonly PlacedTable[],
  outputs: readonly PlacedTable[],
  minSeparatedBytes: number,
): number {
  const lost = (count: (info: TableInfo) => number): number =>
    inputs.reduce((sum, { info }) => sum + count(info), 0) -
    outputs.reduce((sum, { info }) => sum + count(info), 0);
  const maxHandles =
    Math.max(
      0,
      lost((info) => info.referencedBytes ?? 0),
    ) / minSeparatedBytes;
  const records = lost((info) => info.recordCount);
  const handles = Math.min(records, maxHandles);
  const bytes = versionBytesOf(inputs) - versionBytesOf(outputs) - handles * LONG_HANDLE_BYTES;
  // The account has no tombstones. None of them is larger than the version that it has deleted.
  const tombstoneShare = lost((info) => info.tombstoneCount) / Math.max(1, records);
  const listedBytes = lost((info) => info.dataBytes) + records * VERSION_OVERHEAD_BYTES;
  return Math.max(0, bytes - tombstoneShare * Math.max(0, listedBytes));
}

/** Whether the tables are worth merging for `hiddenBytes` of garbage. */
export function isHiddenGarbageDue({ need, levels, options }: PassState, hiddenBytes: number): boolean {
  if (need === 'short' || need === 'all') return true;
  if (hiddenBytes < options.tableSizeBytes / MIN_GARBAGE_DIVISOR) return false;
  return hiddenBytes > (need === 'busy' ? BUSY_SHARE : QUIET_SHARE) * versionBytesOf(levels.all());
}

/** Returns the rewrite that goes furthest to free one of the value tables that `includes` selects. */
export function pickWorstValues(
  state: PassState,
  includes = (_: number): boolean => true,
): Merge | undefined {
  const { need, levels, options, damaged, freeBytes } = state;
  if (need === 'busy' || levels.values.size === 0) return undefined;
  const garbageBytes = valueGarbageBytes(levels);
  const share = garbageBytes / totalFileBytes(levels.valueTables());
  if (need !== 'all' && garbageBytes < options.tableSizeBytes / MIN_GARBAGE_DIVISOR) return undefined;
  if (need === 'quiet' && garbageBytes < QUIET_SHARE * totalFileBytes(levels.files())) return undefined;
  const minRatio = need === 'all' ? 0 : share / 2;
  const fits = (table: ValueTable): number => (2 * liveFileBytes(table) < freeBytes ? 1 : 0);
  const collects = [...levels.values.values()]
    .filter((table) => garbageRatio(table) > minRatio)
    .filter(({ info }) => includes(info.fileNumber) && !damaged.has(info.fileNumber))
    .sort((a, b) => fits(b) - fits(a) || garbageRatio(b) - garbageRatio(a));
  for (const { info: values } of collects)
    for (const [level, tables] of levels.levels.entries()) {
      const table = tables.find(
        ({ info }) => info.references?.has(values.fileNumber) && !damaged.has(info.fileNumber),
      );
      if (table !== undefined) return { ...planMerge(levels, [[table]], level, 'values', options), collects };
    }
  return undefined;
}

function liveFileBytes({ info, liveBytes }: ValueTable): number {
  return fileBytesOfValues(info, liveBytes);
}

export class SpacePass {
  readonly revision: number;
  /** The garbage that has come since the pass began, which it may leave. */
  laterBytes = 0;
  /** The value tables that had garbage when the merges of keys were done. */
  #values: ReadonlySet<number> | undefined;

  constructor(compactRevision: number) {
    this.revision = compactRevision;
  }

  /** Returns the next step, or undefined if the pass has done all that damage allows. */
  next(state: PassState): Compaction | undefined {
    const { levels, options, damaged } = state;
    if (this.#values === undefined) {
      for (const level of levels.levels.keys())
        for (const table of this.#suspects(state, level)) {
          const step = pickDescent(levels, table, level, options, damaged);
          if (step !== undefined) return step;
        }
      this.#values = new Set(this.#valuesLeft(state).map(({ info }) => info.fileNumber));
    }
    const values = this.#values;
    return pickWorstValues(state, (fileNumber) => values.has(fileNumber));
  }

  /** Returns the bytes that are known to need a rewrite. Merges may show more. */
  leftBytes(state: PassState): number {
    const suspects = state.levels.levels.flatMap((_, level) => this.#suspects(state, level));
    return this.#valuesLeft(state).reduce(
      (sum, table) => sum + liveFileBytes(table),
      bytesOfTables(suspects),
    );
  }

  #valuesLeft({ levels }: PassState): ValueTable[] {
    return [...levels.values.values()].filter(
      (table) => garbageRatio(table) > 0 && this.#values?.has(table.info.fileNumber) !== false,
    );
  }

  /** Oldest file first, so that a pass that each `close` interrupts still gets around. */
  #suspects({ levels, writtenAtBottom }: PassState, level: number): PlacedTable[] {
    const { revision } = this;
    const isSuspect = (table: PlacedTable): boolean => {
      const { info, cleanedRevision } = table;
      if (info.smallestRevision > revision) return false;
      if (liesAboveOlder(levels, table, level)) return true;
      const isCleaned = cleanedRevision >= Math.min(revision, info.largestRevision);
      if (info.tombstoneCount > 0) return !isCleaned || !writtenAtBottom.has(info);
      return !isCleaned && info.recordCount > info.keyCount;
    };
    return levels
      .level(level)
      .filter(isSuspect)
      .sort((a, b) => a.info.fileNumber - b.info.fileNumber);
  }
}
