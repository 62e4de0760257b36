/**
 * `kvorum/collections`: validated JSON records with unique and plain indexes.
 *
 * This file checks arguments, and runs each call in the application's transaction or in one of its own.
 */
import {
  type AnyStore,
  type AnyTransaction,
  internalsOf,
  transactionInternalsOf,
} from '../client/internals.ts';
import { MAX_TIMER_MS, pause } from '../client/recipes/retry_backoff.ts';
import { cancelled } from '../client/requests/call_options.ts';
import { ANY, KnownOptions, type ValueRule } from '../client/requests/known_options.ts';
import { CALL, FLAG, wholeFrom } from '../client/requests/option_names.ts';
import type { CallOptions, Page } from '../client/types/store_types.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';
import { isObject } from '../foundation/is_object.ts';
import { checkedId, checkedIndexValue, Entries, type Index, type Tx } from './collection_entries.ts';
import { Records } from './collection_records.ts';
import { MAX_INDEXES, Registry } from './collection_registry.ts';
import type {
  Collection,
  CollectionCalls,
  CollectionOptions,
  CollectionRecord,
  FindRangeOptions,
  IndexOptions,
} from './collection_types.ts';
import { describe, fieldOf, Validator } from './collection_values.ts';

export type {
  Collection,
  CollectionCalls,
  CollectionOptions,
  CollectionRecord,
  FindRangeOptions,
  Id,
  IndexOptions,
  IndexValue,
  ListOptions,
  RecordPutOptions,
  StandardSchema,
} from './collection_types.ts';

const SCHEMA: ValueRule = {
  allowed: 'a Standard Schema, such as one of zod',
  accepts: (value) => typeof Object(value)['~standard']?.validate === 'function',
};
const COLLECTION = new KnownOptions('collection', {
  schema: SCHEMA,
  indexes: { allowed: 'an object such as { email: { unique: true } }', accepts: isObject },
});
const INDEX = new KnownOptions<IndexOptions<unknown>>('an index', {
  unique: FLAG,
  by: { allowed: 'a function', accepts: (value) => typeof value === 'function' },
});
const LIST = { limit: wholeFrom(1), cursor: ANY, reverse: FLAG };

function knownOptions(common: object, where: string) {
  const known = (call: string, rules = {}): KnownOptions =>
    new KnownOptions(`${call} of a collection${where}`, { ...rules, ...common });
  return {
    plain: known('this call'),
    put: known('put', { ttlMs: wholeFrom(0), ifAbsent: FLAG }),
    list: known('list', LIST),
    find: known('find', LIST),
    findRange: known('findRange', { gte: ANY, gt: ANY, lt: ANY, lte: ANY, ...LIST }),
  };
}
const ALONE = knownOptions(CALL, '');
const IN_TRANSACTION = knownOptions({}, ' in a transaction');

interface Parts {
  readonly entries: Entries;
  readonly registry: Registry;
  readonly records: Records;
  readonly validator: Validator;
}

/**
 * Returns the named collection of a store or view. It reads and writes nothing until its first call.
 * @throws KvError INVALID_ARGUMENT
 */
export function collection<In = unknown, Out = In, Index extends string = string>(
  store: AnyStore,
  name: string,
  options?: CollectionOptions<In, Out, Index>,
): Collection<In, Out, Index>;
export function collection(
  store: AnyStore,
  name: string,
  options: CollectionOptions<unknown, unknown, string> = {},
): Collection<unknown> {
  const { core } = internalsOf(store);
  // Always strict, because an ignored option here would be a constraint that is not enforced.
  const { schema, indexes = {} } = COLLECTION.check(options, true);
  const entries = new Entries(store, checkedName(name, 'a collection'));
  const registry = new Registry(entries, declaredIndexes(indexes));
  const validator = new Validator(name, schema);
  const parts = { entries, registry, validator, records: new Records(entries, registry, validator) };
  return {
    ...callsOf(parts, undefined),
    async ready(input = {}) {
      const call = core.checked(ALONE.plain, input, undefined);
      await waitFor(entries, () => registry.ready(), call);
    },
    async dropIndex(index, input = {}) {
      const call = core.checked(ALONE.plain, input, undefined);
      return { dropped: await registry.drop(checkedName(index, 'an index'), call) };
    },
    in(tx: AnyTransaction) {
      transactionInternalsOf(tx);
      return callsOf(parts, tx.join(entries.store));
    },
  };
}

function checkedName(name: unknown, what: string): string {
  if (typeof name === 'string' && name !== '') return name;
  throw invalidArgument(`the name of ${what} is ${name === '' ? 'empty' : describe(name)}, allowed: text`);
}

function declaredIndexes(indexes: Readonly<Record<string, IndexOptions<unknown>>>): Map<string, Index> {
  const declared = new Map<string, Index>();
  for (const [name, options] of Object.entries(indexes)) {
    const { unique, by } = INDEX.check(options, true);
    const path = checkedName(name, 'an index').split('.');
    const field = (value: unknown): unknown => path.reduce(fieldsBelow, value);
    declared.set(name, { name, unique: Boolean(unique), computed: by !== undefined, by: by ?? field });
  }
  if (declared.size <= MAX_INDEXES) return declared;
  throw invalidArgument(`${declared.size} indexes in a collection, allowed: at most ${MAX_INDEXES}`);
}

/** A path through an array leads to the field of each item. */
const fieldsBelow = (value: unknown, name: string): unknown =>
  Array.isArray(value) && !Object.hasOwn(value, name)
    ? value.flatMap((item) => fieldOf(item, name))
    : fieldOf(value, name);

/** @param joined The application's transaction. Without it, each call is atomic by itself. */
function callsOf(
  { entries, registry, records, validator }: Parts,
  joined: Tx | undefined,
): CollectionCalls<unknown, unknown, string, CallOptions> {
  const { store } = entries;
  const { core } = internalsOf(store);
  const known = joined === undefined ? ALONE : IN_TRANSACTION;
  const reader = joined ?? store;
  const prefix = entries.key('record');

  /** Checks the options, and makes a transaction fail that does not await the call. */
  function call<O extends object, T>(
    names: KnownOptions,
    input: O,
    run: (options: O) => Promise<T>,
  ): Promise<T> {
    const result = (async () => run(core.checked(names, input, undefined)))();
    return joined === undefined ? result : transactionInternalsOf(joined).tracked(result);
  }
  const atomically = <T>(work: (tx: Tx) => Promise<T>, { signal, timeoutMs }: CallOptions): Promise<T> =>
    joined === undefined ? store.transaction(work, { signal, timeoutMs }) : work(joined);

  async function find(
    name: string,
    options: FindRangeOptions & CallOptions,
  ): Promise<Page<CollectionRecord<unknown>>> {
    const index = registry.declared.get(name);
    if (index === undefined) {
      const names = [...registry.declared.keys()].join(', ') || 'none';
      throw invalidArgument(`${entries.name} declares no index ${String(name)}, allowed: ${names}`);
    }
    for (;;) {
      const page = await atomically((tx) => records.find(tx, index, options), options);
      if (page !== undefined) return page;
      await waitFor(entries, () => registry.backfill(index), options);
      if (joined === undefined) continue;
      const problem = `the transaction began before the index ${name} of ${entries.name} was ready`;
      throw new KvError('CONFLICT', `${problem}: run it again, or await ready() first`);
    }
  }
  const findEqual: CollectionCalls<unknown, unknown, string, CallOptions>['find'] = (
    name,
    value,
    options,
  ) => {
    const bound = checkedIndexValue(value, name);
    return find(name, { ...options, gte: bound, lte: bound });
  };

  return {
    get: (id, input = {}) =>
      call(known.plain, input, (options) => reader.get(entries.key('record', checkedId(id)), options)),
    put: (id, value, input = {}) =>
      call(known.put, input, async (options) => {
        const checked = checkedId(id);
        const output = await validator.output(value);
        await atomically((tx) => records.put(tx, checked, output, options), options);
        return output;
      }),
    update: (id, change, input = {}) =>
      call(known.plain, input, (options) => {
        if (typeof change !== 'function')
          throw invalidArgument('update takes a function from the old value to the new');
        return atomically((tx) => records.update(tx, checkedId(id), change), options);
      }),
    delete: (id, input = {}) =>
      call(known.plain, input, async (options) => ({
        deleted: await atomically((tx) => records.put(tx, checkedId(id), undefined, {}), options),
      })),
    count: (input = {}) => call(known.plain, input, (options) => reader.count({ ...options, prefix })),
    list: (input = {}) =>
      call(known.list, input, async (options) => {
        const page = await reader.page({ ...options, prefix });
        const found = page.entries.map(({ key, value }) => ({ id: checkedId(key.at(-1)), value }));
        return { entries: found, cursor: page.cursor };
      }),
    findOne: (name, value, input = {}) =>
      call(known.plain, input, async (options) => {
        const page = await findEqual(name, value, { ...options, limit: 1 });
        return page.entries[0];
      }),
    find: (name, value, input = {}) => call(known.find, input, (options) => findEqual(name, value, options)),
    findRange: (name, input = {}) => call(known.findRange, input, (options) => find(name, options)),
  };
}

/** Waits for a backfill, which goes on for other callers if this one gives up. */
async function waitFor(
  { store, name }: Entries,
  start: () => Promise<void>,
  { signal, timeoutMs }: CallOptions,
): Promise<void> {
  if (signal?.aborted) throw cancelled(false);
  if (!signal && typeof timeoutMs !== 'number') return start();
  const ended = new AbortController();
  const stop = signal ? AbortSignal.any([signal, ended.signal]) : ended.signal;
  const delayMs = Math.min(timeoutMs ?? MAX_TIMER_MS, MAX_TIMER_MS);
  const givenUp = pause(internalsOf(store).core.ports, delayMs, stop).then(() => {
    if (signal?.aborted) throw cancelled(false);
    throw new KvError('TIMEOUT', `the backfill of ${name} did not end within ${delayMs} ms; it goes on`);
  });
  await Promise.race([start(), givenUp]).finally(() => ended.abort());
}
