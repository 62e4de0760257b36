/**
 * Filters, sorts, limits and counts the records of a range with etcd v3 semantics.
 *
 * Records arrive in key order (descending if `scansReverse`), so a sort by key can stop early. Other sorts
 * buffer only the candidates for the limit.
 *
 * Invariants:
 * - The result is a prefix of the unbounded result.
 * - Returned records are copies.
 * - The buffer holds at most about twice `maxBytes` and twice the limit.
 */
import { compareKeys, copyRecord, copyWithoutValue, type StoredRecord } from '../../foundation/record.ts';
import type { RangeSelection, SortTarget } from '../model/command.ts';
import { recordBytes } from '../model/limits.ts';

interface CollectedRange {
  readonly records: readonly StoredRecord[];
  /** Whether more matching keys follow the last record. */
  readonly more: boolean;
  readonly count: number;
}

type Order = (a: StoredRecord, b: StoredRecord) => number;

/** Buffers with fewer records are not worth trimming. */
const MIN_TRIM_RECORDS = 64;

export class RangeCollector {
  private readonly selection: RangeSelection;
  private readonly maxBytes: number;
  private readonly filtered: boolean;
  /** Comparator for the buffered records, or undefined if they arrive in order. */
  private readonly order: Order | undefined;
  /** Number of records to accept before only counting the rest. Infinity if the sort must see all of them. */
  private readonly maxAccepted: number;
  private readonly limit: number;
  private buffered: StoredRecord[] = [];
  private bufferedBytes = 0;
  private seen = 0;
  /** The number of keys in the range, if it is known without reading them. */
  total: number | undefined = undefined;
  /** Number of records that passed the filters, whether buffered or not. */
  private passed = 0;
  /** Cutoff while sorting: only records that sort before this one can be in the result. */
  private bound: StoredRecord | undefined;
  private full = false;

  /** @param maxBytes maximum total size of the returned records, measured by `recordBytes` */
  constructor(selection: RangeSelection, maxBytes: number) {
    this.selection = selection;
    this.maxBytes = maxBytes;
    this.filtered = hasFilter(selection);
    const { limit, sortTarget, sortOrder } = selection;
    this.limit = limit === 0 ? Number.POSITIVE_INFINITY : limit;
    this.order = sortTarget === 'key' ? undefined : orderBy(sortTarget, sortOrder === 'descend');
    // In this case etcd reads `limit + 1` records first and sorts only those.
    const limitsBeforeSort = sortTarget !== 'key' && sortOrder === 'none' && !this.filtered;
    this.maxAccepted =
      this.order !== undefined && !limitsBeforeSort ? Number.POSITIVE_INFINITY : this.limit + 1;
  }

  /** True once further records cannot change the result. */
  get done(): boolean {
    return this.countsOnly && (this.total !== undefined || !isCounted(this.selection));
  }

  /** True once further records affect only the count. */
  get countsOnly(): boolean {
    return this.selection.countOnly || this.full || this.passed >= this.maxAccepted;
  }

  /** Whether a selection without a limit exceeds `maxBytes`. Such a result must not be truncated. */
  get overflows(): boolean {
    return this.selection.limit === 0 && (this.full || this.bufferedBytes > this.maxBytes);
  }

  /** Size of the buffered records. After `finish`, the size of the result. */
  get bytes(): number {
    return this.bufferedBytes;
  }

  /** Number of buffered records. */
  get size(): number {
    return this.buffered.length;
  }

  /** True if every record belongs to the result until the limit is reached. */
  get isPlain(): boolean {
    return this.order === undefined && !this.filtered && !this.selection.countOnly;
  }

  /** Notes a further record without reading it. REQUIRES: `isPlain`, and the limit is reached. */
  noteMore(): void {
    this.passed++;
  }

  /**
   * Adds the next record, which only has to stay valid during the call.
   * @param isOwned The record is a copy already, and has no value if the selection wants none.
   */
  add(record: StoredRecord, isOwned = false): void {
    this.seen++;
    if (this.countsOnly || (this.filtered && !matchesFilters(this.selection, record))) return;
    this.passed++;
    if (this.order === undefined) this.append(record, isOwned);
    else this.addCandidate(record, this.order);
  }

  /** Frees the buffered records of a read that is given up. */
  clear(): void {
    this.buffered = [];
    this.bound = undefined;
  }

  finish(): CollectedRange {
    const { selection, order, limit } = this;
    if (order !== undefined) this.sortAndTrim(order);
    const records = this.buffered;
    if (selection.keysOnly && selection.sortTarget === 'value') {
      for (let at = 0; at < records.length; at++) records[at] = copyWithoutValue(records[at] as StoredRecord);
    }
    const more = this.passed > Math.min(limit, records.length);
    return { records, more, count: isCounted(selection) ? (this.total ?? this.seen) : records.length };
  }

  private append(record: StoredRecord, isOwned: boolean): void {
    if (this.buffered.length >= this.limit) return;
    const { keysOnly } = this.selection;
    const bytes = recordBytes(record) - (keysOnly ? record.value.length : 0);
    if (this.bufferedBytes + bytes > this.maxBytes) {
      this.full = true;
      return;
    }
    this.bufferedBytes += bytes;
    this.buffered.push(isOwned ? record : keysOnly ? copyWithoutValue(record) : copyRecord(record));
  }

  private addCandidate(record: StoredRecord, order: Order): void {
    if (this.bound !== undefined && order(record, this.bound) >= 0) return;
    const copy = needsNoValues(this.selection) ? copyWithoutValue(record) : copyRecord(record);
    this.buffered.push(copy);
    this.bufferedBytes += recordBytes(copy);
    const tooMany = this.buffered.length >= MIN_TRIM_RECORDS && this.buffered.length >= 2 * this.limit;
    if (tooMany || this.bufferedBytes > 2 * this.maxBytes) this.sortAndTrim(order);
  }

  /** Sorts the buffer and drops the records beyond the count or byte limit. */
  private sortAndTrim(order: Order): void {
    this.buffered.sort(order);
    let bytes = 0;
    let fits = 0;
    for (; fits < this.buffered.length && fits < this.limit; fits++) {
      bytes += recordBytes(this.buffered[fits] as StoredRecord);
      if (bytes > this.maxBytes) {
        this.full = this.limit === Number.POSITIVE_INFINITY;
        bytes -= recordBytes(this.buffered[fits] as StoredRecord);
        break;
      }
    }
    if (fits < this.buffered.length) this.bound = this.buffered[fits];
    this.buffered.length = fits;
    this.bufferedBytes = bytes;
  }
}

function matchesFilters(selection: RangeSelection, { modRevision, createRevision }: StoredRecord): boolean {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = selection;
  return (
    modRevision >= minModRevision &&
    (maxModRevision === 0 || modRevision <= maxModRevision) &&
    createRevision >= minCreateRevision &&
    (maxCreateRevision === 0 || createRevision <= maxCreateRevision)
  );
}

/** Returns a comparator. Ties are broken by ascending key in both sort directions. */
function orderBy(target: Exclude<SortTarget, 'key'>, descending: boolean): Order {
  const sign = descending ? -1 : 1;
  if (target === 'value') {
    return (a, b) => sign * compareKeys(a.value, b.value) || compareKeys(a.key, b.key);
  }
  return (a, b) => sign * (a[target] - b[target]) || compareKeys(a.key, b.key);
}

/** Whether the range must be scanned in descending key order. */
export function scansReverse(selection: RangeSelection): boolean {
  return selection.sortTarget === 'key' && selection.sortOrder === 'descend';
}

/** Whether the result counts every key of the range. */
export function isCounted({ counted, countOnly }: RangeSelection): boolean {
  return counted || countOnly;
}

/** Whether the whole range must be scanned, regardless of the limit. */
export function needsFullScan(selection: RangeSelection): boolean {
  const { sortTarget, sortOrder, limit } = selection;
  if (limit === 0 || isCounted(selection)) return true;
  return (sortTarget !== 'key' && sortOrder !== 'none') || hasFilter(selection);
}

/** Whether the scan can skip values. */
export function needsNoValues({ sortTarget, keysOnly, countOnly }: RangeSelection): boolean {
  return countOnly || (keysOnly && sortTarget !== 'value');
}

function hasFilter(selection: RangeSelection): boolean {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = selection;
  return minModRevision !== 0 || maxModRevision !== 0 || minCreateRevision !== 0 || maxCreateRevision !== 0;
}
