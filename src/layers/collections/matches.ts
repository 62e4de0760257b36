/**
 * Reads the records of a selection in order, batch by batch.
 *
 * Invariants:
 * - A record is returned only if it implies the entry that led to it, so stale entries do no harm.
 * - A record is returned only at the lowest of its selected entries, so it appears once across all pages.
 */
import { storedValueOf } from '../../client/rich_codec.ts';
import { NO_OPTIONS, TRANSIENT } from '../../client/store_core.ts';
import { PAGE_BYTES } from '../../client/store_streams.ts';
import type { Snapshot } from '../../client/transactions/snapshot.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { copyRecord, isDue, type MaybePromise, type StoredRecord } from '../../foundation/record.ts';
import type { ScanPageRequest, ScanPageResponse } from '../../wire/messages/messages.ts';
import { type CollectionContext, scanOf, type Tx } from './context.ts';
import { itemsOf, storedEntriesOf } from './indexes.ts';
import { bytesOf, type CollectionKeys, idAfter, type KeyRange, RecordId } from './keys.ts';
import { ownerOf } from './rules.ts';
import { type Selection, selects } from './selection.ts';
import { decodeRecord } from './validator.ts';

/** A transaction, or a snapshot that notes no reads. */
export interface Reader extends Pick<Tx, 'read'> {
  scan(request: ScanPageRequest, options: object): MaybePromise<ScanPageResponse>;
  /** A faster `read` of a record. What it returns at once is valid only until the next call. */
  borrow?: ((id: RecordId) => MaybePromise<StoredRecord | undefined>) | undefined;
}

/** A record, with the key that led to it. */
export class Match {
  readonly id: RecordId;
  readonly value: unknown;
  #key: Uint8Array | string;

  constructor(key: Uint8Array | string, id: RecordId, value: unknown) {
    this.#key = key;
    this.id = id;
    this.value = value;
  }

  /** Few matches need it as text. */
  get key(): string {
    if (typeof this.#key !== 'string') this.#key = nameOf(this.#key);
    return this.#key;
  }
}

export const MAX_READS_IN_FLIGHT = 512;
const NO_KEY = new Uint8Array(0);
const MAX_BATCH_BYTES = 4 * PAGE_BYTES;

const byKey = (a: Match, b: Match): number => (a.key < b.key ? -1 : a.key > b.key ? 1 : 0);
export const allOf = <T>(items: readonly MaybePromise<T>[]): MaybePromise<readonly T[]> =>
  items.some((item) => item instanceof Promise) ? Promise.all(items) : (items as readonly T[]);

/** Leaves out the keys that had expired by `wallMs`. */
export function readerOf({ core, keys }: CollectionContext, snapshot: Snapshot, wallMs: number): Reader {
  const live = (record: StoredRecord | undefined): MaybePromise<StoredRecord | undefined> =>
    record && isDue(record, wallMs) ? unlessGone(copyRecord(record)) : record;
  const unlessGone = async (record: StoredRecord) => ((await snapshot.isGone(record)) ? undefined : record);
  const { channel } = core;
  let key: Uint8Array = NO_KEY;
  const borrow = ({ encoded }: RecordId): MaybePromise<StoredRecord | undefined> => {
    const start = keys.records.length;
    if (key.length !== start + encoded.length) key = bytesOf(keys.records + encoded);
    else for (let at = 0; at < encoded.length; at++) key[start + at] = encoded.charCodeAt(at);
    const record = channel.borrow!(key, snapshot.at!.revision);
    if (!(record instanceof Promise)) return live(record);
    // The read still uses the key.
    key = NO_KEY;
    return record.then(live);
  };
  return {
    read(key, options) {
      const response = snapshot.get(key, options);
      return response instanceof Promise
        ? response.then(({ record }) => live(record))
        : live(response.record);
    },
    scan: (request) => snapshot.scan(request),
    borrow: channel.borrow && borrow,
  };
}

export const readRecords = (
  reader: Reader,
  keys: CollectionKeys,
  ids: readonly (RecordId | undefined)[],
): MaybePromise<readonly (StoredRecord | undefined)[]> =>
  allOf(ids.map((id) => id && reader.read(bytesOf(keys.record(id)), TRANSIENT)));

export class Matches {
  reader: Reader;
  /** The entries of marked records, which the index may lack. */
  extra: readonly Match[] = [];
  /** Is called for a lasting entry that its record does not imply. */
  onStale: (() => void) | undefined;
  /** How many records of the last batch's size fit into the next one. */
  fittingRecords = 16;
  readonly #keys: CollectionKeys;
  readonly #selection: Selection;
  readonly #reverse: boolean;
  /** What is left to read, the next range last. */
  readonly #ranges: KeyRange[];
  /** How many ranges are read at once. It grows while they turn out short. */
  #width = 1;

  constructor(
    reader: Reader,
    keys: CollectionKeys,
    selection: Selection,
    reverse: boolean,
    ranges = selection.ranges,
  ) {
    this.reader = reader;
    this.#keys = keys;
    this.#selection = selection;
    this.#reverse = reverse;
    this.#ranges = reverse ? [...ranges] : ranges.toReversed();
  }

  get hasMore(): boolean {
    return this.#ranges.length > 0;
  }

  /** Reads about `size` keys. Returns them with the range that they cover. */
  async scan(size: number): Promise<{ entries: StoredRecord[]; covered: KeyRange }> {
    const [ranges, reverse] = [this.#ranges, this.#reverse];
    const next = ranges.slice(-Math.min(this.#width, size)).reverse();
    const limit = Math.ceil(size / next.length);
    // One more shows whether the range goes on.
    const pages = await allOf(
      next.map((range) => this.reader.scan(scanOf(range, limit + 1, false, reverse), NO_OPTIONS)),
    );
    const entries: StoredRecord[] = [];
    let covered = next[0] ?? { start: '', end: '' };
    this.#width *= 2;
    for (const { records, more } of pages) {
      let { start, end } = ranges.pop()!;
      entries.push(...records.slice(0, limit));
      const isCut = records.length > limit || (more && records.length > 0);
      if (isCut) {
        const key = nameOf(entries.at(-1)!.key);
        ranges.push(reverse ? { start, end: key } : { start: `${key}\0`, end });
        [start, end] = reverse ? [key, end] : [start, `${key}\0`];
        this.#width = 1;
      }
      covered = reverse ? { start, end: covered.end } : { start: covered.start, end };
      if (isCut) break;
    }
    return { entries, covered };
  }

  /** Returns the matches among the keys that `scan` has read. */
  async resolve({ entries, covered }: Awaited<ReturnType<Matches['scan']>>): Promise<Match[]> {
    const selection = this.#selection;
    const { index, shorter, isValue } = selection;
    const keys = this.#keys;
    if (index === undefined) {
      this.fittingRecords = MAX_READS_IN_FLIGHT;
      const idOf = ({ key }: StoredRecord): RecordId =>
        idAfter(keys.records, key) ?? RecordId.checked(undefined, 'the id of a stored record');
      return entries.map((record) => new Match(record.key, idOf(record), decodeRecord(record)));
    }
    const { reader } = this;
    let bytes = 1;
    const matchOf = (
      entry: StoredRecord,
      id: RecordId,
      record: StoredRecord | undefined,
    ): Match | undefined => {
      const value = storedValueOf(record);
      bytes += record?.value.length ?? 0;
      const match = new Match(entry.key, id, value);
      // A record that was written together with its entry implies it, but an import cannot compute `by`.
      const isImplied =
        index.fields !== undefined && entry.modRevision > 0 && entry.modRevision === record?.modRevision;
      if (value !== undefined && (isImplied || storedEntriesOf(index, id, value).has(match.key)))
        return match;
      if (entry.expiresAtMs === 0) this.onStale?.();
      return undefined;
    };
    const reading = allOf(
      entries.map((entry) => {
        const id = ownerOf(entry);
        if (id === undefined) return undefined;
        const record = reader.borrow ? reader.borrow(id) : reader.read(bytesOf(keys.record(id)), TRANSIENT);
        return record instanceof Promise
          ? record.then((one) => matchOf(entry, id, one))
          : matchOf(entry, id, record);
      }),
    );
    let matches = (reading instanceof Promise ? await reading : reading).filter((one) => one !== undefined);
    const fitting = Math.ceil((MAX_BATCH_BYTES * (entries.length || 1)) / bytes);
    this.fittingRecords = Math.min(fitting, 4 * this.fittingRecords, MAX_READS_IN_FLIGHT);
    if (this.extra.length > 0) {
      const added = this.extra.filter(
        ({ key, id }) => key >= covered.start && key < covered.end && selects(selection, key, id),
      );
      matches = [...new Map([...added, ...matches].map((one) => [one.key, one])).values()].sort(byKey);
      if (this.#reverse) matches.reverse();
    }
    if (shorter !== undefined) matches = matches.filter(({ key, id }) => key !== shorter + id.inEntry);
    if (isValue && (index.fields?.length ?? 1) > 1) return matches;
    const lowest = new Map<string, string | undefined>();
    return matches.filter((match) => {
      const { id, value } = match;
      if (!lowest.has(id.encoded)) {
        const values = itemsOf(index.by(value));
        if (values.length === 1 || (isValue && !values.some(Array.isArray))) return true;
        const own = [...storedEntriesOf(index, id, value).keys()];
        lowest.set(id.encoded, own.filter((key) => selects(selection, key, id)).sort()[0]);
      }
      return lowest.get(id.encoded) === match.key;
    });
  }

  async next(size: number): Promise<Match[]> {
    return this.resolve(await this.scan(Math.min(size, MAX_READS_IN_FLIGHT)));
  }
}
