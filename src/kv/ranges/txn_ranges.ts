/**
 * Range reads and compares while a command is applied, and estimates of how much a transaction's own puts add
 * to their results.
 */
import {
  compareKeys,
  copyWithLength,
  type KeyRange,
  keyAfter,
  liveRecord,
  type RecordHeader,
  type StoredRecord,
} from '../../foundation/record.ts';
import type { KvEngine } from '../../storage/engine/engine_port.ts';
import type { Compare, CompareResult, PutOp, RangeOp, RangeResult } from '../model/command.ts';
import { RECORD_OVERHEAD_BYTES } from '../model/limits.ts';
import { needsFullScan, needsNoValues, RangeCollector, scansReverse } from './range_collector.ts';

/** Returns a copy of a key's newest version, with an empty value. */
export function latestWithoutValue(engine: KvEngine, key: Uint8Array): StoredRecord | undefined {
  const header = engine.header(key);
  return header && copyWithLength(header);
}

/** Whether a read of one key needs only the header of its newest version. */
export function readsHeader(operation: RangeOp): boolean {
  return operation.revision === 0 && needsNoValues(operation);
}

/**
 * Feeds up to `maxKeys + 1` records of a range to `collector` and returns how many were scanned. Reads at the
 * operation's revision, or at `newest` if that is 0. Stops early if the collector overflows.
 * REQUIRES: the range is loaded, and `newest` is the latest revision.
 */
export function scanRange(
  operation: RangeOp,
  engine: KvEngine,
  newest: number,
  maxKeys: number,
  collector: RangeCollector | undefined,
): number {
  const { key, end, revision, limit } = operation;
  const at = revision === 0 ? newest : revision;
  if (end === undefined) {
    const record = liveRecord(
      readsHeader(operation)
        ? latestWithoutValue(engine, key)
        : at >= newest
          ? engine.latest(key)
          : engine.at(key, at),
    );
    if (record === undefined) return 0;
    collector?.add(record);
    return 1;
  }
  const scanLimit = 1 + (needsFullScan(operation) ? maxKeys : Math.min(maxKeys, limit));
  const reverse = scansReverse(operation);
  const valuesNeeded = collector !== undefined && !needsNoValues(operation);
  const withValues = (): boolean => valuesNeeded && !collector.countsOnly;
  return walkRange(
    engine,
    { start: key, end, revision: at, reverse, maxKeys: scanLimit, withValues },
    (record) => {
      collector?.add(record);
      return collector?.overflows !== true;
    },
  );
}

/**
 * Reads a range. A result that exceeds `maxBytes` is truncated and has `more` set.
 * REQUIRES: the range is within the scan limit.
 */
export function readRange(
  operation: RangeOp,
  engine: KvEngine,
  newest: number,
  maxBytes: number,
): RangeResult {
  const collector = new RangeCollector(operation, maxBytes);
  scanRange(operation, engine, newest, ALL_KEYS, collector);
  return { type: 'range', revision: newest, ...collector.finish() };
}

/** Effectively unlimited, because the transaction plan has already checked the key count. */
const ALL_KEYS = 0x7fff_fffe;

export type KeyValue = Pick<PutOp, 'key' | 'value'>;

/** Computes how many bytes a transaction's puts add to its range results, using prefix sums in key order. */
export class PutSizeIndex {
  private readonly puts: readonly KeyValue[];
  /** Prefix sums: element `i` is the total size of the first `i` puts. */
  private readonly keyBytes: readonly number[];
  private readonly valueBytes: readonly number[];

  constructor(operations: readonly KeyValue[]) {
    const puts = [...operations];
    puts.sort((a, b) => compareKeys(a.key, b.key));
    const keyBytes = [0];
    const valueBytes = [0];
    for (const [at, { key, value }] of puts.entries()) {
      keyBytes.push((keyBytes[at] as number) + key.length + RECORD_OVERHEAD_BYTES);
      valueBytes.push((valueBytes[at] as number) + value.length);
    }
    this.puts = puts;
    this.keyBytes = keyBytes;
    this.valueBytes = valueBytes;
  }

  bytesInRange({ key, end, keysOnly, countOnly }: RangeOp): number {
    if (countOnly) return 0;
    const from = this.position(key);
    const to = Math.max(from, this.position(end ?? keyAfter(key)));
    const bytes = (this.keyBytes[to] as number) - (this.keyBytes[from] as number);
    if (keysOnly) return bytes;
    return bytes + (this.valueBytes[to] as number) - (this.valueBytes[from] as number);
  }

  countInRange({ key, end }: RangeOp): number {
    return Math.max(0, this.position(end ?? keyAfter(key)) - this.position(key));
  }

  /** Returns the number of puts whose key sorts before `key`. */
  private position(key: Uint8Array): number {
    let low = 0;
    let high = this.puts.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compareKeys((this.puts[middle] as KeyValue).key, key) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

const PAGE_BYTES = 1024 * 1024;
const PAGE_KEYS = 1024;
/** The first page is small, because most scans that stop early stop near the start. */
const FIRST_PAGE_KEYS = 256;
/** A comparison often fails at the first key, and the keys after it may have large values. */
export const FIRST_COMPARED_KEYS = 1;

interface WalkOptions extends KeyRange {
  readonly lengths?: boolean;
  readonly revision: number;
  readonly reverse: boolean;
  /** Maximum number of keys to visit. */
  readonly maxKeys: number;
  readonly firstPageKeys?: number;
  /** Called before each page to decide whether to load values. */
  readonly withValues: () => boolean;
}

/**
 * Iterates over the live keys of a range, holding only one page in memory at a time.
 *
 * Calls `visit` for each record until it returns false, and returns the number of records visited. Each
 * record is a view, valid only during the callback.
 * REQUIRES: the range is loaded, and no write happens during the scan.
 */
export function walkRange(
  engine: KvEngine,
  walk: WalkOptions,
  visit: (record: StoredRecord) => boolean,
): number {
  const { revision, reverse, maxKeys, firstPageKeys = FIRST_PAGE_KEYS, withValues, lengths } = walk;
  let { start, end } = walk;
  let seen = 0;
  while (seen < maxKeys) {
    const limit = Math.min(maxKeys - seen, seen === 0 ? firstPageKeys : PAGE_KEYS);
    const keysOnly = !withValues();
    const page = engine.page({
      start,
      end,
      revision,
      reverse,
      limit,
      maxBytes: PAGE_BYTES,
      keysOnly,
      lengths,
    });
    for (const record of page.records) {
      seen++;
      if (!visit(record)) return seen;
    }
    const last = page.records.at(-1);
    if (!page.more || last === undefined) break;
    if (reverse) end = new Uint8Array(last.key);
    else start = keyAfter(last.key);
  }
  return seen;
}

/** Remaining number of keys that a transaction may scan. */
export interface ScanBudget {
  keys: number;
}

/**
 * Evaluates transaction compares with etcd v3 semantics.
 *
 * For a missing key, every value comparison is false and every other target is 0. A range comparison must
 * hold for every key. An empty range compares like a missing key.
 *
 * Evaluates a compare against the current state. Returns undefined if its range exceeds the scan budget.
 * REQUIRES: the compared keys are loaded, and `revision` is the latest.
 */
export function compareHolds(
  compare: Compare,
  engine: KvEngine,
  revision: number,
  budget: ScanBudget,
): boolean | undefined {
  const { key, target, end } = compare;
  if (target === 'unchangedSince') return isUnchanged(compare, engine, revision, budget);
  if (end === undefined)
    return recordHolds(
      compare,
      target,
      liveRecord(target === 'value' ? engine.latest(key) : engine.header(key)),
    );
  let holds = true;
  const walk = {
    start: key,
    end,
    revision,
    reverse: false,
    maxKeys: budget.keys + 1,
    firstPageKeys: FIRST_COMPARED_KEYS,
    withValues: () => compare.target === 'value',
  };
  const seen = walkRange(engine, walk, (record) => {
    holds = --budget.keys >= 0 && recordHolds(compare, target, record);
    return holds;
  });
  if (budget.keys < 0) return undefined;
  return seen === 0 ? recordHolds(compare, target, undefined) : holds;
}

/**
 * If no live key was written after the earlier revision, each was live then too. The range is then unchanged
 * unless it had more keys.
 */
function isUnchanged(
  { key, end = keyAfter(key), number: since }: Compare,
  engine: KvEngine,
  revision: number,
  budget: ScanBudget,
): boolean | undefined {
  if (since === revision) return true;
  const walk = {
    start: key,
    end,
    reverse: false,
    firstPageKeys: FIRST_COMPARED_KEYS,
    withValues: () => false,
  };
  let holds = true;
  const count = walkRange(engine, { ...walk, revision, maxKeys: budget.keys + 1 }, (record) => {
    holds = --budget.keys >= 0 && record.modRevision <= since;
    return holds;
  });
  if (budget.keys < 0) return undefined;
  return holds && walkRange(engine, { ...walk, revision: since, maxKeys: count + 1 }, () => true) === count;
}

/** Returns a test for the record at which `compareHolds` stops reading the compare's range. */
export function compareEnd(compare: Compare): (record: StoredRecord) => boolean {
  const { target, number } = compare;
  if (target === 'unchangedSince') return ({ modRevision }) => modRevision > number;
  const owned = { ...compare, value: new Uint8Array(compare.value) };
  return (record) => !recordHolds(owned, target, record);
}

/** Evaluates a compare against one live record. `record` is undefined for a missing key. */
function recordHolds(
  compare: Compare,
  target: Exclude<Compare['target'], 'unchangedSince'>,
  record: RecordHeader | undefined,
): boolean {
  if (target === 'value') {
    return (
      record?.value !== undefined && relationHolds(compare.result, compareKeys(record.value, compare.value))
    );
  }
  if (target === 'lease') {
    // Compare lease IDs as signed 64-bit integers, matching storage and etcd.
    const lease = BigInt.asIntN(64, record?.lease ?? 0n);
    const wanted = BigInt.asIntN(64, compare.lease);
    return relationHolds(compare.result, lease === wanted ? 0 : lease < wanted ? -1 : 1);
  }
  return relationHolds(compare.result, (record?.[target] ?? 0) - compare.number);
}

function relationHolds(relation: CompareResult, order: number): boolean {
  switch (relation) {
    case '=':
      return order === 0;
    case '!=':
      return order !== 0;
    case '>':
      return order > 0;
    case '<':
      return order < 0;
  }
}
