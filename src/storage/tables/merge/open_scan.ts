/**
 * An open range scan or version scan over pinned tables. It returns consecutive pages and keeps its position
 * between them.
 *
 * Invariants:
 * - The scan retains the last records of its page, so the next page can start anywhere within them. The
 *   engine may consume only part of a page when it merges it with memtables.
 * - A range scan retains copies, because callers own the records of a page and may change their bytes.
 * - Separated values are still handles.
 * - `more` is exact: it is true only if another visible record follows.
 */
import {
  compareKeys,
  copyRecord,
  type MaybePromise,
  type ReadMeter,
  type ScanPage,
  type ScanRequest,
  type StoredRecord,
} from '../../../foundation/record.ts';
import type { TableInfo } from '../format/format.ts';
import { recordBytes } from '../format/handle.ts';
import { runsOf } from '../format/levels.ts';
import type { RangeHead } from '../lookup/cached_ranges.ts';
import type { TableSet } from '../lookup/table_set.ts';
import type { ValueRead } from '../lookup/value_reader.ts';
import { type FillInput, MergeCursor, MORE, OUT_FULL } from './merge_cursor.ts';
import type { TableSource } from './merge_input.ts';
import type { MergeMemory } from './merge_memory.ts';

const REGION_BYTES = 256 * 1024;
/** A page that starts further back needs a new scan. */
const RETAINED_BYTES = 16 * 1024;
const MAX_RETAINED_RECORDS = 64;
const MAX_LIMIT = 0x7fffffff;
const WINDOW_BYTES = 256 * 1024;
const MIN_FIRST_WINDOW_BYTES = 4 * 1024;
const MAX_FIRST_WINDOW_BYTES = 64 * 1024;
/** Estimated record size, used to size the first window. */
const ESTIMATED_RECORD_BYTES = 512;

/**
 * A position in record order. A forward scan starts at (key, revision). A reverse scan covers everything
 * before it.
 */
export interface ScanPosition {
  readonly key: Uint8Array;
  readonly revision: number;
}

/** The parameters of a scan request, except its start position and page limits. */
export interface ScanParams {
  readonly kind: 'newest' | 'versions';
  readonly reverse: boolean;
  readonly tombstones: boolean;
  readonly keysOnly: boolean;
  readonly lengths: boolean;
  /** For `newest`: 0 and the read revision. For `versions`: the requested revision range. */
  readonly smallestRevision: number;
  readonly largestRevision: number;
  /** End key: exclusive for a forward scan, inclusive for a reverse scan. */
  readonly stop: Uint8Array | undefined;
}

export interface PinnedRuns {
  /** Sorted runs, newest first. */
  readonly runs: readonly (readonly TableSource[])[];
  release(): void;
}

export class OpenScan {
  readonly params: ScanParams;
  readonly memory: MergeMemory;
  readonly cursor: MergeCursor;
  /** Version of the table set that this scan reads. */
  readonly version: number;
  idleSinceMs = 0;
  /** Bytes that the scan may still read synchronously before it yields. Maintained by the fill callback. */
  budgetBytes = 0;
  /** Whether the page must be returned synchronously. */
  isSync = false;
  /** The meter of the current page. */
  meter: ReadMeter | undefined = undefined;
  /** The last records returned. They end at the cursor's position. */
  #retained: StoredRecord[] = [];
  /** The record that precedes the current page. */
  #beforePage: StoredRecord | undefined;
  readonly #pinned: PinnedRuns;
  readonly #consume: () => number;
  #records: StoredRecord[] = [];
  /** Whether the cursor produced any batch for this page. */
  #cursorAdvanced = false;
  #limitLeft = 0;
  #bytesLeft = 0;

  /**
   * Takes ownership of `pinned`.
   * @throws KvError UNAVAILABLE if out of memory.
   */
  constructor(
    memory: MergeMemory,
    pinned: PinnedRuns,
    version: number,
    params: ScanParams,
    from: ScanPosition | undefined,
    limit: number,
    maxBytes: number,
    fill: (scan: OpenScan) => FillInput,
  ) {
    this.memory = memory;
    this.#pinned = pinned;
    this.version = version;
    this.params = params;
    const { reverse, stop, smallestRevision, largestRevision, kind } = params;
    const guess = Math.min(maxBytes, limit * ESTIMATED_RECORD_BYTES);
    const firstWindowBytes = Math.max(MIN_FIRST_WINDOW_BYTES, Math.min(guess, MAX_FIRST_WINDOW_BYTES));
    const bounds = {
      reverse,
      seek: from,
      stop,
      smallestRevision,
      largestRevision,
      isNewestOnly: kind === 'newest',
      firstWindowBytes,
      windowBytes: WINDOW_BYTES,
    };
    this.cursor = new MergeCursor(memory, pinned.runs, bounds, fill(this));
    this.cursor.allocateOutput(REGION_BYTES);
    const { exports } = memory;
    const tombstones = params.tombstones ? 1 : 0;
    const keysOnly = params.keysOnly ? 1 : 0;
    const newest = reverse ? exports.collectNewestReverse : exports.collectNewest;
    this.#consume =
      kind === 'newest'
        ? () => newest(largestRevision, tombstones, keysOnly, this.#limitLeft, this.#bytesLeft)
        : () => exports.collectVersions(smallestRevision, largestRevision, this.#limitLeft, this.#bytesLeft);
  }

  /** Returns whether the retained records and the cursor can serve a page that starts at `from`. */
  canResumeAt(from: ScanPosition | undefined): boolean {
    const first = this.#retained[0];
    const last = this.#retained.at(-1);
    if (from === undefined || first === undefined || last === undefined) return false;
    const toFirst = compareKeys(from.key, first.key);
    if (this.params.reverse) return toFirst <= 0 && compareKeys(from.key, last.key) >= 0;
    const toLast = compareKeys(from.key, last.key);
    if (this.params.kind === 'newest') return toFirst >= 0 && (toLast <= 0 || isNextKey(from.key, last.key));
    if (toFirst < 0 || (toFirst === 0 && from.revision > first.modRevision)) return false;
    return toLast < 0 || (toLast === 0 && from.revision >= last.modRevision - 1);
  }

  /**
   * Returns the next page. `from` is undefined for the first page.
   * @throws KvError CORRUPT
   */
  page(from: ScanPosition | undefined, limit: number, maxBytes: number): MaybePromise<ScanPage> {
    this.#records = [];
    this.#cursorAdvanced = false;
    this.#limitLeft = Math.min(limit, MAX_LIMIT);
    this.#bytesLeft = maxBytes;
    const skipped =
      from === undefined ? -1 : this.#retained.findLastIndex((record) => !this.#isAtOrPast(record, from));
    this.#beforePage = this.#retained[skipped];
    for (const record of this.#retained.slice(skipped + 1)) {
      if (this.#limitLeft <= 0 || this.#bytesLeft <= 0) return this.#finishPage(true);
      this.#records.push(this.#share(record));
      this.#limitLeft--;
      this.#bytesLeft -= recordBytes(record);
    }
    if (this.#retained.length > 0 && (this.#limitLeft <= 0 || this.#bytesLeft <= 0))
      return this.#finishPage(true);
    return this.#collectPage();
  }

  /** Charges the meter for the blocks decoded since the last call. */
  charge(): void {
    const bytes = this.memory.exports.takeDecodedBytes();
    this.meter?.charge(0, bytes);
  }

  /** Unpins the tables. The caller owns the memory again. */
  close(): void {
    this.cursor.close();
    this.#pinned.release();
    this.#retained = [];
    this.#records = [];
  }

  /** Returns a record for a second holder. Nobody changes the records of a version scan. */
  #share(record: StoredRecord): StoredRecord {
    return this.params.kind === 'versions' ? record : copyRecord(record);
  }

  #isAtOrPast(record: StoredRecord, from: ScanPosition): boolean {
    const order = compareKeys(record.key, from.key);
    if (this.params.reverse) return order < 0;
    return order > 0 || (order === 0 && record.modRevision <= from.revision);
  }

  #collectPage(): MaybePromise<ScanPage> {
    for (;;) {
      const status = this.cursor.collect(this.#consume);
      if (status instanceof Promise)
        return status.then((result) =>
          this.#takeBatch(result) ? this.#collectPage() : this.#finishPage(result === MORE),
        );
      if (!this.#takeBatch(status)) return this.#finishPage(status === MORE);
    }
  }

  /** Appends the collected batch to the page. Returns true if the page needs another batch. */
  #takeBatch(status: number): boolean {
    this.charge();
    const before = this.#records.length;
    this.#bytesLeft -= this.cursor.take(this.#records, this.params.keysOnly && this.params.lengths);
    const count = this.#records.length - before;
    this.#limitLeft -= count;
    if (count > 0) this.#cursorAdvanced = true;
    return status === OUT_FULL;
  }

  #finishPage(more: boolean): ScanPage {
    const records = this.#records;
    this.#records = [];
    // If the cursor did not advance, the retained records still end at its position.
    if (more && this.#cursorAdvanced) {
      const retained: StoredRecord[] = [];
      let at = records.length - 1;
      for (let bytes = 0; at >= 0 && bytes < RETAINED_BYTES && retained.length < MAX_RETAINED_RECORDS; at--) {
        retained.push(this.#share(records[at]!));
        bytes += records[at]!.key.length + records[at]!.value.length;
      }
      // The engine reads one record ahead, so its next page may start between this record and the kept ones.
      const before = records[at] ?? this.#beforePage;
      if (before !== undefined) retained.push(this.#share(before));
      this.#retained = retained.reverse();
    }
    return { records, more };
  }
}

function isNextKey(key: Uint8Array, before: Uint8Array): boolean {
  return (
    key.length === before.length + 1 &&
    key[before.length] === 0 &&
    compareKeys(key.subarray(0, -1), before) === 0
  );
}

type Levels = readonly (readonly TableInfo[])[];

/** Pins a table set and returns its sorted runs. The runs are cached per version. */
export class RunPins {
  readonly #tables: TableSet;
  readonly #runs = new WeakMap<Levels, TableSource[][]>();

  constructor(tables: TableSet) {
    this.#tables = tables;
  }

  get warm(): boolean {
    return this.#tables.budget.warm;
  }

  readHead(request: ScanRequest, isSync: boolean): RangeHead {
    return this.#tables.readHead(request, isSync);
  }

  readValues(records: StoredRecord[], read: ValueRead): MaybePromise<void> {
    return this.#tables.readValues(records, read);
  }

  /**
   * Pins the current tables. They stay readable until released.
   * @throws KvError CLOSED
   */
  pinRuns(): PinnedRuns {
    const pin = this.#tables.pin();
    let runs = this.#runs.get(pin.levels);
    if (runs === undefined) {
      runs = pin.levels
        .flatMap((level, depth) => (depth === 0 ? runsOf(level) : [level]))
        .filter((run) => run.length > 0)
        .map((run) => run.map((info) => tableSource(this.#tables, info)));
      this.#runs.set(pin.levels, runs);
    }
    return { runs, release: () => pin.release() };
  }
}

function tableSource(tables: TableSet, info: TableInfo): TableSource {
  const { fileNumber } = info;
  return {
    info,
    open: () => ({
      file: tables.file(fileNumber),
      index: tables.index(fileNumber),
      seekBlock: (key) => tables.seekBlock(fileNumber, key),
      damage: (offset, problem) => tables.damage(fileNumber, offset, problem),
    }),
  };
}
