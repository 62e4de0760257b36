/**
 * Finds and counts the records of a collection by an index.
 *
 * Invariants:
 * - A page shows one revision, at which it equals a scan of the records.
 * - A find needs no write to be right: it computes the entries of marked records itself.
 */
import { typeName } from '../../client/codecs.ts';
import { continuedRequest, cursorAfter } from '../../client/requests/cursors.ts';
import { selectionOf } from '../../client/requests/ranges.ts';
import { storedValueOf } from '../../client/rich_codec.ts';
import { NO_OPTIONS, TRANSIENT } from '../../client/store_core.ts';
import { nameOf } from '../../client/transactions/write_buffer.ts';
import type { CallOptions, Page } from '../../client/types/store_types.ts';
import { hasCode, invalidArgument, KvError } from '../../foundation/errors.ts';
import type { MaybePromise, StoredRecord } from '../../foundation/record.ts';
import { rangeRequestOf } from '../../wire/commands/selection_codec.ts';
import type { RangeRequest } from '../../wire/messages/messages.ts';
import { type Computable, encodedValue, storedEntriesOf, typeRangeOf } from './indexes.ts';
import { AFTER_PARTS, below, bytesOf, idAfter, type KeyRange, type RecordId } from './keys.ts';
import { LATEST, type Link, scanOf, type Tx } from './link.ts';
import { isLive, type LiveIndex } from './registry.ts';
import { ownerOf } from './rules.ts';
import type { AnyId, CollectionRecord, ListOptions } from './types.ts';
import { CANNOT_WRITE, type Upkeep, waitFor } from './upkeep.ts';

type Found = CollectionRecord<unknown, AnyId>;

export interface Bounds {
  readonly prefix?: unknown;
  readonly gte?: unknown;
  readonly gt?: unknown;
  readonly lt?: unknown;
  readonly lte?: unknown;
}

interface Match extends Found {
  readonly key: string;
}

const DEFAULT_PAGE_RECORDS = 100;
const MAX_READS_IN_FLIGHT = 512;
/** With more marks than this, a find waits for their repair instead of reading them all. */
const MAX_OVERLAID_MARKS = 200;

const byKey = (a: Match, b: Match): number => (a.key < b.key ? -1 : a.key > b.key ? 1 : 0);
const requestOf = ({ start, end }: KeyRange, view: Parameters<typeof selectionOf>[0]): RangeRequest =>
  rangeRequestOf(bytesOf(start), bytesOf(end), selectionOf(view), LATEST, 0);
const allOf = <T>(items: readonly MaybePromise<T>[]): MaybePromise<readonly T[]> =>
  items.some((item) => item instanceof Promise) ? Promise.all(items) : (items as readonly T[]);

export class Finds {
  readonly #link: Link;
  readonly #upkeep: Upkeep;
  readonly #declared: ReadonlyMap<string, Computable>;

  constructor(link: Link, upkeep: Upkeep) {
    const { registry } = link;
    this.#link = link;
    this.#upkeep = upkeep;
    this.#declared = new Map([...registry.declared].map(([name, own]) => [name, registry.computable(own)]));
  }

  /** @throws KvError INVALID_ARGUMENT */
  index(name: string): Computable {
    const index = this.#declared.get(name);
    if (index !== undefined) return index;
    const names = [...this.#declared.keys()].join(', ') || 'none';
    throw invalidArgument(`${this.#link.keys.name} declares no index ${String(name)}, allowed: ${names}`);
  }

  /** Returns the entries that have a value, or whose value begins with it. */
  rangeOfValue(index: Computable, value: unknown): KeyRange {
    const start = this.#keyOf(index, value, 0);
    return { start, end: start + AFTER_PARTS };
  }

  rangeOfBounds(index: Computable, { prefix, gte, gt, lt, lte }: Bounds): KeyRange {
    const bounds = [gte, gt, lt, lte].filter((bound) => bound !== undefined);
    if (bounds.some(Array.isArray))
      throw invalidArgument('a bound is one part of a value: pass the parts before it as prefix');
    const isWhole = prefix === undefined || (Array.isArray(prefix) && prefix.length === 0);
    const base = isWhole ? index.prefix : this.#keyOf(index, prefix, Math.min(bounds.length, 1));
    if (bounds.length === 0) return isWhole ? below(base) : { start: base, end: base + AFTER_PARTS };
    const at = (bound: unknown, after = ''): string[] =>
      bound === undefined ? [] : [base + encodedValue(bound, index.name) + after];
    const [starts, ends] = [
      [...at(gte), ...at(gt, AFTER_PARTS)],
      [...at(lt), ...at(lte, AFTER_PARTS)],
    ];
    const types = new Set(bounds.map((bound) => typeName(bound).toLowerCase()));
    if (types.size > 1)
      throw invalidArgument(`the bounds of a range must have one type; got ${[...types].join(' and ')}`);
    // Tuples sort by type first, so an open end would reach the values of other types.
    const type = typeRangeOf(bounds[0]);
    const start = [base + type.start, ...starts].sort().at(-1)!;
    const end = [base + type.end, ...ends].sort()[0]!;
    return { start, end: [start, end].sort()[1]! };
  }

  /** @param following The number of parts that must be able to follow. */
  #keyOf({ name, fields, prefix }: Computable, value: unknown, following: number): string {
    const count = (Array.isArray(value) ? value.length : 1) + following;
    if (fields !== undefined && fields.length > 1 && count > fields.length)
      throw invalidArgument(`the index ${name} has the fields ${fields.join(', ')}; got ${count} parts`);
    return prefix + encodedValue(value, name);
  }

  /**
   * Looks a unique value up with two reads. Returns undefined unless the record has the value, which makes it
   * the right answer whatever has happened to the index.
   */
  lookUp(index: Computable, { start: key }: KeyRange, options: CallOptions): MaybePromise<Found | undefined> {
    const link = this.#link;
    const known = link.registry.remembered?.indexes.live.find(({ name }) => name === index.name);
    const isComplete = index.unique && known?.isReady && known.isDeclared;
    if (!isComplete) return undefined;
    const withEntry = (entry: Uint8Array | undefined): MaybePromise<Found | undefined> => {
      const id = entry && ownerOf({ value: entry });
      if (id === undefined) return undefined;
      const withRecord = (bytes: Uint8Array | undefined): Found | undefined => {
        const value = bytes && storedValueOf({ value: bytes });
        return storedEntriesOf(index, id, value).has(key) ? { id: id.id, value } : undefined;
      };
      const record = link.value(link.keys.record(id), options);
      return record instanceof Promise ? record.then(withRecord) : withRecord(record);
    };
    const entry = link.value(key, options);
    return entry instanceof Promise ? entry.then(withEntry) : withEntry(entry);
  }

  page(
    joined: Tx | undefined,
    index: Computable,
    range: KeyRange,
    options: ListOptions & CallOptions,
  ): Promise<Page<Found>> {
    const { limit = DEFAULT_PAGE_RECORDS, cursor } = options;
    const reverse = Boolean(options.reverse);
    const rest = cursor ? continuedRequest(requestOf(range, { reverse }), cursor) : undefined;
    const left = rest === undefined ? range : { start: nameOf(rest.key), end: nameOf(rest.end!) };
    return this.#whenReady(joined, index, options, async (tx, marked) => {
      const entries: Found[] = [];
      let lastKey = '';
      const more = await this.#matches(tx, index, left, reverse, limit, marked, ({ id, value, key }) => {
        entries.push({ id, value });
        lastKey = key;
      });
      if (more === undefined) return undefined;
      return {
        entries,
        cursor: more ? cursorAfter(requestOf(range, { reverse }), bytesOf(lastKey)) : undefined,
      };
    });
  }

  async count(
    joined: Tx | undefined,
    index: Computable,
    range: KeyRange,
    options: CallOptions,
  ): Promise<number> {
    const { core, keys, registry } = this.#link;
    if (joined === undefined) {
      const { revision, count } = await core.channel.range(requestOf(range, { countOnly: true }), options);
      core.observeRevision(revision);
      const at = { level: 'sequential', revision, minRevision: revision } as const;
      const read = async (key: string): Promise<StoredRecord | undefined> =>
        (await core.channel.get({ key: bytesOf(key), ...at }, options)).record;
      const [stored, flag] = await Promise.all([read(keys.registry), read(keys.key('pending', index.name))]);
      const live = registry.indexesOf(stored).live.find(({ name }) => name === index.name);
      if (live?.isDeclared && live.isReady && flag === undefined) return count;
    }
    return this.#whenReady(joined, index, options, async (tx, marked) => {
      let count = 0;
      const more = await this.#matches(
        tx,
        index,
        range,
        false,
        Number.POSITIVE_INFINITY,
        marked,
        () => count++,
      );
      return more === undefined ? undefined : count;
    });
  }

  /**
   * Runs a read until its index is ready.
   * @param read Returns undefined if `marked` gave undefined.
   */
  async #whenReady<T>(
    joined: Tx | undefined,
    index: Computable,
    options: CallOptions,
    read: (tx: Tx, marked: Promise<readonly Match[] | undefined>) => Promise<T | undefined>,
  ): Promise<T> {
    const link = this.#link;
    const { name } = index;
    for (let maxMarks = joined === undefined ? MAX_OVERLAID_MARKS : Number.POSITIVE_INFINITY; ; ) {
      let isReady = false;
      const run = (tx: Tx): Promise<T | undefined> =>
        read(
          tx,
          this.#marked(tx, index, maxMarks, () => (isReady = true)),
        );
      const result = await (joined === undefined
        ? link.transaction(run, options)
        : joined.exclusively(() => run(joined)));
      if (result !== undefined) return result;
      await waitFor(link, () => this.#upkeep.complete(name), options).catch((error: unknown) => {
        if (!isReady || !hasCode(error, ...CANNOT_WRITE)) throw error;
      });
      maxMarks = Number.POSITIVE_INFINITY;
      if (joined === undefined) continue;
      const problem = `the transaction began before the index ${name} of ${link.keys.name} was ready`;
      throw new KvError('CONFLICT', `${problem}: run it again, or await ready() first`);
    }
  }

  /** Returns the entries of the marked records. Undefined if the index is filling, or has too many marks. */
  async #marked(
    tx: Tx,
    index: Computable,
    maxMarks: number,
    onReady: () => void,
  ): Promise<readonly Match[] | undefined> {
    const link = this.#link;
    const { keys, registry } = link;
    const pending = keys.key('pending', index.name);
    const reads = allOf([tx.read(bytesOf(keys.registry), TRANSIENT), tx.read(bytesOf(pending))]);
    const [stored, flag] = reads instanceof Promise ? await reads : reads;
    const isOwn = ({ name }: { readonly name: string }): boolean => name === index.name;
    let indexes = registry.indexesOf(stored);
    if (!indexes.all.some(isOwn)) indexes = await link.register(tx);
    const registered = indexes.all.find(isOwn)!;
    if (!isLive(registered))
      throw invalidArgument(`the index ${index.name} of ${keys.name} was dropped: ready() rebuilds it`);
    const { isDeclared, isReady }: LiveIndex = indexes.live.find(isOwn)!;
    if (!isDeclared) throw registry.mismatch(registered);
    if (!isReady) return undefined;
    onReady();
    if (flag === undefined) return [];
    this.#upkeep.completeInBackground(index.name);
    const matches: Match[] = [];
    for (let range = below(pending), count = 0; ; ) {
      const limit = Math.min(MAX_READS_IN_FLIGHT, maxMarks + 1);
      const { records, more } = await tx.scan(scanOf(range, limit, true), NO_OPTIONS);
      count += records.length;
      if (count > maxMarks) return undefined;
      const ids = records.flatMap(({ key }) => idAfter(pending, key) ?? []);
      for (const [at, value] of (await this.#records(tx, ids)).map(storedValueOf).entries())
        for (const key of storedEntriesOf(index, ids[at]!, value).keys())
          matches.push({ key, id: ids[at]!.id, value });
      if (!more) return matches;
      range = { start: `${nameOf(records.at(-1)!.key)}\0`, end: range.end };
    }
  }

  #records(
    tx: Tx,
    ids: readonly (RecordId | undefined)[],
  ): MaybePromise<readonly (StoredRecord | undefined)[]> {
    return allOf(ids.map((id) => id && tx.read(bytesOf(this.#link.keys.record(id)), TRANSIENT)));
  }

  /**
   * Passes on up to `limit` matches in order. Returns whether more may follow, or undefined as `marked` does.
   */
  async #matches(
    tx: Tx,
    index: Computable,
    range: KeyRange,
    reverse: boolean,
    limit: number,
    marked: Promise<readonly Match[] | undefined>,
    take: (match: Match) => void,
  ): Promise<boolean | undefined> {
    let { start, end } = range;
    for (let left = limit; ; ) {
      const size = Math.min(left, MAX_READS_IN_FLIGHT);
      const scanning =
        start < end ? tx.scan(scanOf({ start, end }, size + 1, false, reverse), NO_OPTIONS) : undefined;
      const [extra, page] = await Promise.all([marked, scanning]);
      if (extra === undefined) return undefined;
      if (page === undefined) return false;
      const entries = page.records.slice(0, size);
      const more = page.more || page.records.length > size;
      const ids = entries.map(ownerOf);
      const records = await this.#records(tx, ids);
      let matches: Match[] = [];
      let key = '';
      for (let at = 0; at < ids.length; at++) {
        const [id, entry, value] = [ids[at], entries[at]!, storedValueOf(records[at])];
        key = nameOf(entry.key);
        if (id === undefined || value === undefined) continue;
        // A record that was written together with its entry implies it.
        const isImplied = entry.modRevision > 0 && entry.modRevision === records[at]!.modRevision;
        if (isImplied || storedEntriesOf(index, id, value).has(key)) matches.push({ key, id: id.id, value });
      }
      const covered = !more ? { start, end } : reverse ? { start: key, end } : { start, end: `${key}\0` };
      if (extra.length > 0) {
        const within = extra.filter((one) => one.key >= covered.start && one.key < covered.end);
        matches = [...new Map([...within, ...matches].map((one) => [one.key, one])).values()].sort(byKey);
        if (reverse) matches.reverse();
      }
      for (const match of matches) {
        if (left-- === 0) return true;
        take(match);
      }
      if (!more || left === 0) return more;
      if (reverse) end = covered.start;
      else start = covered.end;
    }
  }
}
