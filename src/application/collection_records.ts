/**
 * Reads and writes the records of a collection within a transaction.
 *
 * Invariants:
 * - A record and its entries are buffered together after all checks, so a caught error leaves nothing behind.
 * - Each call runs exclusively within its transaction, but the application's `change` and schema do not.
 */
import { internalsOf, nothingReturned, transactionInternalsOf } from '../client/internals.ts';
import { encodeTuple } from '../client/requests/tuples.ts';
import type { KeyEntry, Page, Tuple } from '../client/types/store_types.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';
import {
  checkedId,
  checkedIndexValue,
  type Entries,
  type Index,
  storedValuesOf,
  type Tx,
  valuesOf,
  type Write,
} from './collection_entries.ts';
import { isLive, type Registry } from './collection_registry.ts';
import type { CollectionRecord, FindRangeOptions, Id, RecordPutOptions } from './collection_types.ts';
import { isSame, type Validator } from './collection_values.ts';

type Old = KeyEntry<unknown, Tuple> | undefined;

const DEFAULT_PAGE_RECORDS = 100;
const MAX_CHANGE_RUNS = 256;
/** The first bytes of the encoded values of each type, and the byte after them (tuples.ts). */
const TYPE_BOUNDS: Readonly<Record<string, readonly number[]>> = {
  string: [0x02, 0x03],
  number: [0x21, 0x22],
  boolean: [0x26, 0x28],
};
/** Sorts after every part that can follow a tuple. */
const AFTER_PARTS = Uint8Array.of(0xff);

export class Records {
  readonly #entries: Entries;
  readonly #registry: Registry;
  readonly #validator: Validator;

  constructor(entries: Entries, registry: Registry, validator: Validator) {
    this.#entries = entries;
    this.#registry = registry;
    this.#validator = validator;
  }

  /** Writes a validated value, or deletes the record if it is undefined. Returns whether it existed. */
  put(tx: Tx, id: Id, value: unknown, { ttlMs, ifAbsent }: RecordPutOptions): Promise<boolean> {
    return transactionInternalsOf(tx).exclusively(async () => {
      const old = await tx.getEntry(this.#entries.key('record', id));
      if (ifAbsent && old !== undefined)
        throw new KvError(
          'CONDITION_FAILED',
          `${this.#entries.name} has a record ${JSON.stringify(id)} already`,
        );
      await this.#write(tx, id, old, value, { ttlMs });
      return old !== undefined;
    });
  }

  async update(tx: Tx, id: Id, change: (value: unknown) => unknown): Promise<unknown> {
    const key = this.#entries.key('record', id);
    const { clock } = internalsOf(this.#entries.store).core.ports;
    for (let runs = 0; runs < MAX_CHANGE_RUNS; runs++) {
      const before = await tx.get(key);
      const input = await change(structuredClone(before));
      if (input === undefined && before !== undefined) throw nothingReturned();
      const value = input === undefined ? undefined : await this.#validator.updated(before, input);
      const isWritten = await transactionInternalsOf(tx).exclusively(async () => {
        const keptAtMs = clock.wallMs();
        const old = await tx.getEntry(key);
        // A parallel call in this transaction has written the record.
        if (!isSame(old?.value, before)) return false;
        await this.#write(tx, id, old, value, { keptAtMs });
        return true;
      });
      if (isWritten) return value;
    }
    throw invalidArgument(
      `the transaction wrote the record ${JSON.stringify(id)} during each of ${MAX_CHANGE_RUNS} runs of ` +
        'an update: await its updates one by one, and do not write the record within change',
    );
  }

  /** @param keptAtMs Keeps the expiry. It is the local time before `old` was read. */
  async #write(
    tx: Tx,
    id: Id,
    old: Old,
    value: unknown,
    { ttlMs, keptAtMs }: { readonly ttlMs?: number | undefined; readonly keptAtMs?: number },
  ): Promise<void> {
    const entries = this.#entries;
    const key = entries.key('record', id);
    const keptExpiry = keptAtMs === undefined ? undefined : old?.expiresAtMs;
    const keepsExpiry = keptAtMs !== undefined || (!ttlMs && old?.expiresAtMs === undefined);
    const writes: Write[] = [];
    if (value === undefined) writes.push({ type: 'delete', key });
    else if (keptExpiry === undefined) writes.push({ type: 'put', key, value, ttlMs });
    // The TTL applies if the record expires just before the commit.
    else writes.push({ type: 'put', key, value, keepTtl: true, ttlMs: 1 });
    for (const registered of (await this.#registry.register(tx)).filter(isLive)) {
      const index = this.#registry.declarationOf(registered);
      const isFilling = registered.state === 'filling';
      if (isFilling) this.#registry.backfillInBackground(index);
      const before = storedValuesOf(index, id, old?.value);
      const after = valuesOf(index, id, value);
      const removed = [...before].filter((one) => !after.has(one));
      const added = [...after].filter((one) => isFilling || !keepsExpiry || !before.has(one));
      writes.push(...(await entries.removals(tx, index, id, removed)));
      if (added.length === 0) continue;
      const entryTtlMs = ttlMs ?? (await entries.ttlUntil(keptExpiry, keptAtMs));
      writes.push(...(await entries.additions(tx, index, id, added, entryTtlMs)));
    }
    tx.batch(writes);
  }

  /** Returns undefined if the index is still filling in the transaction's snapshot. */
  find(
    tx: Tx,
    index: Index,
    options: FindRangeOptions,
  ): Promise<Page<CollectionRecord<unknown>> | undefined> {
    const entries = this.#entries;
    const at = (bound: unknown): Uint8Array | undefined =>
      bound === undefined
        ? undefined
        : encodeTuple(entries.key('index', index.name, checkedIndexValue(bound, index.name)));
    const after = (key: Uint8Array | undefined): Uint8Array | undefined =>
      key && Buffer.concat([key, AFTER_PARTS]);
    const { gte, gt, lt, lte, reverse, limit = DEFAULT_PAGE_RECORDS } = options;
    const prefix = entries.key('index', index.name);
    const range = { prefix, gte: at(gte), start: after(at(gt)), lt: at(lt), end: after(at(lte)), reverse };
    const types = new Set(
      [gte, gt, lt, lte].filter((bound) => bound !== undefined).map((bound) => typeof bound),
    );
    if (types.size > 1)
      throw invalidArgument(`the bounds of a range must have one type; got ${[...types].join(' and ')}`);
    // Tuples sort by type first, so an open end would reach the values of other types.
    for (const type of types) {
      const [first, beyond] = TYPE_BOUNDS[type]!.map((part) =>
        Buffer.concat([encodeTuple(prefix), Uint8Array.of(part)]),
      );
      range.gte ??= first;
      range.lt ??= beyond;
    }
    return transactionInternalsOf(tx).exclusively(async () => {
      const registered = (await this.#registry.register(tx)).find(({ name }) => name === index.name)!;
      if (!isLive(registered))
        throw invalidArgument(`the index ${index.name} of ${entries.name} was dropped: ready() rebuilds it`);
      this.#registry.declarationOf(registered);
      if (registered.state === 'filling') return undefined;
      const found: CollectionRecord<unknown>[] = [];
      let { cursor } = options;
      do {
        const page = await tx.page({ ...range, cursor, limit: limit - found.length });
        const ids = page.entries.map(({ value }) => checkedId(value));
        const values = await tx.getMany(ids.map((id) => entries.key('record', id)));
        for (const [place, { key }] of page.entries.entries()) {
          const record = { id: ids[place]!, value: values[place] };
          const indexed = checkedIndexValue(key[prefix.length], index.name);
          if (storedValuesOf(index, record.id, record.value).has(indexed)) found.push(record);
        }
        cursor = page.cursor;
      } while (cursor !== undefined && found.length < limit);
      return { entries: found, cursor };
    });
  }
}
