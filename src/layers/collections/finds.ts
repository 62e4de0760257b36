/**
 * Lists, finds, scans and counts the records of a collection.
 *
 * Invariants:
 * - A page or a scan shows one revision, at which it equals a filter over the records.
 * - A find needs no write to be right: it computes the entries of marked records itself.
 */

import { storedValueOf } from '../../client/rich_codec.ts';
import { ScanHold } from '../../client/scan_holds.ts';
import { NO_OPTIONS, TRANSIENT } from '../../client/store_core.ts';
import { PAGE_BYTES, PAGE_RECORDS, PageItems } from '../../client/store_streams.ts';
import { LATEST, Snapshot } from '../../client/transactions/snapshot.ts';
import type { CallOptions, Page } from '../../client/types/store_types.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { below } from '../../foundation/encoding/tuple_layout.ts';
import { hasCode, invalidArgument, KvError } from '../../foundation/errors.ts';
import { withRestarts } from '../../foundation/pacing/restarted_read.ts';
import type { MaybePromise, StoredRecord } from '../../foundation/record.ts';
import type { RangeResponse } from '../../wire/messages/messages.ts';
import { CANNOT_WRITE, type CollectionContext, scanOf, type Tx } from './context.ts';
import { type IndexBuilder, waitFor } from './index_builder.ts';
import { type Computable, storedEntriesOf } from './indexes.ts';
import { bytesOf, idAfter, type KeyRange } from './keys.ts';
import { allOf, MAX_READS_IN_FLIGHT, Match, Matches, type Reader, readerOf, readRecords } from './matches.ts';
import { isLive, type LiveIndex } from './registry.ts';
import { ownerOf } from './rules.ts';
import { cursorOf, rangesAfter, requestOf, type Selection } from './selection.ts';
import { SoleEntries } from './sole_entries.ts';
import type { AnyId, CollectionRecord, ListOptions, RecordScanOptions } from './types.ts';

type Found = CollectionRecord<unknown, AnyId>;
/** Gets the reader with its first batch, and the snapshot unless it is the application's transaction. */
type Read<T> = (matches: Matches, first: Match[], snapshot: Snapshot | undefined) => MaybePromise<T>;

const DEFAULT_PAGE_RECORDS = 100;
const FIRST_SCAN_RECORDS = 16;
/** With more marks than this, a find waits for their repair instead of reading them all. */
const MAX_OVERLAID_MARKS = 200;
/** Beyond this many ids, a count reads the records, which is slower but remembers none. */
const MAX_COUNTED_IDS = 500_000;
/** Of the entries that a count verifies by their records. Beyond either limit, reading all ids costs less. */
const MAX_FRESH_ENTRIES = 10_000;
const MAX_FRESH_SHARE = 1 / 4;
const NOT_READY = Symbol('not ready');

const foundOf = ({ id, value }: Match): Found => ({ id: id.id, value });

export class Finds {
  readonly #context: CollectionContext;
  readonly #builder: IndexBuilder;
  readonly #declared: ReadonlyMap<string, Computable>;
  readonly #soleEntries = new Map<Computable, SoleEntries>();

  constructor(context: CollectionContext, builder: IndexBuilder) {
    const { registry } = context;
    this.#context = context;
    this.#builder = builder;
    this.#declared = new Map([...registry.declared].map(([name, own]) => [name, registry.computable(own)]));
  }

  /** @throws KvError INVALID_ARGUMENT */
  index(name: string): Computable {
    const index = this.#declared.get(name);
    if (index !== undefined) return index;
    const names = [...this.#declared.keys()].join(', ') || 'none';
    throw invalidArgument(`${this.#context.keys.name} declares no index ${String(name)}, allowed: ${names}`);
  }

  /**
   * Looks a unique value up with two reads. Returns undefined unless the record has the value, which makes it
   * the right answer whatever has happened to the index.
   */
  lookUp(
    index: Computable,
    { whole: { start: key } }: Selection,
    options: CallOptions,
  ): MaybePromise<Found | undefined> {
    const context = this.#context;
    const known = context.registry.remembered?.indexes.live.find(({ name }) => name === index.name);
    const isComplete = index.unique && known?.isReady && known.isDeclared && !this.#builder.isInDoubt(known);
    if (!isComplete) return undefined;
    const withEntry = (entry: Uint8Array | undefined): MaybePromise<Found | undefined> => {
      const id = entry && ownerOf({ value: entry });
      if (id === undefined) return undefined;
      const withRecord = (bytes: Uint8Array | undefined): Found | undefined => {
        const value = bytes && storedValueOf({ value: bytes });
        return storedEntriesOf(index, id, value).get(key) ? { id: id.id, value } : undefined;
      };
      const record = context.value(context.keys.record(id), options);
      return record instanceof Promise ? record.then(withRecord) : withRecord(record);
    };
    const entry = context.value(key, options);
    return entry instanceof Promise ? entry.then(withEntry) : withEntry(entry);
  }

  page(
    joined: Tx | undefined,
    selection: Selection,
    options: ListOptions & CallOptions,
  ): Promise<Page<Found>> {
    const { limit = DEFAULT_PAGE_RECORDS } = options;
    return this.#whenReady(joined, selection, limit, options, async (matches, found) => {
      while (found.length < limit && matches.hasMore)
        found.push(...(await matches.next(limit - found.length)));
      const last = matches.hasMore || found.length > limit ? found[limit - 1] : undefined;
      const cursor = last && cursorOf(selection, Boolean(options.reverse), last.key);
      return { entries: found.slice(0, limit).map(foundOf), cursor };
    });
  }

  scan(
    joined: Tx | undefined,
    selection: Selection,
    options: RecordScanOptions & CallOptions,
  ): AsyncIterable<Found> {
    const { core } = this.#context;
    const hold = new ScanHold(core.scanHolds);
    return new PageItems(this.#batches(joined, selection, options, hold), hold, (match) => {
      (joined ?? core).checkOpen();
      return foundOf(match);
    });
  }

  async *#batches(
    joined: Tx | undefined,
    selection: Selection,
    options: RecordScanOptions & CallOptions,
    hold: ScanHold,
  ): AsyncGenerator<Match[], void, undefined> {
    const { core, keys } = this.#context;
    const { signal, timeoutMs } = options;
    const beganMs = core.ports.clock.wallMs();
    let left = options.limit ?? Number.POSITIVE_INFINITY;
    let [matches, batch, snapshot] = await this.#whenReady(
      joined,
      selection,
      Math.min(left, FIRST_SCAN_RECORDS),
      options,
      (...all) => all,
    );
    // The timeout applies to each read, because the consumer sets the pace.
    const limited = signal || timeoutMs !== undefined ? { signal, timeoutMs } : undefined;
    if (snapshot)
      matches.reader = readerOf(
        this.#context,
        new Snapshot(core, (own = NO_OPTIONS) => limited ?? own, snapshot.at),
        beganMs,
      );
    const revision = (snapshot ?? joined?.snapshot)?.at?.revision;
    const yielded = new Set<string>();
    for (;;) {
      if (joined !== undefined) {
        // The loop's body may have moved a record ahead in the index.
        const isMoved = ({ id }: Match): boolean =>
          yielded.has(id.encoded) && joined.writes.find(bytesOf(keys.record(id))) !== undefined;
        batch = batch.filter((match) => !isMoved(match));
        for (const { id } of batch) yielded.add(id.encoded);
      }
      if (revision !== undefined && matches.hasMore) hold.keep(scanOf(selection.whole, 1, true), revision);
      yield batch.slice(0, left);
      left -= batch.length;
      if (left <= 0 || !matches.hasMore) return;
      const next = (): Promise<Match[]> => matches.next(Math.min(left, matches.fittingRecords));
      batch = await (joined?.exclusively(next) ?? next());
    }
  }

  async count(joined: Tx | undefined, selection: Selection, options: CallOptions): Promise<number> {
    const { index, ranges } = selection;
    if (index === undefined) {
      const countKeys = () => this.#countKeys(joined, ranges, options);
      return (await (joined === undefined ? withRestarts(LATEST, countKeys) : countKeys())).count;
    }
    const counted =
      joined === undefined
        ? await withRestarts(LATEST, () => this.#countEntries(index, selection, options))
        : undefined;
    if (counted !== undefined) return counted;
    return this.#whenReady(joined, selection, FIRST_SCAN_RECORDS, options, async (matches, first) => {
      let count = first.length;
      while (matches.hasMore) count += (await matches.next(matches.fittingRecords)).length;
      return count;
    });
  }

  /** @param since Unless 0, `fresh` gets the keys that were written after this revision, if they are few. */
  async #countKeys(joined: Tx | undefined, ranges: readonly KeyRange[], options: CallOptions, since = 0) {
    const { core } = this.#context;
    let [count, at] = [0, LATEST];
    let fresh: readonly StoredRecord[] | undefined = since > 0 ? [] : undefined;
    for (const range of ranges) {
      const view = fresh
        ? { withTotal: true, minModRevision: since + 1, limit: MAX_FRESH_ENTRIES - fresh.length }
        : { countOnly: true };
      const request = { ...requestOf(range, view), ...at, maxBytes: fresh ? PAGE_BYTES : 0 };
      const page: RangeResponse = await (joined ?? core.channel).range(request, options);
      count += page.count;
      fresh = fresh?.concat(page.records);
      if (page.more || fresh?.length === MAX_FRESH_ENTRIES) fresh = undefined;
      if (joined !== undefined) continue;
      core.observeRevision(page.revision);
      if (at === LATEST) at = { level: 'sequential', revision: page.revision, minRevision: page.revision };
    }
    return { count, at, fresh };
  }

  /** Counts without reading records. The node's count holds if every entry stands for another record. */
  async #countEntries(
    index: Computable,
    selection: Selection,
    options: CallOptions,
  ): Promise<number | undefined> {
    const { core, keys, registry } = this.#context;
    const { ranges, whole, shorter, isValue } = selection;
    // A writer without the function leaves entries behind when it deletes in a full store.
    if (shorter !== undefined || index.fields === undefined) return undefined;
    const sole = this.#soleEntries.getOrInsertComputed(index, () => new SoleEntries(this.#context, index));
    const { count, at, fresh } = await this.#countKeys(
      undefined,
      ranges,
      options,
      isValue ? 0 : sole.revision,
    );
    const snapshot = new Snapshot(core, () => options, at);
    const read = async (key: string): Promise<StoredRecord | undefined> =>
      (await snapshot.get(bytesOf(key))).record;
    const matches = new Matches(readerOf(this.#context, snapshot, 0), keys, selection, false);
    const firstEntries = async () => {
      if (count <= 1 || (isValue && index.fields!.length > 1)) return undefined;
      if (fresh === undefined || fresh.length > Math.max(FIRST_SCAN_RECORDS, count * MAX_FRESH_SHARE))
        return matches.scan(FIRST_SCAN_RECORDS);
      sole.advance(fresh.length);
      return (await sole.areSole(matches.reader, fresh)) ? undefined : matches.scan(FIRST_SCAN_RECORDS);
    };
    const [stored, flag, first] = await Promise.all([
      read(keys.registry),
      read(keys.key('pending', index.name)),
      firstEntries(),
    ]);
    const live = registry.indexesOf(stored).live.find(({ name }) => name === index.name);
    if (!live?.isDeclared || !live.isReady || flag !== undefined) return undefined;
    // No declaration shows that a field holds nested arrays, but its entries are longer then.
    const isExact = (entry: StoredRecord): boolean =>
      [whole.start, whole.start + ownerOf(entry)?.inEntry].includes(nameOf(entry.key));
    if (first === undefined || (isValue && first.entries.every(isExact))) return count;
    if (!isValue && matches.hasMore) sole.advance(count);
    const ids = new Set<string | undefined>();
    for (let page = first; ids.size <= MAX_COUNTED_IDS; page = await matches.scan(PAGE_RECORDS)) {
      for (const entry of page.entries) ids.add(ownerOf(entry)?.encoded);
      if (!matches.hasMore) return ids.size;
    }
    return undefined;
  }

  /** Runs a read once its index is ready. */
  async #whenReady<T>(
    joined: Tx | undefined,
    selection: Selection,
    size: number,
    options: ListOptions & CallOptions,
    read: Read<T>,
  ): Promise<T> {
    const context = this.#context;
    const { index } = selection;
    const reverse = Boolean(options.reverse);
    const ranges = options.cursor ? rangesAfter(selection, reverse, options.cursor) : selection.ranges;
    let isVerified = false;
    for (let maxMarks = joined === undefined ? MAX_OVERLAID_MARKS : Number.POSITIVE_INFINITY; ;) {
      let [isReady, isInDoubt] = [false, false];
      const mayRead = (live: LiveIndex): boolean => {
        [isReady, isInDoubt] = [true, !isVerified && this.#builder.isInDoubt(live)];
        return !isInDoubt;
      };
      const run = async (tx: Tx, snapshot?: Snapshot): Promise<T | typeof NOT_READY> => {
        const reader = snapshot ? readerOf(context, snapshot, context.core.ports.clock.wallMs()) : tx;
        const matches = new Matches(reader, context.keys, selection, reverse, ranges);
        const [extra, scanned] = await Promise.all([
          index ? this.#marked(tx, reader, index, maxMarks, mayRead) : [],
          matches.scan(size),
        ]);
        if (extra === undefined) return NOT_READY;
        matches.extra = extra;
        // The node counts the entries of such an index, stale ones too.
        if (index?.fields) matches.onStale = () => this.#builder.sweepInBackground(index.name);
        return read(matches, await matches.resolve(scanned), snapshot);
      };
      const result = await (joined === undefined
        ? context.transaction((attempt) => run(attempt, attempt.snapshot), options)
        : joined.exclusively(() => run(joined)));
      if (result !== NOT_READY) return result;
      const { name } = index!;
      if (isInDoubt) {
        await waitFor(context, () => this.#builder.verify(name), options);
        isVerified = true;
        continue;
      }
      await waitFor(context, () => this.#builder.complete(name), options).catch((error: unknown) => {
        if (!isReady || !hasCode(error, ...CANNOT_WRITE)) throw error;
      });
      maxMarks = Number.POSITIVE_INFINITY;
      if (joined === undefined) continue;
      const problem = `the transaction began before the index ${name} of ${context.keys.name} was ready`;
      throw new KvError('CONFLICT', `${problem}: run it again, or await ready() first`);
    }
  }

  /**
   * Returns the entries of the marked records. Undefined if the index is filling or in doubt, or has too many
   * marks.
   */
  async #marked(
    tx: Tx,
    reader: Reader,
    index: Computable,
    maxMarks: number,
    mayRead: (ready: LiveIndex) => boolean,
  ): Promise<readonly Match[] | undefined> {
    const context = this.#context;
    const { keys, registry } = context;
    const pending = keys.key('pending', index.name);
    const reads = allOf([reader.read(bytesOf(keys.registry), TRANSIENT), reader.read(bytesOf(pending))]);
    const [stored, flag] = reads instanceof Promise ? await reads : reads;
    const isOwn = ({ name }: { readonly name: string }): boolean => name === index.name;
    let indexes = registry.indexesOf(stored);
    if (!indexes.all.some(isOwn)) indexes = await context.register(tx);
    const registered = indexes.all.find(isOwn)!;
    if (!isLive(registered))
      throw invalidArgument(`the index ${index.name} of ${keys.name} was dropped: ready() rebuilds it`);
    const live = indexes.live.find(isOwn)!;
    if (!live.isDeclared) throw registry.mismatch(registered);
    if (!live.isReady || !mayRead(live)) return undefined;
    if (flag === undefined) return [];
    this.#builder.completeInBackground(index.name);
    const matches: Match[] = [];
    for (let range = below(pending), count = 0; ;) {
      const limit = Math.min(MAX_READS_IN_FLIGHT, maxMarks + 1);
      const { records, more } = await reader.scan(scanOf(range, limit, true), NO_OPTIONS);
      count += records.length;
      if (count > maxMarks) return undefined;
      const ids = records.flatMap(({ key }) => idAfter(pending, key) ?? []);
      for (const [at, value] of (await readRecords(reader, keys, ids))
        .map((one) => storedValueOf(one))
        .entries())
        for (const key of storedEntriesOf(index, ids[at]!, value).keys())
          matches.push(new Match(key, ids[at]!, value));
      if (!more) return matches;
      range = { start: `${nameOf(records.at(-1)!.key)}\0`, end: range.end };
    }
  }
}
