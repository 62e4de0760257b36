/**
 * Evaluates transaction compares with etcd v3 semantics.
 *
 * For a missing key, every value comparison is false and every other target is 0. A range comparison must
 * hold for every key. An empty range compares like a missing key.
 */

import { compareKeys, liveRecord, type StoredRecord } from '../../foundation/record.ts';
import type { KvEngine } from '../../storage/engine/engine_port.ts';
import type { Compare, CompareResult } from '../model/command.ts';
import { walkRange } from './walk.ts';

/** Remaining number of keys that a transaction may scan. */
export interface ScanBudget {
  keys: number;
}

/**
 * Evaluates a compare against the current state. Returns undefined if its range exceeds the scan budget.
 * REQUIRES: the compared keys are loaded, and `revision` is the latest.
 */
export function compareHolds(
  compare: Compare,
  engine: KvEngine,
  revision: number,
  budget: ScanBudget,
): boolean | undefined {
  const { end } = compare;
  if (end === undefined) return recordHolds(compare, liveRecord(engine.latest(compare.key)));
  let holds = true;
  const walk = {
    start: compare.key,
    end,
    revision,
    reverse: false,
    maxKeys: budget.keys + 1,
    withValues: () => compare.target === 'value',
  };
  const seen = walkRange(engine, walk, (record) => {
    holds = --budget.keys >= 0 && recordHolds(compare, record);
    return holds;
  });
  if (budget.keys < 0) return undefined;
  return seen === 0 ? recordHolds(compare, undefined) : holds;
}

/** Evaluates a compare against one live record. `record` is undefined for a missing key. */
export function recordHolds(compare: Compare, record: StoredRecord | undefined): boolean {
  if (compare.target === 'value') {
    return record !== undefined && relationHolds(compare.result, compareKeys(record.value, compare.value));
  }
  if (compare.target === 'lease') {
    // Compare lease IDs as signed 64-bit integers, matching storage and etcd.
    const lease = BigInt.asIntN(64, record?.lease ?? 0n);
    const wanted = BigInt.asIntN(64, compare.lease);
    return relationHolds(compare.result, lease === wanted ? 0 : lease < wanted ? -1 : 1);
  }
  return relationHolds(compare.result, (record?.[compare.target] ?? 0) - compare.number);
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
