/**
 * The reference store of the test at the limits: every version of every key, as strings. It shares no code
 * with the product, and answers every request whatever it costs.
 *
 * Requests have the shape of `store.txn`, which is also the JSON of the REST API.
 */
import type { RangeView } from '../../../../src/client/types/store_types.ts';
import type { ApiCompare, ApiEntry, ApiEvent, ApiResult } from '../../../api/conformance/api_client.ts';

export interface Span {
  readonly start: string;
  readonly end: string;
}
type Keys = Span | { readonly key: string };
export type Put = { type: 'put'; key: string; lease?: bigint; prevKv?: boolean } & (
  | { value: string }
  | { ignoreValue: true }
);
export type Delete = { type: 'delete'; key: string; prevKv?: boolean };
export type DeleteRange = { type: 'deleteRange'; prevKv?: boolean } & Span;
export type Get = { type: 'get'; key: string; revision?: number };
export type Range = { type: 'range'; revision?: number } & Span & RangeView;
export type Compare = Exclude<ApiCompare, { lease: bigint }> & { key: string; prefix?: never };
export type Txn = { type: 'txn'; compare: Compare[]; then: Operation[]; else: Operation[] };
export type Operation =
  | Put
  | Delete
  | DeleteRange
  | Get
  | Range
  | Txn
  | { type: 'touch'; key: string; ttlMs: number }
  | { type: 'increment'; key: string; by: number };
export type Write = Delete | { type: 'put'; key: string; value: string; lease?: bigint };
/** A transaction, or a call of its own. */
export type Request =
  | Txn
  | Get
  | Range
  | { type: 'put'; key: string; value: string }
  | ({ type: 'deleteRange' } & Span)
  | { type: 'batch'; operations: Write[] }
  | { type: 'revoke'; lease: bigint }
  | { type: 'compact'; revision: number };

/** A get has the result of a range. Batches, revokes and compactions have none. */
export type Result =
  | Exclude<ApiResult, { type: 'txn' }>
  | { readonly type: 'txn'; readonly succeeded: boolean; readonly results: readonly Result[] }
  | { readonly type: 'touch'; readonly found: boolean }
  | { readonly type: 'increment'; readonly value: number }
  | undefined;

/** A request that cannot touch more than this is far from every limit, and must be answered. */
const ORDINARY = { versions: 50_000, bytes: 9 * 1024 * 1024 };
/** What a record counts beyond its key and value. */
const RECORD_BYTES = 65;
const MAX_RESULT_BYTES = 16 * 1024 * 1024;

interface History {
  readonly key: string;
  /** Oldest first. A tombstone has version 0. */
  readonly versions: ApiEntry[];
}

export class Model {
  revision = 1;
  compactRevision = 0;
  /** The events of the last request. */
  events: ApiEvent[] = [];
  readonly #histories = new Map<string, History>();
  readonly #sorted: History[] = [];
  #isSorted = true;
  /** Results since the last write, because a transaction may repeat one read 10,000 times. */
  #reads = new Map<Range, Result>();
  #comparisons = new Map<Compare, boolean>();

  /** Returns the live entries in key order. */
  entries(keys: Keys, revision = Number.POSITIVE_INFINITY): ApiEntry[] {
    const entries: ApiEntry[] = [];
    for (const { versions } of this.#historiesIn(keys)) {
      let at = versions.length - 1;
      while (at >= 0 && versions[at]!.modRevision > revision) at--;
      if (at >= 0 && versions[at]!.version > 0) entries.push(versions[at]!);
    }
    return entries;
  }

  apply(request: Request): Result {
    this.events = [];
    this.#reads = new Map();
    this.#comparisons = new Map();
    let result: Result;
    if (request.type === 'compact') this.compactRevision = request.revision;
    else if (request.type === 'batch') for (const write of request.operations) this.#run(write);
    else if (request.type === 'revoke') for (const { key } of this.#leased(request.lease)) this.#remove(key);
    else result = this.#run(request);
    if (this.events.length > 0) this.revision++;
    return result;
  }

  /** Judges by an upper bound: both branches, whole ranges, tombstones and old versions all count. */
  isOrdinary(request: Request): boolean {
    let { versions, bytes } = ORDINARY;
    const fits = (keys: Keys): boolean =>
      this.#historiesIn(keys).every(({ key, versions: history }) => {
        versions -= 'key' in keys ? 1 : history.length;
        bytes -= history.reduce((most, { value }) => Math.max(most, value.length), 0);
        bytes -= key.length + RECORD_BYTES;
        return versions >= 0 && bytes >= 0;
      });
    const visit = (one: Request | Operation): boolean => {
      if (one.type === 'compact') return true;
      if (one.type === 'revoke') return this.#leased(one.lease).every(fits);
      if (one.type === 'batch') return one.operations.every(visit);
      if (one.type !== 'txn') return fits(one);
      return one.compare.map(comparedKeys).every(fits) && one.then.every(visit) && one.else.every(visit);
    };
    // A plain put reads nothing, and the generator keeps payloads within the limits.
    return request.type === 'put' || visit(request);
  }

  #run(operation: Operation): Result {
    switch (operation.type) {
      case 'put': {
        const { key, lease = 0n, prevKv } = operation;
        const previous = this.#at(key);
        this.#put(key, 'value' in operation ? operation.value : previous!.value, lease);
        return { type: 'put', previous: prevKv ? previous : undefined };
      }
      case 'touch': {
        const old = this.#at(operation.key);
        if (old !== undefined) this.#put(old.key, old.value, old.lease);
        return { type: 'touch', found: old !== undefined };
      }
      case 'increment': {
        const old = this.#at(operation.key);
        const value = Number(old?.value ?? 0) + operation.by;
        this.#put(operation.key, String(value), old?.lease ?? 0n);
        return { type: 'increment', value };
      }
      case 'delete':
      case 'deleteRange': {
        const victims = this.entries(operation);
        for (const { key } of victims) this.#remove(key);
        return { type: 'delete', deleted: victims.length, previous: operation.prevKv ? victims : [] };
      }
      case 'get': {
        const entries = this.entries(operation, operation.revision);
        return { type: 'range', entries, more: false, count: entries.length };
      }
      case 'range':
        return remember(this.#reads, operation, () => this.#range(operation));
      case 'txn': {
        const succeeded = operation.compare.every((compare) =>
          remember(this.#comparisons, compare, () => this.#holds(compare)),
        );
        const results = (succeeded ? operation.then : operation.else).map((one) => this.#run(one));
        return { type: 'txn', succeeded, results };
      }
    }
  }

  #range(range: Range): Result {
    const { limit, sortTarget = 'key', sortOrder, minModRevision = 0, maxCreateRevision } = range;
    const all = this.entries(range, range.revision);
    if (range.countOnly) return { type: 'range', entries: [], more: false, count: all.length };
    const sign = sortOrder === 'descend' ? -1 : 1;
    const matches = all
      .filter((one) => one.modRevision >= minModRevision)
      .filter((one) => maxCreateRevision === undefined || one.createRevision <= maxCreateRevision)
      .sort((a, b) => sign * order(a[sortTarget], b[sortTarget]));
    const entries = matches.slice(0, limit).map((one) => (range.keysOnly ? { ...one, value: '' } : one));
    const count = range.withTotal ? all.length : entries.length;
    return { type: 'range', entries, more: entries.length < matches.length, count };
  }

  /** Comparisons see the state from before the transaction, also in nested ones. */
  #holds(compare: Compare): boolean {
    const holds = (actual: string | number, wanted: string | number): boolean => {
      const sign = order(actual, wanted);
      return { '=': sign === 0, '!=': sign !== 0, '>': sign > 0, '<': sign < 0 }[compare.op ?? '='];
    };
    const entries = this.entries(comparedKeys(compare), this.revision);
    if ('value' in compare)
      return entries.length > 0 && entries.every(({ value }) => holds(value, compare.value));
    return (entries.length > 0 ? entries : [tombstone('', 0)]).every((entry) => {
      if ('version' in compare) return holds(entry.version, compare.version);
      if ('modRevision' in compare) return holds(entry.modRevision, compare.modRevision);
      return holds(entry.createRevision, compare.createRevision);
    });
  }

  #put(key: string, value: string, lease: bigint): void {
    const modRevision = this.revision + 1;
    const { createRevision = modRevision, version = 0 } = this.#at(key) ?? {};
    this.#append({ key, value, createRevision, modRevision, version: version + 1, lease });
  }

  #remove(key: string): void {
    this.#append(tombstone(key, this.revision + 1));
  }

  #append(entry: ApiEntry): void {
    const { key } = entry;
    this.events.push({ type: entry.version === 0 ? 'delete' : 'put', entry, previous: this.#at(key) });
    const history = this.#histories.get(key) ?? { key, versions: [entry] };
    if (history.versions[0] !== entry) history.versions.push(entry);
    else {
      this.#histories.set(key, history);
      this.#sorted.push(history);
      this.#isSorted = false;
    }
    if (this.#reads.size > 0) this.#reads = new Map();
  }

  #at(key: string): ApiEntry | undefined {
    const entry = this.#histories.get(key)?.versions.at(-1);
    return entry?.version === 0 ? undefined : entry;
  }

  #leased(lease: bigint): ApiEntry[] {
    return this.entries({ start: '', end: '~' }).filter((entry) => entry.lease === lease);
  }

  /** Includes the keys that are deleted. */
  #historiesIn(keys: Keys): History[] {
    if ('key' in keys) return [this.#histories.get(keys.key) ?? { key: keys.key, versions: [] }];
    const sorted = this.#isSorted ? this.#sorted : this.#sorted.sort((a, b) => order(a.key, b.key));
    this.#isSorted = true;
    const position = (key: string): number => {
      let [low, high] = [0, sorted.length];
      while (low < high) {
        const middle = (low + high) >>> 1;
        if (sorted[middle]!.key < key) low = middle + 1;
        else high = middle;
      }
      return low;
    };
    return sorted.slice(position(keys.start), position(keys.end));
  }
}

/**
 * Returns `expected` with the cuts that the store may make: if a transaction's result exceeds its size limit,
 * a range with a `limit` may end early and report `more`.
 */
export function withCuts(operation: Request | Operation, expected: Result, actual: Result): Result {
  let bytesLeft = MAX_RESULT_BYTES;
  const overflows = (result: Result): boolean => {
    if (result?.type === 'txn') return result.results.some(overflows);
    if (result?.type !== 'range') return false;
    for (const entry of result.entries) bytesLeft -= recordBytes(entry);
    return bytesLeft < 0;
  };
  const cut = (one: Request | Operation, whole: Result, given: Result): Result => {
    if (one.type === 'txn' && whole?.type === 'txn' && given?.type === 'txn') {
      const branch = whole.succeeded ? one.then : one.else;
      return {
        ...whole,
        results: branch.map((inner, at) => cut(inner, whole.results[at], given.results[at])),
      };
    }
    if (one.type !== 'range' || whole?.type !== 'range' || given?.type !== 'range') return whole;
    if (one.limit === undefined || given.entries.length >= whole.entries.length) return whole;
    const entries = whole.entries.slice(0, given.entries.length);
    return { type: 'range', entries, more: true, count: one.withTotal ? whole.count : entries.length };
  };
  return overflows(expected) ? cut(operation, expected, actual) : expected;
}

export function recordBytes(entry: ApiEntry | undefined): number {
  return entry === undefined ? 0 : entry.key.length + entry.value.length + RECORD_BYTES;
}

/** Describes the first place where `actual` lacks what `expected` has, without printing large values. */
export function difference(actual: unknown, expected: unknown): string | undefined {
  if (actual === expected) return undefined;
  if (!isObject(actual) || !isObject(expected)) return ` is ${shown(actual)}, expected ${shown(expected)}`;
  if (actual['length'] !== expected['length'])
    return ` has ${actual['length']} items, expected ${expected['length']}`;
  for (const name of Object.keys(expected)) {
    const found = difference(actual[name], expected[name]);
    if (found !== undefined) return `.${name}${found}`;
  }
  return undefined;
}

/** Shortens long strings and lists, and transactions without a comparison. */
export function shown(value: unknown): string {
  const shorten = (_name: string, one: unknown): unknown => {
    if (typeof one === 'string' && one.length > 30) return `${one.slice(0, 20)}... (${one.length} bytes)`;
    if (Array.isArray(one) && one.length > 3) return [...one.slice(0, 2), `${one.length - 2} more`];
    return typeof one === 'bigint' ? String(one) : one;
  };
  return String(JSON.stringify(value, shorten))
    .replaceAll('{"type":"txn","compare":[],"then":', 'txn')
    .replaceAll(',"else":[]}', '')
    .slice(0, 700);
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null;
}

function comparedKeys({ key, end }: Compare): Keys {
  return end === undefined ? { key } : { start: key, end };
}

function tombstone(key: string, modRevision: number): ApiEntry {
  return { key, value: '', createRevision: 0, modRevision, version: 0, lease: 0n };
}

function order(a: string | number, b: string | number): number {
  return a === b ? 0 : a < b ? -1 : 1;
}

function remember<K, V>(known: Map<K, V>, key: K, compute: () => V): V {
  if (!known.has(key)) known.set(key, compute());
  return known.get(key) as V;
}
