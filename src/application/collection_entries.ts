/**
 * The keys of a collection, and the index entries of its records.
 *
 *     ['collection', name, 'record', id]               -> the value
 *     ['collection', name, 'index', index, value]      -> id, in a unique index
 *     ['collection', name, 'index', index, value, id]  -> id, in a plain index
 *     ['collection', name, 'indexes']                  -> the registry (collection_registry.ts)
 *     ['collection', name, 'backfill', index]          -> the last id that the backfill has covered, or null
 *     ['collection', name, 'clock']                    -> null, for a millisecond
 *
 * Invariants:
 * - An entry never expires before its record.
 * - An entry that is added to an expiring record outlives it briefly, because the store takes only relative
 *   expiries. So an entry counts only if its record exists and has the entry's value.
 */
import { exactCodec, jsonCodec } from '../client/codecs.ts';
import { type AnyStore, internalsOf } from '../client/internals.ts';
import type { BatchOperation, KeyPart, Store, Transaction, Tuple } from '../client/types/store_types.ts';
import { invalidArgument, KvError, messageOf } from '../foundation/errors.ts';
import type { Id, IndexValue } from './collection_types.ts';
import { describe } from './collection_values.ts';

export type Tx = Transaction<unknown, unknown, Tuple>;
export type Write = BatchOperation<unknown>;
export interface Index {
  readonly name: string;
  readonly unique: boolean;
  /** True if the application gave `by`. */
  readonly computed: boolean;
  readonly by: (value: unknown) => unknown;
}

/** These keep the entries of one record well within one transaction. */
const MAX_PART_BYTES = 1024;
const MAX_INDEX_VALUES = 1000;
const CLOCK_REUSE_MS = 250;

/** Returns an id or an index value as a key part, where -0 would differ from 0. */
function checkedPart<T extends IndexValue>(part: T, what: string): T | 0 {
  const bytes = typeof part === 'string' ? Buffer.byteLength(part) : 0;
  if (bytes > MAX_PART_BYTES)
    throw new KvError('KEY_TOO_LARGE', `${what} has ${bytes} bytes, allowed: at most ${MAX_PART_BYTES}`);
  if (typeof part === 'string' && !part.isWellFormed()) throw invalidArgument(`${what} has a lone surrogate`);
  return part === 0 ? 0 : part;
}
const isId = (id: unknown): id is Id => typeof id === 'string' || Number.isFinite(id);

/** @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE */
export function checkedId(id: unknown): Id {
  if (isId(id)) return checkedPart(id, 'the id');
  throw invalidArgument(`the id is ${describe(id)}, allowed: a string or a finite number`);
}

/** @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE */
export function checkedIndexValue(value: unknown, index: string): IndexValue {
  const what = `a value of the index ${index}`;
  if (isId(value) || typeof value === 'boolean') return checkedPart(value, what);
  throw invalidArgument(`${what} is ${describe(value)}, allowed: a string, a finite number or a boolean`);
}

/** @throws KvError INVALID_ARGUMENT or KEY_TOO_LARGE if the record cannot be indexed */
export function valuesOf({ name, by }: Index, id: Id, record: unknown): Set<IndexValue> {
  if (record === undefined) return new Set();
  try {
    const values = [by(record)].flat().filter((value) => value !== undefined && value !== null);
    const distinct = new Set(values.map((value) => checkedIndexValue(value, name)));
    if (distinct.size <= MAX_INDEX_VALUES) return distinct;
    throw invalidArgument(`it has ${distinct.size} values, allowed: at most ${MAX_INDEX_VALUES}`);
  } catch (cause) {
    const message = `cannot add the record ${JSON.stringify(id)} to the index ${name}: ${messageOf(cause)}`;
    const code = cause instanceof KvError ? cause.code : 'INVALID_ARGUMENT';
    throw new KvError(code, message, { cause, details: { index: name, id } });
  }
}

/** Like `valuesOf`, for a record that may be older than the index. */
export function storedValuesOf(index: Index, id: Id, record: unknown): Set<IndexValue> {
  try {
    return valuesOf(index, id, record);
  } catch {
    // Such a record has no entries. The backfill reports it, and it must be possible to repair or delete it.
    return new Set();
  }
}

export class Entries {
  readonly name: string;
  readonly store: Store<unknown, unknown, Tuple>;
  #clock: { readonly storeMs: number; readonly askedAtMs: number } | undefined;

  constructor(store: AnyStore, name: string) {
    this.name = name;
    this.store = store.withCodec(exactCodec(jsonCodec<unknown>())).withTupleKeys();
  }

  key(...parts: readonly KeyPart[]): Tuple {
    return ['collection', this.name, ...parts];
  }

  #entryKey({ name, unique }: Index, value: IndexValue, id: Id): Tuple {
    return unique ? this.key('index', name, value) : this.key('index', name, value, id);
  }

  /** Returns the record of an entry, or undefined if the entry does not count. */
  async recordOf(tx: Tx, index: Index, value: IndexValue, id: Id): Promise<unknown> {
    const record = await tx.get(this.key('record', id));
    return storedValuesOf(index, id, record).has(value) ? record : undefined;
  }

  /**
   * Returns the writes that add entries.
   * @param remedy The end of the message of a violation.
   * @throws KvError UNIQUE_VIOLATION
   */
  async additions(
    tx: Tx,
    index: Index,
    id: Id,
    values: readonly IndexValue[],
    ttlMs: number | undefined,
    remedy = '',
  ): Promise<Write[]> {
    const keys = values.map((value) => this.#entryKey(index, value, id));
    for (const [at, owner] of (index.unique ? await tx.getMany(keys) : []).entries()) {
      const value = values[at]!;
      if (!isId(owner) || owner === id || (await this.recordOf(tx, index, value, owner)) === undefined)
        continue;
      const [shown, first, second] = [value, owner, id].map((part) => JSON.stringify(part));
      const taken = `the record ${first} has ${shown} in the unique index ${index.name} of ${this.name}`;
      throw new KvError('UNIQUE_VIOLATION', `${taken}, so the record ${second} cannot${remedy}`, {
        details: { collection: this.name, index: index.name, value, id, existingId: owner },
      });
    }
    return keys.map((key) => ({ type: 'put', key, value: id, ttlMs }));
  }

  /** Returns the writes that remove entries. Until a backfill ends, a duplicate may own a unique one. */
  async removals(tx: Tx, index: Index, id: Id, values: readonly IndexValue[]): Promise<Write[]> {
    const keys = values.map((value) => this.#entryKey(index, value, id));
    const owners = index.unique ? await tx.getMany(keys) : undefined;
    return keys.filter((_, at) => !owners || owners[at] === id).map((key) => ({ type: 'delete', key }));
  }

  /**
   * Returns a TTL that ends no sooner than `expiresAtMs`, however wrong this process's clock is.
   * @param readAtMs The local time before the expiry was read. A transaction dates its own writes locally.
   */
  async ttlUntil(expiresAtMs: number | undefined, readAtMs = Infinity): Promise<number | undefined> {
    if (expiresAtMs === undefined) return undefined;
    const askedAtMs = internalsOf(this.store).core.ports.clock.monotonicMs();
    if (this.#clock === undefined || askedAtMs - this.#clock.askedAtMs > CLOCK_REUSE_MS) {
      const key = this.key('clock');
      const { results } = await this.store.txn({
        then: [
          { type: 'put', key, value: null, ttlMs: 1 },
          { type: 'get', key },
        ],
      });
      const [probe] = results.filter((result) => result.type === 'get');
      this.#clock = { storeMs: probe!.entry!.expiresAtMs! - 1, askedAtMs };
    }
    return Math.max(1, Math.ceil(expiresAtMs - Math.min(this.#clock.storeMs, readAtMs)));
  }
}
