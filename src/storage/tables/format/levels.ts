/**
 * The tables of the LSM tree, by level. The value is immutable: every change returns a new one.
 *
 * Invariants, checked by `Levels.of` after each flush, compaction and manifest read:
 * - Level 0 holds flushes, newest first by flush sequence. The tables of one flush are disjoint and in key
 *   order.
 * - The tables of a deeper level are disjoint and in key order, so all of a key's versions in that level are
 *   in one table.
 * - File numbers are unique.
 * - The value tables are exactly those that a table refers to, and none holds less than is referred to.
 *
 * The compaction picker maintains one invariant that cannot be checked here: a key's versions in a table are
 * newer than those in the tables below it.
 */
import { compareKeys } from '../../../foundation/record.ts';
import { isValueTable, type TableInfo } from './format.ts';

/** Level 0 plus six sorted levels. With a growth factor of 10, their capacity exceeds any disk. */
export const LEVEL_COUNT = 7;
export const DEEPEST_LEVEL = LEVEL_COUNT - 1;

/** A table together with its flush and compaction metadata. */
export interface PlacedTable {
  readonly info: TableInfo;
  /**
   * Sequence number of the flush that wrote the table. A compaction output takes the newest of its inputs.
   */
  readonly flushSequence: number;
  /**
   * The compact revision when the table was written. The table holds no versions superseded at or below it.
   */
  readonly cleanedRevision: number;
}

export interface ValueTable {
  readonly info: TableInfo;
  /** Bytes of the values that tables refer to. The others are garbage. */
  readonly liveBytes: number;
}

/** A range of keys, both ends included. */
export interface KeySpan {
  readonly smallestKey: Uint8Array;
  readonly largestKey: Uint8Array;
}

interface LevelsChange {
  readonly removed: readonly PlacedTable[];
  readonly added: readonly PlacedTable[];
  /** New value tables, to which the added tables refer. */
  readonly values?: readonly TableInfo[];
  /** Target level of the added tables. */
  readonly level: number;
}

/** Thrown when a list of levels violates an invariant. */
export class LevelsError extends Error {
  override readonly name = 'LevelsError';
}

export class Levels {
  /** One list of tables for each of the `LEVEL_COUNT` levels. */
  readonly levels: readonly (readonly PlacedTable[])[];
  /** Sequence number of the latest flush, or 0 before the first. */
  readonly flushSequence: number;
  /** By file number, in ascending order. */
  readonly values: ReadonlyMap<number, ValueTable>;

  private constructor(levels: Levels['levels'], flushSequence: number, values: Levels['values']) {
    this.levels = levels;
    this.flushSequence = flushSequence;
    this.values = values;
  }

  static readonly empty = new Levels(
    Array.from({ length: LEVEL_COUNT }, () => []),
    0,
    new Map(),
  );

  /**
   * @param values Value tables. Those to which no table refers are left out.
   * @throws LevelsError when the lists break an invariant.
   */
  static of(levels: Levels['levels'], flushSequence: number, values: readonly TableInfo[] = []): Levels {
    if (levels.length !== LEVEL_COUNT)
      throw new LevelsError(`the LSM tree has ${levels.length} levels, expected ${LEVEL_COUNT}`);
    for (const [level, tables] of levels.entries()) checkLevel(tables, level, flushSequence);
    const tables = levels.flat().map(({ info }) => info);
    const seen = new Set<number>();
    for (const { fileNumber } of [...tables, ...values]) {
      if (seen.has(fileNumber)) throw new LevelsError(`table ${fileNumber} is listed twice in the LSM tree`);
      seen.add(fileNumber);
    }
    return new Levels(levels, flushSequence, referencedValues(tables, values));
  }

  level(level: number): readonly PlacedTable[] {
    return this.levels[level] ?? [];
  }

  /** All tables, from level 0 down. */
  all(): PlacedTable[] {
    return this.levels.flat();
  }

  valueTables(): TableInfo[] {
    return Array.from(this.values.values(), ({ info }) => info);
  }

  /** Every file: the tables from level 0 down, then the value tables. */
  files(): TableInfo[] {
    return [...this.all().map(({ info }) => info), ...this.valueTables()];
  }

  /** Returns the file numbers by level, as `TableSet.publish` expects them. */
  fileNumbers(): number[][] {
    return this.levels.map((tables) => tables.map((table) => table.info.fileNumber));
  }

  /** Level 0 as runs (the tables of one flush), newest first. */
  runs(): PlacedTable[][] {
    const runs: PlacedTable[][] = [];
    for (const table of this.level(0)) {
      const last = runs.at(-1);
      if (last?.[0]?.flushSequence === table.flushSequence) last?.push(table);
      else runs.push([table]);
    }
    return runs;
  }

  runCount(): number {
    let count = 0;
    let previous = -1;
    for (const { flushSequence } of this.level(0)) {
      if (flushSequence !== previous) count++;
      previous = flushSequence;
    }
    return count;
  }

  /** Returns how many sorted runs a seek may have to search. */
  sortedRunCount(): number {
    return this.runCount() + this.levels.slice(1).filter((tables) => tables.length > 0).length;
  }

  /** Returns the deepest non-empty level, or 0 if all sorted levels are empty. */
  deepest(): number {
    for (let level = DEEPEST_LEVEL; level > 0; level--) if (this.level(level).length > 0) return level;
    return 0;
  }

  /** Returns the level's tables that overlap `span`, in level order. */
  overlapping(level: number, span: KeySpan): PlacedTable[] {
    const tables = this.level(level);
    if (level === 0) return tables.filter(({ info }) => overlaps(info, span));
    const first = lowerBound(tables, span.smallestKey);
    let end = first;
    while (end < tables.length && compareKeys(tables[end]!.info.smallestKey, span.largestKey) <= 0) end++;
    return tables.slice(first, end);
  }

  /** Whether any level deeper than `level` may hold keys of a span. */
  overlapsDeeperLevel(level: number, span: KeySpan): boolean {
    for (let below = level + 1; below < LEVEL_COUNT; below++) {
      const tables = this.level(below);
      const next = tables[lowerBound(tables, span.smallestKey)];
      if (next !== undefined && overlaps(next.info, span)) return true;
    }
    return false;
  }

  /**
   * Returns the levels after a flush. Apart from value tables, `tables` must be disjoint and in key order.
   * It is empty for an empty memtable.
   */
  withFlush(tables: readonly TableInfo[], compactRevision: number): Levels {
    const flushSequence = this.flushSequence + 1;
    const run = placeTables(tables, flushSequence, compactRevision);
    const values = [...this.valueTables(), ...tables.filter(isValueTable)];
    return Levels.of([[...run, ...this.level(0)], ...this.levels.slice(1)], flushSequence, values);
  }

  /**
   * Returns the levels after a merge or a move.
   * @throws LevelsError if a removed table is not in the tree.
   */
  withChange(change: LevelsChange): Levels {
    const removed = new Set(change.removed.map((table) => table.info.fileNumber));
    let found = 0;
    const levels = this.levels.map((tables, level) => {
      const remaining = tables.filter((table) => !removed.has(table.info.fileNumber));
      found += tables.length - remaining.length;
      return level === change.level ? sortLevel([...remaining, ...change.added], level) : remaining;
    });
    if (found !== removed.size)
      throw new LevelsError('a compaction removes tables that are not in the LSM tree');
    return Levels.of(levels, this.flushSequence, [...this.valueTables(), ...(change.values ?? [])]);
  }
}

/** Returns a job's tables without its value tables, which belong to no level. */
export function placeTables(
  tables: readonly TableInfo[],
  flushSequence: number,
  cleanedRevision: number,
): PlacedTable[] {
  return tables
    .filter((info) => !isValueTable(info))
    .map((info) => ({ info, flushSequence, cleanedRevision }));
}

/** Adds up the references of `tables`, by the file number of the value table. */
export function referencesOf(tables: readonly TableInfo[]): Map<number, number> {
  const sums = new Map<number, number>();
  for (const { references } of tables)
    references?.forEach((bytes, fileNumber) => {
      sums.set(fileNumber, (sums.get(fileNumber) ?? 0) + bytes);
    });
  return sums;
}

function referencedValues(tables: readonly TableInfo[], known: readonly TableInfo[]): Levels['values'] {
  const byNumber = new Map(known.map((info) => [info.fileNumber, info]));
  const values = new Map<number, ValueTable>();
  for (const [fileNumber, liveBytes] of [...referencesOf(tables)].sort(([a], [b]) => a - b)) {
    const info = byNumber.get(fileNumber);
    const valueBytes = info?.valueBytes ?? 0;
    if (info === undefined || liveBytes > valueBytes)
      throw new LevelsError(
        `tables refer to ${liveBytes} bytes in value table ${fileNumber}, which has ${valueBytes}`,
      );
    values.set(fileNumber, { info, liveBytes });
  }
  return values;
}

/** Returns the size that a table would have with its separated values. */
export function weightOf({ fileBytes, referencedBytes = 0 }: TableInfo): number {
  return fileBytes + referencedBytes;
}

export function weightOfTables(tables: readonly PlacedTable[]): number {
  return tables.reduce((sum, { info }) => sum + weightOf(info), 0);
}

/** Returns the part of a value table's file that `bytes` of its values take. */
export function fileBytesOfValues({ fileBytes, valueBytes }: TableInfo, bytes: number): number {
  return (fileBytes * bytes) / valueBytes!;
}

/** Returns the disk space of the values to which no table refers. */
export function valueGarbageBytes(levels: Levels): number {
  let bytes = 0;
  for (const { info, liveBytes } of levels.values.values())
    bytes += info.fileBytes - fileBytesOfValues(info, liveBytes);
  return bytes;
}

/** Returns the total file size of the tables. */
export function bytesOfTables(tables: readonly PlacedTable[]): number {
  return tables.reduce((sum, table) => sum + table.info.fileBytes, 0);
}

export function overlaps(a: KeySpan, b: KeySpan): boolean {
  return compareKeys(a.smallestKey, b.largestKey) <= 0 && compareKeys(b.smallestKey, a.largestKey) <= 0;
}

/**
 * Returns the smallest key span that covers all the tables.
 * REQUIRES: at least one table.
 */
export function spanOf(tables: readonly PlacedTable[]): KeySpan {
  let { smallestKey, largestKey } = tables[0]!.info;
  for (const { info } of tables) {
    if (compareKeys(info.smallestKey, smallestKey) < 0) smallestKey = info.smallestKey;
    if (compareKeys(info.largestKey, largestKey) > 0) largestKey = info.largestKey;
  }
  return { smallestKey, largestKey };
}

/**
 * Returns the index of the first table whose largest key is >= `key`. The tables must be sorted and disjoint.
 */
function lowerBound(tables: readonly PlacedTable[], key: Uint8Array): number {
  let low = 0;
  let high = tables.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compareKeys(tables[middle]!.info.largestKey, key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

function sortLevel(tables: readonly PlacedTable[], level: number): PlacedTable[] {
  return tables.toSorted((a, b) => {
    const newer = level === 0 ? b.flushSequence - a.flushSequence : 0;
    return newer !== 0 ? newer : compareKeys(a.info.smallestKey, b.info.smallestKey);
  });
}

function checkLevel(tables: readonly PlacedTable[], level: number, flushSequence: number): void {
  let previous: PlacedTable | undefined;
  for (const table of tables) {
    const { info } = table;
    if (compareKeys(info.smallestKey, info.largestKey) > 0)
      throw new LevelsError(`the smallest key of table ${info.fileNumber} is greater than its largest key`);
    if (table.flushSequence > flushSequence || table.flushSequence < 1)
      throw new LevelsError(
        `table ${info.fileNumber} has invalid flush sequence number ${table.flushSequence}`,
      );
    if (previous !== undefined) checkNeighbours(previous, table, level);
    previous = table;
  }
}

function checkNeighbours(before: PlacedTable, after: PlacedTable, level: number): void {
  const names = `tables ${before.info.fileNumber} and ${after.info.fileNumber} of level ${level}`;
  if (level === 0 && before.flushSequence !== after.flushSequence) {
    if (before.flushSequence < after.flushSequence)
      throw new LevelsError(`${names} are not ordered newest first`);
    return;
  }
  if (compareKeys(before.info.largestKey, after.info.smallestKey) >= 0)
    throw new LevelsError(`${names} overlap`);
}

/** The size of these tables on disk. */
export function totalFileBytes(tables: readonly TableInfo[]): number {
  return tables.reduce((sum, info) => sum + info.fileBytes, 0);
}

/**
 * Splits level 0, newest first, into sorted runs for a merge. Adjacent tables that are disjoint and in key
 * order, such as those of one flush, form one run.
 */
export function runsOf(level: readonly TableInfo[]): TableInfo[][] {
  const runs: TableInfo[][] = [];
  for (const info of level) {
    const run = runs.at(-1);
    const last = run?.at(-1);
    if (run !== undefined && last !== undefined && compareKeys(last.largestKey, info.smallestKey) < 0)
      run.push(info);
    else runs.push([info]);
  }
  return runs;
}
