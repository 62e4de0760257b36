/**
 * Point reads, scans and version scans over RocksDB rows.
 *
 * Invariants:
 * - An iterator is a consistent view as of its creation.
 * - Rows of a flush after `lastFlush` are skipped, so results contain only completed flushes.
 * - If a version has several rows, the one from the newest flush wins.
 */

import { KvError } from '../../foundation/errors.ts';
import type {
  AppliedState,
  ScanPage,
  ScanRequest,
  StoredRecord,
  VersionsRequest,
} from '../../foundation/record.ts';
import type { TreeSnapshot } from '../tree.ts';
import type { Generation } from './generation.ts';
import { type LevelDatabase, type LevelIterator, type LevelRange, rocksDbError } from './level_binding.ts';
import {
  boundAfterKey,
  boundAfterVersion,
  boundOf,
  boundOfVersion,
  RECORDS_END,
  RECORDS_START,
  Row,
} from './row_codec.ts';

/** After skipping this many rows of one key, the iterator seeks to the next key. */
const SEEK_AFTER_ROWS = 16;
const READ_AHEAD_BYTES = 64 * 1024;

/** Return values of a row visitor. */
export const NEXT = 0;
const NEXT_KEY = 1;
export const STOP = 2;
type Step = typeof NEXT | typeof NEXT_KEY | typeof STOP;

/** A resumable pass over record rows. */
class RowPass {
  readonly #iterator: LevelIterator;
  readonly #lastFlush: number;
  /** The row being visited, and the one before it (visible rows only). */
  row = new Row();
  previous = new Row();
  #visited = false;
  #skippedRows = 0;

  constructor(database: LevelDatabase, range: LevelRange, lastFlush: number) {
    this.#iterator = database.iterator({ highWaterMark: READ_AHEAD_BYTES, ...range });
    this.#lastFlush = lastFlush;
  }

  /** True if the current row has the same key as the previous one. */
  get sameKey(): boolean {
    return this.#visited && this.row.hasKeyOf(this.previous);
  }

  /**
   * True if the current row is an older flush's duplicate of the previous version.
   * REQUIRES: `sameKey` is true.
   */
  get sameVersion(): boolean {
    return this.row.modRevision === this.previous.modRevision;
  }

  /**
   * Visits rows until `visit` returns STOP or the rows run out. A later call resumes from there.
   * @returns True if the end was reached.
   * @throws KvError CORRUPT, STORAGE_FAILED
   */
  each(visit: (value: Buffer) => Step): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const onRow = (error: Error | null | undefined, key?: Buffer, value?: Buffer): void => {
        if (error) {
          reject(rocksDbError(error, 'cannot read'));
          return;
        }
        if (key === undefined) {
          resolve(true);
          return;
        }
        let step: Step;
        try {
          step = this.#visit(key, value ?? key, visit);
        } catch (cause) {
          reject(cause);
          return;
        }
        if (step === STOP) resolve(false);
        else this.#iterator.next(onRow);
      };
      this.#iterator.next(onRow);
    });
  }

  end(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#iterator.end((error) =>
        error ? reject(rocksDbError(error, 'cannot close an iterator')) : resolve(),
      );
    });
  }

  #visit(key: Buffer, value: Buffer, visit: (value: Buffer) => Step): Step {
    this.row.parse(key);
    if (this.row.flushId > this.#lastFlush) return NEXT;
    if (!this.sameKey) this.#skippedRows = 0;
    const step = visit(value);
    const { row } = this;
    this.row = this.previous;
    this.previous = row;
    this.#visited = true;
    if (step === NEXT_KEY && ++this.#skippedRows > SEEK_AFTER_ROWS) this.#iterator.seek(boundAfterKey(row));
    return step;
  }
}

/** The newest version of a key at or below `revision`. */
export async function newestRecord(
  database: LevelDatabase,
  lastFlush: number,
  key: Uint8Array,
  revision: number,
): Promise<StoredRecord | undefined> {
  const range = { gte: boundOfVersion(key, revision), lt: boundAfterVersion(key, 0) };
  const pass = new RowPass(database, range, lastFlush);
  let found: StoredRecord | undefined;
  try {
    await pass.each((value) => {
      found = pass.row.record(value);
      return STOP;
    });
  } finally {
    await pass.end();
  }
  return found;
}

/** Collects a page until a limit is reached. */
class Page {
  readonly records: StoredRecord[] = [];
  readonly #limit: number;
  readonly #maxBytes: number;
  #bytes = 0;

  constructor(limit: number, maxBytes: number) {
    this.#limit = limit;
    this.#maxBytes = maxBytes;
  }

  /** Adds a record. Returns false if the page is now full. */
  add(record: StoredRecord): boolean {
    this.records.push(record);
    this.#bytes += record.key.length + record.value.length;
    return this.records.length < this.#limit && this.#bytes < this.#maxBytes;
  }
}

export async function scanRows(
  database: LevelDatabase,
  lastFlush: number,
  request: ScanRequest,
): Promise<ScanPage> {
  const range = {
    gte: boundOf(request.start),
    lt: request.end === undefined ? RECORDS_END : boundOf(request.end),
    reverse: request.reverse,
  };
  const pass = new RowPass(database, range, lastFlush);
  const page = new Page(request.limit, request.maxBytes);
  try {
    const more = request.reverse
      ? await scanBackward(pass, page, request)
      : !(await scanForward(pass, page, request));
    return { records: page.records, more };
  } finally {
    await pass.end();
  }
}

/**
 * A key's versions arrive newest first, so take the first one at or below the revision. Returns true at the
 * end of the range.
 */
function scanForward(pass: RowPass, page: Page, request: ScanRequest): Promise<boolean> {
  let done = false;
  return pass.each((value) => {
    const { row } = pass;
    request.meter?.charge(1, value.length);
    if (!pass.sameKey) done = false;
    if (done) return NEXT_KEY;
    if (row.modRevision > request.revision) return NEXT;
    done = true;
    if (row.isTombstone && request.tombstones !== true) return NEXT_KEY;
    return page.add(row.scanned(value, request)) ? NEXT_KEY : STOP;
  });
}

/**
 * A key's versions arrive oldest first, so take the last one at or below the revision once the key changes.
 * Returns true if more rows may follow.
 */
async function scanBackward(pass: RowPass, page: Page, request: ScanRequest): Promise<boolean> {
  let best: StoredRecord | undefined;
  let full = false;
  const emitBest = () => {
    if (best !== undefined) full = !page.add(best);
    best = undefined;
  };
  const ended = await pass.each((value) => {
    const { row } = pass;
    request.meter?.charge(1, value.length);
    if (!pass.sameKey) emitBest();
    if (full) return STOP;
    if (row.modRevision > request.revision) return NEXT;
    // A later row of the same version comes from a newer flush, so it correctly replaces this one.
    best = row.isTombstone && request.tombstones !== true ? undefined : row.scanned(value, request);
    return NEXT;
  });
  if (ended) emitBest();
  return !ended;
}

export async function versionRows(
  database: LevelDatabase,
  lastFlush: number,
  request: VersionsRequest,
): Promise<ScanPage> {
  const { after, start, end } = request;
  const lt = end === undefined ? RECORDS_END : boundOf(end);
  const first = boundOf(start);
  const afterBound = after === undefined ? undefined : boundAfterVersion(after.key, after.modRevision);
  const range =
    afterBound === undefined || first.compare(afterBound) > 0 ? { gte: first, lt } : { gt: afterBound, lt };
  const pass = new RowPass(database, range, lastFlush);
  const page = new Page(request.limit, request.maxBytes);
  try {
    const ended = await pass.each((value) => {
      const { row } = pass;
      if (pass.sameKey && pass.sameVersion) return NEXT;
      if (row.modRevision > request.maxRevision) return NEXT;
      if (row.modRevision < request.minRevision) return NEXT_KEY;
      return page.add(row.record(value)) ? NEXT : STOP;
    });
    return { records: page.records, more: !ended };
  } finally {
    await pass.end();
  }
}

/** Returns a pass over all record rows. Reads values only if `values` is true. */
export function everyRow(database: LevelDatabase, lastFlush: number, values: boolean): RowPass {
  return new RowPass(database, { gte: RECORDS_START, lt: RECORDS_END, values }, lastFlush);
}

/**
 * A consistent view of all records as of a flush: one RocksDB iterator, which keeps its database open until
 * it is released.
 */
export class RowsSnapshot implements TreeSnapshot {
  readonly applied: AppliedState;
  readonly #generation: Generation;
  readonly #pass: RowPass;
  readonly #onRelease: (failure: unknown) => void;
  #reading: Promise<unknown> = Promise.resolve();
  #ended: Promise<void> | undefined;
  #atEnd = false;

  constructor(
    generation: Generation,
    lastFlush: number,
    applied: AppliedState,
    onRelease: (failure: unknown) => void,
  ) {
    this.#generation = generation;
    this.applied = applied;
    this.#onRelease = onRelease;
    generation.retain();
    this.#pass = everyRow(generation.database, lastFlush, true);
  }

  /**
   * REQUIRES: the previous call has settled.
   * @throws KvError CORRUPT, or CLOSED after `release`.
   */
  next(maxBytes: number): Promise<StoredRecord[]> {
    const read = this.#read(maxBytes);
    // The caller receives any error. This promise only tracks completion.
    this.#reading = read.catch(() => undefined);
    return read;
  }

  release(): void {
    void this.end();
  }

  /** Resolves when the iterator is closed. */
  end(): Promise<void> {
    this.#ended ??= this.#end();
    return this.#ended;
  }

  async #read(maxBytes: number): Promise<StoredRecord[]> {
    if (this.#ended !== undefined)
      throw new KvError('CLOSED', 'cannot read from a snapshot that was released');
    const records: StoredRecord[] = [];
    if (this.#atEnd) return records;
    let bytes = 0;
    const pass = this.#pass;
    this.#atEnd = await pass.each((value) => {
      if (pass.sameKey && pass.sameVersion) return NEXT;
      const record = pass.row.record(value);
      records.push(record);
      bytes += record.key.length + record.value.length;
      return bytes < maxBytes ? NEXT : STOP;
    });
    return records;
  }

  async #end(): Promise<void> {
    await this.#reading;
    let failure: unknown;
    try {
      await this.#pass.end();
    } catch (error) {
      failure = error;
    }
    this.#generation.release();
    this.#onRelease(failure);
  }
}
