/**
 * Preloads the keys and ranges that a log entry reads from an asynchronous tree, so that the entry can be
 * applied synchronously.
 *
 * If the tree also supports synchronous reads, preloading stops at `MAX_LOADED_BYTES`, skips unneeded values
 * and honors range limits. The rest is read on demand, so the limit affects timing but never results. Without
 * synchronous reads (RocksDB), everything is preloaded.
 *
 * Invariants:
 * - The cache serves only data that it loaded, with values if the read needs them. A miss is never reported
 *   as an absent key.
 * - The cache is cleared after each entry, and loads that finish later are discarded.
 * - Memtables flushed since the load stay readable until then (engine.ts), so a concurrent flush hides no
 *   record.
 */
import { KvError } from '../../foundation/errors.ts';
import {
  compareKeys,
  copyRecord,
  FLAG_TOMBSTONE,
  type KeyRange,
  keyAfter,
  type ScanPage,
  type ScanRequest,
  type StoredRecord,
} from '../../foundation/record.ts';
import type { Tree } from '../tree.ts';
import type { KeyVersion, LoadRange, LoadRequest } from './engine_port.ts';

/** Sentinel for the newest revision. */
export const NEWEST = Number.MAX_SAFE_INTEGER;
/** Returned by `get` if the key was not preloaded. */
export const NOT_LOADED = null;
/** Estimated memory overhead per record, excluding its key and value. */
export const RECORD_OVERHEAD_BYTES = 256;

const MAX_LOADED_BYTES = 64 * 1024 * 1024;
const PAGE_RECORDS = 1024;
const PAGE_BYTES = 1024 * 1024;
/** Limits on concurrent reads. They are low because a record can be 8 MiB. */
const MAX_CONCURRENT_KEYS = 16;
const MAX_CONCURRENT_RANGES = 4;

interface LoadedRange extends KeyRange {
  readonly revision: number;
  readonly keysOnly: boolean;
  /** Sorted by ascending key. Includes tombstones. */
  readonly records: readonly StoredRecord[];
  /** The highest `modRevision` in `records`. */
  readonly newest: number;
}

type InMemtable = (key: Uint8Array) => boolean;

/** Converts key bytes to a Latin-1 string for use as a Map key. */
function mapKey(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1');
}

export class PreloadCache {
  /** Maps a revision and a key to the key's newest version at or below that revision. */
  readonly #keys = new Map<number, Map<string, StoredRecord | undefined>>();
  readonly #limitBytes: number;
  #ranges: LoadedRange[] = [];
  #bytes = 0;
  /** Incremented by `clear`, so that loads started earlier discard their results. */
  #generation = 0;

  constructor(limitBytes: number = MAX_LOADED_BYTES) {
    this.#limitBytes = limitBytes;
  }

  /** Returns the preload limit, which is infinite if the tree has no synchronous reads. */
  maxBytes(tree: Tree): number {
    return supportsSyncReads(tree) ? this.#limitBytes : Number.POSITIVE_INFINITY;
  }

  /** Estimated size of the preloaded records. */
  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Preloads the keys and ranges of `request`. Skips the newest version of keys for which `inMemtable`
   * returns true. The request's buffers are not used after this call returns.
   * @returns A promise, or undefined if loading finished synchronously.
   */
  load(tree: Tree, request: LoadRequest, inMemtable: InMemtable): Promise<void> | undefined {
    const { keys, ranges, older = [], naming = [] } = request;
    const pending: Promise<void>[] = [];
    let at = 0;
    for (; at < keys.length && pending.length < MAX_CONCURRENT_KEYS; at++)
      this.#loadKey(tree, { key: keys[at]!, revision: NEWEST }, inMemtable, pending);
    if (at === keys.length && older.length === 0 && ranges.length === 0 && naming.length === 0)
      return pending.length === 0 ? undefined : Promise.all(pending).then(() => undefined);
    const versions: KeyVersion[] = [];
    for (; at < keys.length; at++) versions.push({ key: new Uint8Array(keys[at]!), revision: NEWEST });
    for (const { key, revision } of older) versions.push({ key: new Uint8Array(key), revision });
    return this.#loadRest(
      tree,
      versions,
      deduplicateRanges([...ranges, ...naming.map(wholeRange)]),
      inMemtable,
      pending,
    );
  }

  clear(): void {
    this.#generation++;
    this.#bytes = 0;
    if (this.#keys.size > 0) this.#keys.clear();
    if (this.#ranges.length > 0) this.#ranges = [];
  }

  get(key: Uint8Array, revision: number): StoredRecord | undefined | typeof NOT_LOADED {
    const name = mapKey(key);
    const exact = this.#keys.get(revision);
    if (exact?.has(name)) return exact.get(name);
    const newest = this.#keys.get(NEWEST);
    if (newest?.has(name)) {
      const record = newest.get(name);
      if (record === undefined || record.modRevision <= revision) return record;
    }
    for (const range of this.#ranges) {
      if (range.keysOnly || !contains(range, key)) continue;
      const record = range.records[lowerBound(range.records, key)];
      const found = record !== undefined && compareKeys(record.key, key) === 0 ? record : undefined;
      if (range.revision === revision) return found;
      if (range.revision === NEWEST && (found === undefined || found.modRevision <= revision)) return found;
    }
    return NOT_LOADED;
  }

  /** Returns as much of a page as is preloaded, or undefined if its start is not preloaded. */
  scan(request: ScanRequest): ScanPage | undefined {
    let beginning: LoadedRange | undefined;
    for (const range of this.#ranges) {
      if (!canServe(range, request)) continue;
      if (covers(range, request.start, request.end)) return pageOf(range, request);
      if (beginning === undefined && coversScanStart(range, request)) beginning = range;
    }
    if (beginning === undefined) return undefined;
    const { records } = pageOf(beginning, request);
    return records.length === 0 ? undefined : { records, more: true };
  }

  async #loadRest(
    tree: Tree,
    versions: readonly KeyVersion[],
    ranges: readonly LoadRange[],
    inMemtable: InMemtable,
    first: readonly Promise<void>[],
  ): Promise<void> {
    const generation = this.#generation;
    await Promise.all(first);
    for (let at = 0; at < versions.length; ) {
      const pending: Promise<void>[] = [];
      if (generation !== this.#generation || !this.#hasCapacity(tree)) break;
      for (; at < versions.length && pending.length < MAX_CONCURRENT_KEYS; at++)
        this.#loadKey(tree, versions[at]!, inMemtable, pending);
      await Promise.all(pending);
    }
    let next = 0;
    const loadSome = async (): Promise<void> => {
      while (next < ranges.length && generation === this.#generation && this.#hasCapacity(tree))
        await this.#loadRange(tree, ranges[next++]!);
    };
    await Promise.all(Array.from({ length: Math.min(ranges.length, MAX_CONCURRENT_RANGES) }, loadSome));
  }

  #hasCapacity(tree: Tree): boolean {
    return this.#bytes < this.maxBytes(tree);
  }

  #loadKey(
    tree: Tree,
    { key, revision }: KeyVersion,
    inMemtable: InMemtable,
    pending: Promise<void>[],
  ): void {
    const absent = !tree.mayContain(key);
    if (revision === NEWEST && !absent && inMemtable(key)) return;
    const name = mapKey(key);
    const generation = this.#generation;
    const records = this.#recordsAt(revision);
    if (records.has(name)) return;
    const keep = (record: StoredRecord | undefined): void => {
      if (generation !== this.#generation || !this.#hasCapacity(tree)) return;
      records.set(name, record === undefined ? undefined : copyRecord(record));
      this.#bytes += key.length + (record?.value.length ?? 0) + RECORD_OVERHEAD_BYTES;
    };
    let answer: ReturnType<Tree['get']>;
    try {
      answer = absent ? undefined : tree.get(key, revision);
    } catch (error) {
      // The other reads are never awaited now, so suppress their rejections.
      for (const wait of pending) wait.catch(() => undefined);
      throw error;
    }
    if (answer instanceof Promise) pending.push(answer.then(keep));
    else keep(answer);
  }

  #recordsAt(revision: number): Map<string, StoredRecord | undefined> {
    const known = this.#keys.get(revision);
    if (known !== undefined) return known;
    const fresh = new Map<string, StoredRecord | undefined>();
    this.#keys.set(revision, fresh);
    return fresh;
  }

  async #loadRange(tree: Tree, range: LoadRange): Promise<void> {
    const { start, end, reverse } = range;
    const generation = this.#generation;
    const all = !supportsSyncReads(tree);
    const revision = range.revision === 0 ? NEWEST : range.revision;
    const keysOnly = range.keysOnly && !all;
    const records: StoredRecord[] = [];
    const page = { revision, reverse, keysOnly, limit: PAGE_RECORDS, maxBytes: PAGE_BYTES, tombstones: true };
    let live = 0;
    let newest = 0;
    let more = true;
    // The part of the range that remains to be read.
    let [from, to] = [start, end];
    while (more && (all || (live < range.limit && this.#hasCapacity(tree)))) {
      const answer = await tree.scan({ ...page, start: from, end: to });
      if (generation !== this.#generation) return;
      for (const record of answer.records) {
        records.push(copyRecord(record));
        this.#bytes += record.key.length + record.value.length + RECORD_OVERHEAD_BYTES;
        if ((record.flags & FLAG_TOMBSTONE) === 0) live++;
        if (record.modRevision > newest) newest = record.modRevision;
      }
      const last = records.at(-1);
      more = answer.more && last !== undefined;
      if (last === undefined) break;
      if (reverse) to = last.key;
      else from = keyAfter(last.key);
    }
    if (more && records.length === 0) return;
    if (reverse) records.reverse();
    const known = { start: more && reverse ? to! : start, end: more && !reverse ? from : end };
    this.#ranges.push({ ...known, revision, keysOnly, records, newest });
  }
}

function supportsSyncReads(tree: Tree): boolean {
  return tree.getNow !== undefined && tree.scanNow !== undefined;
}

/** Returns deduplicated copies of the ranges, keeping the largest limit. */
function deduplicateRanges(ranges: readonly LoadRange[]): LoadRange[] {
  const known = new Map<string, LoadRange>();
  for (const { start, end, revision, reverse, keysOnly, limit } of ranges) {
    const bounds = `${mapKey(start)}\n${start.length}\n${end === undefined ? '' : mapKey(end)}`;
    const name = `${revision} ${reverse} ${keysOnly} ${end === undefined} ${bounds}`;
    const same = known.get(name);
    if (same !== undefined && same.limit >= limit) continue;
    known.set(name, {
      start: new Uint8Array(start),
      end: end === undefined ? undefined : new Uint8Array(end),
      revision,
      reverse,
      keysOnly,
      limit,
    });
  }
  return [...known.values()];
}

function wholeRange({ start, end }: KeyRange): LoadRange {
  return { start, end, revision: 0, reverse: false, keysOnly: false, limit: Number.POSITIVE_INFINITY };
}

/**
 * Returns true if a range was loaded with the revision and values that the request needs. A range loaded at
 * `NEWEST` also serves an older revision if none of its records is newer.
 */
function canServe(range: LoadedRange, { revision, keysOnly }: ScanRequest): boolean {
  if (range.keysOnly && !keysOnly) return false;
  return range.revision === revision || (range.revision === NEWEST && range.newest <= revision);
}

function contains({ start, end }: KeyRange, key: Uint8Array): boolean {
  return compareKeys(key, start) >= 0 && (end === undefined || compareKeys(key, end) < 0);
}

function covers(range: KeyRange, start: Uint8Array, end: Uint8Array | undefined): boolean {
  if (compareKeys(start, range.start) < 0) return false;
  return range.end === undefined || (end !== undefined && compareKeys(end, range.end) <= 0);
}

/** Returns true if the range covers the position where the scan starts, given its direction. */
function coversScanStart(range: KeyRange, { start, end, reverse }: ScanRequest): boolean {
  if (!reverse) return contains(range, start);
  if (end === undefined) return range.end === undefined;
  return (range.end === undefined || compareKeys(end, range.end) <= 0) && compareKeys(end, range.start) > 0;
}

/** Returns the page of a preloaded range that the request selects. */
function pageOf({ records }: LoadedRange, { start, end, reverse, limit }: ScanRequest): ScanPage {
  const from = lowerBound(records, start);
  const to = end === undefined ? records.length : lowerBound(records, end);
  if (to <= from) return { records: [], more: false };
  const selected = reverse
    ? records.slice(Math.max(from, to - limit), to).reverse()
    : records.slice(from, Math.min(to, from + limit));
  return { records: selected, more: to - from > selected.length };
}

function lowerBound(records: readonly StoredRecord[], key: Uint8Array): number {
  let low = 0;
  let high = records.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compareKeys(records[middle]!.key, key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function notLoaded(): KvError {
  return new KvError('INTERNAL', 'a read of something that was not loaded before the entry');
}
