/**
 * Range reads outside transactions, with all of etcd's range options. Ranges are scanned in pages to bound
 * memory use and event loop delay.
 *
 * For example, a range with `limit: 10` sorted by modification revision must scan every key. `RangeReads`
 * reads the first page at the requested read level and all others at that page's revision, and feeds them to
 * a `RangeCollector`, which filters, sorts and counts.
 *
 * Invariants:
 * - A response reflects a single revision, despite concurrent writes or compaction.
 * - A read buffers at most about twice the response size limit, and keeps a page only after reserving memory
 *   for it.
 * - An oversized response without a limit is rejected, never truncated.
 * - A response with `more` has at least one record, so that the client can continue after it.
 */

import { KvError } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { compareKeys, keyAfter, type MaybePromise, type StoredRecord } from '../../../foundation/record.ts';
import { isOvertaken, readsLatest } from '../../../foundation/restarted_read.ts';
import { Slab, VALUE_SLAB_BYTES } from '../../../foundation/slab.ts';
import { nextTurn } from '../../../foundation/turns.ts';
import { recordBytes } from '../../../kv/model/limits.ts';
import {
  isCounted,
  needsFullScan,
  needsNoValues,
  RangeCollector,
  scansReverse,
} from '../../../kv/ranges/range_collector.ts';
import type { Bounds, RangeCounts } from '../../../kv/ranges/range_counts.ts';
import type { CallOptions, ResponseMemory, ResponseReservation, Service } from '../../../service/service.ts';
import { heapShareBytes } from '../../../storage/process_memory.ts';
import type {
  RangePageRequest,
  RangePageResponse,
  RangeRequest,
  RangeResponse,
  ScanPageRequest,
  ScanPageResponse,
} from '../../../wire/messages/messages.ts';

const PAGE_RECORDS = 1_000;
/** Page size when no values are needed. */
const KEYS_ONLY_PAGE_RECORDS = 4_000;
const PAGE_BYTES = 256 * 1024;
const FREE_PAGE_BYTES = 64 * 1024;
/**
 * The largest `limit` of a request that `#readOnePage` tries to serve with a single scan. This many records
 * of up to 2 KiB fit in `PAGE_BYTES`.
 */
const ONE_PAGE_RECORDS = 128;
/** The heap overhead of one buffered record's objects, which far exceeds a small key and value. */
const RECORD_HEAP_BYTES = 320;
/**
 * The maximum number of records in a response to a remote client. More would exhaust the heap during
 * encoding.
 */
const MAX_REMOTE_RECORDS = Math.floor(heapShareBytes('rangeRecords') / RECORD_HEAP_BYTES);

interface RangeLimits {
  readonly requestTimeoutMs: number;
  /** Maximum total size of the records in a response. */
  readonly maxRangeBytes: number;
}

interface CountedStore {
  readonly revision: number;
  readonly rangeCounts: RangeCounts;
}

/** Signals that the read must restart once response memory is available. */
interface MemoryWait {
  readonly reserved: Promise<void>;
}

interface CollectedPage {
  readonly count: number;
  /** The key after which the next page begins. Undefined if no page follows. */
  readonly lastKey: Uint8Array | undefined;
  readonly revision: number;
}

export class RangeReads {
  readonly #reads: Pick<Service, 'get' | 'scan'>;
  readonly #store: CountedStore;
  readonly #ports: Ports;
  readonly #limits: RangeLimits;
  readonly #slab = new Slab(VALUE_SLAB_BYTES);

  constructor(reads: Pick<Service, 'get' | 'scan'>, store: CountedStore, ports: Ports, limits: RangeLimits) {
    this.#reads = reads;
    this.#store = store;
    this.#ports = ports;
    this.#limits = limits;
  }

  /**
   * @throws KvError REQUEST_TOO_LARGE (oversized result without a limit), COMPACTED, FUTURE_REVISION, or any
   * general read error
   */
  range(request: RangeRequest, options?: CallOptions): Promise<RangeResponse> {
    const isShort = options?.responseMemory === undefined && fitsOnePage(request);
    return isShort ? this.#readOnePage(request, options) : this.#collect(request, options);
  }

  #deadlineOf(options: CallOptions | undefined): number {
    return this.#ports.clock.monotonicMs() + (options?.timeoutMs ?? this.#limits.requestTimeoutMs);
  }

  /**
   * The fast path for an embedded store's short ranges: one scan, without a `RangeCollector`. Falls back to
   * `#collect` if the page is incomplete or exceeds the response limit.
   */
  async #readOnePage(request: RangeRequest, options: CallOptions | undefined): Promise<RangeResponse> {
    const { key: start, end, level, minRevision, limit, keysOnly } = request;
    const reverse = scansReverse(request);
    const reading = this.#reads.scan(
      {
        level,
        revision: 0,
        minRevision,
        atTimeMs: undefined,
        start,
        end,
        reverse,
        limit,
        maxBytes: PAGE_BYTES,
        keysOnly,
      },
      options,
    );
    const deadlineMs = reading instanceof Promise ? this.#deadlineOf(options) : undefined;
    // Avoid awaiting a synchronous result: its records are valid only in this turn.
    const { revision, records, more, owned } = reading instanceof Promise ? await reading : reading;
    if ((more && records.length < limit) || totalRecordBytes(records) > this.#maxBytesOf(request))
      return this.#collect(request, options, deadlineMs);
    const copies = owned === true ? records : records.map((record) => this.#slab.own(record));
    return { revision, records: copies, more, count: records.length };
  }

  #maxBytesOf({ maxBytes }: RangeRequest): number {
    return Math.min(maxBytes === 0 ? Infinity : maxBytes, this.#limits.maxRangeBytes);
  }

  async #collect(
    request: RangeRequest,
    options: CallOptions | undefined,
    deadlineMs = this.#deadlineOf(options),
  ): Promise<RangeResponse> {
    const maxBytes = this.#maxBytesOf(request);
    const hold = options?.responseMemory?.begin();
    try {
      for (let call = options; ; ) {
        const collector = new RangeCollector(request, maxBytes);
        const counting =
          request.end !== undefined && isCounted(request)
            ? new Counting(this.#store, { start: request.key, end: request.end })
            : undefined;
        try {
          const revision = await (request.end === undefined
            ? this.#oneKey(request, options, collector)
            : this.#pages(request, request.end, call, collector, counting, deadlineMs, hold));
          if (typeof revision !== 'number') {
            collector.clear();
            await revision.reserved;
            // `hold` now has the memory that the read waited for. Repeat the read without a reservation per
            // page, which would queue behind the connection's newer reads.
            call = { ...options, responseMemory: undefined };
            continue;
          }
          if (collector.overflows) throw tooLarge(maxBytes);
          const { records, more, count } = collector.finish();
          if (more && records.length === 0) throw firstTooLarge(maxBytes);
          counting?.end(count, more && collector.isPlain && !scansReverse(request) ? records : []);
          return { revision, records, more, count };
        } catch (error) {
          if (!isOvertaken(error, request)) throw error;
          this.#checkDeadline(deadlineMs);
        } finally {
          counting?.abandon();
        }
      }
    } finally {
      hold?.release();
    }
  }

  async #oneKey(
    request: RangeRequest,
    options: CallOptions | undefined,
    collector: RangeCollector,
  ): Promise<number> {
    const response = this.#reads.get(request, options);
    // Avoid awaiting a synchronous result: its record is valid only in this turn.
    const { revision, record } = response instanceof Promise ? await response : response;
    if (record !== undefined) collector.add(record);
    return revision;
  }

  /** Feeds the range to `collector` page by page. Returns the revision for the response. */
  async #pages(
    request: RangeRequest,
    end: Uint8Array,
    options: CallOptions | undefined,
    collector: RangeCollector,
    counting: Counting | undefined,
    deadlineMs: number,
    hold: ResponseReservation | undefined,
  ): Promise<number | MemoryWait> {
    const reverse = scansReverse(request);
    const fullScan = needsFullScan(request);
    // A read of the latest state reports the scanned revision, so that a watch started from it misses
    // nothing.
    const isHistorical = !readsLatest(request);
    let from = request.key;
    let to = compareKeys(from, end) < 0 ? end : from;
    // An unsorted, unfiltered read learns from the page whether more keys follow. Other reads need one extra
    // record to find out.
    const wanted = fullScan ? Number.POSITIVE_INFINITY : request.limit + (collector.isPlain ? 0 : 1);
    let { level, revision, minRevision, atTimeMs } = request;
    let responseRevision = 0;
    // Pages after the first reserve no response memory of their own. `hold`, the reservation of the whole
    // range, covers them, and a second reservation could deadlock with it.
    const pageOptions = hold === undefined ? options : { ...options, responseMemory: undefined };
    for (let taken = 0; ; ) {
      const keysOnly = needsNoValues(request) || collector.countsOnly;
      const pageSize = keysOnly ? KEYS_ONLY_PAGE_RECORDS : PAGE_RECORDS;
      // If the number of keys in the range is cached, there is no need to scan them all. Read only the
      // requested records, plus one to learn whether more follow.
      const isKnown = taken === 0 ? counting?.mayBeKnown : collector.total !== undefined;
      const enough = isKnown && request.limit > 0 && collector.isPlain ? request.limit + 1 : wanted;
      const limit = isKnown && request.countOnly ? 1 : Math.min(pageSize, enough - taken);
      const reading = this.#collectPage(
        {
          level,
          revision,
          minRevision,
          atTimeMs,
          start: from,
          end: to,
          reverse,
          limit,
          maxBytes: PAGE_BYTES,
          keysOnly,
          continuesLatest: !isHistorical && revision !== 0,
        },
        // The first page reserves its memory in `hold`, the whole range's reservation, before it is loaded.
        // Waiting for memory is cheap then, because the read has no records yet to discard.
        taken === 0 && hold !== undefined
          ? { ...options, responseMemory: lend(hold, keysOnly, options?.responseMemory?.connection) }
          : pageOptions,
        collector,
        (bytes) => hold?.grow(bytes, deadlineMs),
      );
      const page = reading instanceof Promise ? await reading : reading;
      if ('reserved' in page) return page;
      const { count, lastKey, revision: shown } = page;
      if (responseRevision === 0) {
        responseRevision = isHistorical ? Math.max(shown, this.#store.revision) : shown;
        if (lastKey !== undefined) collector.total = counting?.begin(shown);
      }
      if (hold !== undefined && collector.size > MAX_REMOTE_RECORDS) throw tooManyRecords();
      taken += count;
      if (lastKey !== undefined && taken === wanted && collector.isPlain) collector.noteMore();
      if (lastKey === undefined || collector.done || collector.overflows) return responseRevision;
      // Read the remaining pages locally, at the first page's revision.
      [level, revision, minRevision, atTimeMs] = ['eventual', shown, 0, undefined];
      if (reverse) to = lastKey;
      else from = keyAfter(lastKey);
      await nextTurn(this.#ports.timers);
      this.#checkDeadline(deadlineMs);
    }
  }

  #checkDeadline(deadlineMs: number): void {
    if (this.#ports.clock.monotonicMs() > deadlineMs)
      throw new KvError('TIMEOUT', 'the range read timed out');
  }

  /**
   * Scans one page into `collector`. It is a separate method, so that the garbage collector can free the page
   * while the read awaits the next.
   */
  #collectPage(
    request: ScanPageRequest,
    options: CallOptions | undefined,
    collector: RangeCollector,
    reserve: (bytes: number) => Promise<void> | undefined,
  ): MaybePromise<CollectedPage | MemoryWait> {
    const collect = ({ records, more, revision, owned }: ScanPageResponse): CollectedPage | MemoryWait => {
      const reserved = reserve(
        collector.bytes +
          collector.size * RECORD_HEAP_BYTES +
          (collector.countsOnly ? 0 : totalRecordBytes(records)),
      );
      if (reserved !== undefined) return { reserved };
      // A result that keeps only some records of a page copies them, so that it does not hold the rest.
      const keepsAll = collector.isPlain && !collector.countsOnly;
      for (const record of records)
        collector.add(keepsAll && owned !== true ? this.#slab.own(record) : record, keepsAll);
      const last = more ? records.at(-1) : undefined;
      return { count: records.length, lastKey: last && new Uint8Array(last.key), revision };
    };
    const page = this.#reads.scan(request, options);
    return page instanceof Promise ? page.then(collect) : collect(page);
  }
}

/**
 * Lets a page's scan reserve memory through `hold`, the reservation of the whole range, which only the range
 * releases. A page with values that is larger than `FREE_PAGE_BYTES` must reserve its memory before it is
 * loaded. That threshold is low, because a loaded page that then gets no memory must be discarded.
 */
function lend(hold: ResponseReservation, keysOnly: boolean, connection: object | undefined): ResponseMemory {
  return {
    connection,
    freePageBytes: keysOnly ? undefined : FREE_PAGE_BYTES,
    begin: () => ({
      grow: (bytes, deadlineMs) => hold.grow(bytes, deadlineMs),
      charge: (bytes) => hold.charge(bytes),
      release: () => undefined,
    }),
  };
}

/** Looks up and updates the cache of range key counts (kv/ranges/range_counts.ts) for one read. */
class Counting {
  readonly mayBeKnown: boolean;
  readonly #store: CountedStore;
  readonly #bounds: Bounds;
  #begun: { readonly counts: RangeCounts; readonly revision: number } | undefined;
  #report: ((count: number | undefined) => void) | undefined;

  constructor(store: CountedStore, bounds: Bounds) {
    this.#store = store;
    this.#bounds = bounds;
    this.mayBeKnown = store.rangeCounts.mayKnow(bounds);
  }

  /** Call once the revision of the read is known. Returns the range's key count if it is cached. */
  begin(revision: number): number | undefined {
    const counts = this.#store.rangeCounts;
    this.#begun = { counts, revision };
    const count = counts.find(this.#bounds, revision);
    if (count === undefined && revision === this.#store.revision)
      this.#report = counts.follow(this.#bounds, revision);
    return count;
  }

  /**
   * Caches the range's key count, and that of the remainder which the client's next page will ask for.
   * @param firstRecords The returned records, if a next page may begin after them. Otherwise empty.
   */
  end(count: number, firstRecords: readonly StoredRecord[]): void {
    this.#report?.(count);
    this.#report = undefined;
    const last = firstRecords.at(-1);
    if (last === undefined || this.#begun === undefined) return;
    const rest = { start: keyAfter(last.key), end: this.#bounds.end };
    this.#begun.counts.remember(rest, this.#begun.revision, count - firstRecords.length);
  }

  /** Tells the cache of key counts not to expect this read's count. Does nothing after `end`. */
  abandon(): void {
    this.#report?.(undefined);
  }
}

/**
 * Whether the request asks for a few keys in key order at the latest revision, so that one page can serve it.
 */
function fitsOnePage(request: RangeRequest): boolean {
  const { key, end, limit, sortTarget, revision, atTimeMs } = request;
  if (end === undefined || sortTarget !== 'key' || revision !== 0 || atTimeMs !== undefined) return false;
  return limit <= ONE_PAGE_RECORDS && !needsFullScan(request) && compareKeys(key, end) < 0;
}

function totalRecordBytes(records: readonly StoredRecord[]): number {
  let bytes = 0;
  for (const record of records) bytes += recordBytes(record);
  return bytes;
}

function tooLarge(maxBytes: number): KvError {
  const message = `the range exceeds the response limit of ${maxBytes} bytes: set a limit, or use a scan`;
  return new KvError('REQUEST_TOO_LARGE', message, { details: { limitBytes: maxBytes } });
}

function firstTooLarge(maxBytes: number): KvError {
  const message = `the range's first entry exceeds the response limit of ${maxBytes} bytes: use a scan or a get`;
  return new KvError('REQUEST_TOO_LARGE', message, { details: { limitBytes: maxBytes } });
}

function tooManyRecords(): KvError {
  const message = `the range exceeds the ${MAX_REMOTE_RECORDS} entries that fit this node's heap: set a lower limit, or use a scan`;
  return new KvError('REQUEST_TOO_LARGE', message, { details: { limit: MAX_REMOTE_RECORDS } });
}

/**
 * Reads one page of a range, for callers that stream large ranges with bounded memory.
 *
 * Invariants:
 * - Returned records are copies.
 * - Pages requested at the first page's revision form a consistent snapshot.
 */
export async function readRangePage(
  reads: Pick<Service, 'scan'>,
  request: RangePageRequest,
  options?: CallOptions,
): Promise<RangePageResponse> {
  const { key, end, level, revision, minRevision, atTimeMs } = request;
  const reverse = scansReverse(request);
  const keysOnly = needsNoValues(request);
  const scanRequest = { level, revision, minRevision, atTimeMs, start: key, end, reverse, keysOnly };
  const limit = request.limit === 0 ? PAGE_RECORDS : Math.min(request.limit, PAGE_RECORDS);
  const response = reads.scan({ ...scanRequest, limit, maxBytes: PAGE_BYTES }, options);
  // Avoid awaiting a synchronous result: its records are valid only in this turn.
  const { records, more, revision: shown } = response instanceof Promise ? await response : response;
  const collector = new RangeCollector({ ...request, limit: 0, counted: false }, Number.POSITIVE_INFINITY);
  for (const record of records) collector.add(record);
  const last = more ? records.at(-1)?.key : undefined;
  const rest = last && (reverse ? { key, end: new Uint8Array(last) } : { key: keyAfter(last), end });
  return { revision: shown, seen: records.length, records: collector.finish().records, rest };
}
