/**
 * Range reads inside a transaction, and estimates of how much the transaction's own puts add to their
 * results.
 */

import { compareKeys, keyAfter, liveRecord } from '../../foundation/record.ts';
import type { KvEngine } from '../../storage/engine/engine_port.ts';
import type { PutOp, RangeOp, RangeResult } from '../model/command.ts';
import { RECORD_OVERHEAD_BYTES } from '../model/records.ts';
import { RangeCollector } from './range_collector.ts';
import { needsFullScan, needsNoValues, scansReverse } from './range_selection.ts';
import { walkRange } from './walk.ts';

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
    const record = liveRecord(at >= newest ? engine.latest(key) : engine.at(key, at));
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

/** Computes how many bytes a transaction's puts add to its range results, using prefix sums in key order. */
export class PutSizeIndex {
  private readonly puts: readonly PutOp[];
  /** Prefix sums: element `i` is the total size of the first `i` puts. */
  private readonly keyBytes: readonly number[];
  private readonly valueBytes: readonly number[];

  constructor(operations: readonly PutOp[]) {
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

  /** Returns the number of puts whose key sorts before `key`. */
  private position(key: Uint8Array): number {
    let low = 0;
    let high = this.puts.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compareKeys((this.puts[middle] as PutOp).key, key) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
