/**
 * Detects overlapping writes within a transaction. The check ignores the store's contents, so a request is
 * accepted or rejected the same way in every state.
 *
 * Writes can conflict within a branch, including its nested transactions, but not across the two branches of
 * one transaction. A put or touch that overlaps another write is rejected. Deletes may overlap each other;
 * the later one removes fewer keys.
 *
 * etcd applies the same rule but misses two cases: a put followed by a delete in a later nested transaction,
 * and a put inside an open-ended delete range.
 */

import { compareKeys, keyAfter } from '../foundation/record.ts';
import type { Operation, TxnBody } from './model/command.ts';
import { equalKeys, hashKey } from './model/key_order.ts';

/** Up to this many writes, comparing all pairs is cheapest. */
const MAX_PAIRWISE_KEYS = 16;

/** 'deletes' means that only deletes overlap. 'writes' means that a put or touch overlaps another write. */
export type WriteConflict = 'disjoint' | 'deletes' | 'writes';

interface Interval {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  readonly isDelete: boolean;
  /**
   * Index of the source operation in the current list. Intervals from the same nested transaction were
   * already compared with each other.
   */
  item: number;
}

/** Returns the most severe write conflict in either branch of a transaction. */
export function findConflict(txn: TxnBody): WriteConflict {
  return worseConflict(findWriteConflict(txn.success), findWriteConflict(txn.failure));
}

/** Returns the most severe write conflict in a list of operations. */
export function findWriteConflict(operations: readonly Operation[]): WriteConflict {
  let writes = 0;
  let simple = true;
  for (const operation of operations) {
    if (operation.type === 'range') continue;
    writes++;
    if (operation.type === 'txn' || (operation.type === 'delete' && operation.end !== undefined))
      simple = false;
  }
  if (writes === 0 || (writes === 1 && simple)) return 'disjoint';
  if (simple && areDistinct(singleKeys(operations))) return 'disjoint';
  const found: { conflict: WriteConflict } = { conflict: 'disjoint' };
  intervalsOf(operations, found);
  return found.conflict;
}

function singleKeys(operations: readonly Operation[]): readonly Uint8Array[] {
  const keys: Uint8Array[] = [];
  for (const operation of operations) {
    if (operation.type !== 'range' && operation.type !== 'txn') keys.push(operation.key);
  }
  return keys;
}

function areDistinct(keys: readonly Uint8Array[]): boolean {
  if (keys.length <= MAX_PAIRWISE_KEYS) return !someEqualPair(keys);
  return areAscending(keys) || distinctHashes(keys);
}

function someEqualPair(keys: readonly Uint8Array[]): boolean {
  for (let a = 1; a < keys.length; a++) {
    for (let b = 0; b < a; b++) if (equalKeys(keys[a] as Uint8Array, keys[b] as Uint8Array)) return true;
  }
  return false;
}

function areAscending(keys: readonly Uint8Array[]): boolean {
  for (let at = 1; at < keys.length; at++) {
    if (compareKeys(keys[at - 1] as Uint8Array, keys[at] as Uint8Array) >= 0) return false;
  }
  return true;
}

function distinctHashes(keys: readonly Uint8Array[]): boolean {
  const seen = new Set<number>();
  for (const key of keys) seen.add(hashKey(key));
  return seen.size === keys.length;
}

/**
 * Returns the sorted key intervals that the operations may write. Records the most severe conflict in
 * `found`.
 */
function intervalsOf(operations: readonly Operation[], found: { conflict: WriteConflict }): Interval[] {
  const intervals: Interval[] = [];
  for (let item = 0; item < operations.length; item++) {
    const operation = operations[item] as Operation;
    if (operation.type === 'range') continue;
    if (operation.type === 'txn') {
      for (const branch of [operation.success, operation.failure]) {
        for (const interval of intervalsOf(branch, found)) {
          interval.item = item;
          intervals.push(interval);
        }
      }
      continue;
    }
    const start = operation.key;
    const isDelete = operation.type === 'delete';
    const end = (isDelete ? operation.end : undefined) ?? keyAfter(start);
    if (compareKeys(start, end) < 0) intervals.push({ start, end, isDelete, item });
  }
  // Deletes sort first on ties, because a delete that starts at a put's key covers it.
  intervals.sort((a, b) => compareKeys(a.start, b.start) || Number(b.isDelete) - Number(a.isDelete));
  found.conflict = worseConflict(found.conflict, sweep(intervals));
  return intervals;
}

/** Sweeps sorted intervals and returns the most severe conflict between different operations. */
function sweep(intervals: readonly Interval[]): WriteConflict {
  const deletes = new MaxEndTracker();
  const puts = new MaxEndTracker();
  let conflict: WriteConflict = 'disjoint';
  for (const interval of intervals) {
    if (puts.overlaps(interval)) return 'writes';
    if (deletes.overlaps(interval)) {
      if (!interval.isDelete) return 'writes';
      conflict = 'deletes';
    }
    (interval.isDelete ? deletes : puts).add(interval);
  }
  return conflict;
}

/** Tracks the interval with the greatest end, and the runner-up from a different operation. */
class MaxEndTracker {
  private first: Interval | undefined;
  private second: Interval | undefined;

  /**
   * Whether an interval from a different operation extends past the start of `interval`.
   * REQUIRES: intervals are processed in start order.
   */
  overlaps(interval: Interval): boolean {
    const other = this.first?.item === interval.item ? this.second : this.first;
    return other !== undefined && compareKeys(interval.start, other.end) < 0;
  }

  add(interval: Interval): void {
    const { first, second } = this;
    if (first === undefined || first.item === interval.item) {
      if (first === undefined || compareKeys(interval.end, first.end) > 0) this.first = interval;
    } else if (compareKeys(interval.end, first.end) > 0) {
      this.first = interval;
      this.second = first;
    } else if (second === undefined || compareKeys(interval.end, second.end) > 0) {
      this.second = interval;
    }
  }
}

function worseConflict(a: WriteConflict, b: WriteConflict): WriteConflict {
  if (a === 'writes' || b === 'writes') return 'writes';
  return a === 'deletes' ? a : b;
}
