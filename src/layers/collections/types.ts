/** The public types of `kvorum/collections`. */
import type {
  AnyTransaction,
  CallOptions,
  Codec,
  Page,
  ReadCallOptions,
} from '../../client/types/store_types.ts';
import type {
  BoundsArgument,
  HasPath,
  IndexBounds,
  IndexPart,
  IndexValue,
  PartBounds,
  PathOf,
  RangeArgument,
  ValueArgument,
} from './index_types.ts';

/** A validator that implements Standard Schema (standardschema.dev), as zod, Valibot and ArkType do. */
export interface StandardSchema<In = unknown, Out = In> {
  readonly '~standard': {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => SchemaResult<Out> | Promise<SchemaResult<Out>>;
    readonly types?: { readonly input: In; readonly output: Out } | undefined;
  };
}
/** What a `StandardSchema` returns: the valid value, or its issues. */
export type SchemaResult<Out> =
  { readonly value: Out; readonly issues?: undefined } | { readonly issues: readonly SchemaIssue[] };
/** One reason why a `StandardSchema` rejects a value. */
export interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** The id of a record. `1` and `'1'` are different ids. */
export type Id = string | number;
/** An id, or a tuple of up to 8. A tuple of one part is the same id as that part. */
export type AnyId = Id | readonly Id[];
type Indexed = IndexPart | null | undefined;

/** Declares one index in the `indexes` option of `collection`. */
export interface IndexOptions<Out> {
  /**
   * No two records may share a value. A value with a missing later part sorts first, and is never a
   * duplicate.
   */
  readonly unique?: boolean | undefined;
  /**
   * The fields or dotted paths of the value's parts. Default: the field that the index is named after.
   * Several fields with arrays give every combination, so `['items.sku', 'items.size']` also pairs the parts
   * of different items; use `by` to keep them together. The compiler rejects a field that the type does not
   * name; index that with `by`.
   */
  readonly fields?: readonly [PathOf<Out>] | readonly PathOf<Out>[] | undefined;
  /**
   * A pure function that returns a record's value, or an array of its values. An array within that array is
   * one compound value. For example, `(u) => [[u.tenant, u.email]]` gives one value.
   * To change it, give the index a new name, or run `check({ repair: true })` once the older release has
   * stopped. The function is compared with all records when its source text is new, also after a minifier,
   * and puts and finds wait for that. Otherwise `ready()` compares up to 32 records. A few records that were
   * edited past the index are repaired. If the function has changed, `ready()`, puts and finds fail with
   * INVALID_ARGUMENT and the reason `changedIndex`. A record of another release on which it throws, or that
   * an edit has made a duplicate, is left out, with a KVORUM_UNINDEXED_RECORD warning.
   */
  readonly by?:
    | ((value: Out) => Indexed | readonly (Indexed | readonly Indexed[])[] | ReadonlySet<Indexed>)
    | undefined;
}
/** `NoInfer<Out>` would hide the fields that only some members of a union have. */
type OneIndex<Out> = NoInfer<IndexOptions<Out>>;
/** An index that is not named after a field needs one of these. @hidden */
type Sourced = { readonly by: unknown } | { readonly fields: unknown };

/** The options of `collection`. */
export interface CollectionOptions<In, Out, Index extends string, Changed = In> {
  /** Validates every write, or with `stored` those of `put` and `putMany`. Its output is stored. */
  readonly schema?: StandardSchema<In, Out> | undefined;
  /**
   * The form in which records are stored. `update`, `migrate` and `check` run it in place of `schema`, and
   * need it if `schema` transforms. It must leave its own output as it is. It may sort, fill in defaults or
   * derive a field. Let your functions omit a derived field, or they fail on records of another formula.
   */
  readonly stored?: StandardSchema<Changed, Out> | undefined;
  /** `richCodec()` lets records hold dates, maps and other built-in types. Default: rich if the store is. */
  readonly codec?: Pick<Codec<never>, 'encode'> | undefined;
  /**
   * An index that is not named after a field needs `fields` or `by`. The limits are 64 indexes, 1,000 values
   * per record and index, and 8 parts and 1,024 bytes of text per id or value.
   */
  readonly indexes?: DeclaredIndexes<Out, Index> | undefined;
}
/**
 * With explicit type arguments the names are not inferred. The compiler then checks each property of a
 * literal against both members of a union, and a misspelt name fits neither.
 */
type DeclaredIndexes<Out, Index extends string> = string extends Index
  ? { readonly [Name in PathOf<Out>]?: OneIndex<Out> } | { readonly [name: string]: OneIndex<Out> & Sourced }
  : {
      readonly [Name in Index]: OneIndex<Out> & (true extends HasPath<Out, Name> ? unknown : Sourced);
    };

/** A record with its id, as lists, scans and finds return it. */
export interface CollectionRecord<Out, RecordId = Id> {
  readonly id: RecordId;
  readonly value: Out;
}
/** A record with its metadata, as a collection's `getEntry` returns it. */
export interface RecordEntry<Out, RecordId = Id> extends CollectionRecord<Out, RecordId> {
  /** The revision of the record's last write. */
  readonly revision: number;
  /** The expiry as Unix time in milliseconds, or undefined if the record does not expire. */
  readonly expiresAtMs: number | undefined;
}
/** The condition of a record's `put`, `update` or `delete`. */
export interface RecordCondition {
  /** Fails with CONDITION_FAILED unless the record has this `revision`. 0 stands for a missing record. */
  readonly ifRevision?: number | undefined;
}
/** The options of a collection's `put`. `putMany` takes all but `ifRevision`. */
export interface RecordPutOptions extends RecordCondition {
  /** The record expires this many milliseconds after the write. Default: never. */
  readonly ttlMs?: number | undefined;
  /** Fails with CONDITION_FAILED if the record exists. */
  readonly ifAbsent?: boolean | undefined;
}
/** The options of a collection's `update`. */
export interface RecordUpdateOptions extends RecordCondition {
  /** The record and its index entries expire this many milliseconds after the write. Default: unchanged. */
  readonly ttlMs?: number | undefined;
}
/** The size, start and order of a page of `list`, `find` or `findRange`. */
export interface ListOptions {
  /** The maximum number of records. Defaults to 100. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page, which had the same value or prefix, and order. Bounds may move. */
  readonly cursor?: string | null | undefined;
  readonly reverse?: boolean | undefined;
}
/** Selects records by the first parts of their ids. */
export interface IdPrefix {
  /** Only the records whose tuple id extends these parts. */
  readonly prefix?: readonly Id[] | undefined;
}
/** The bounds apply to the id, or to its part after `prefix`. */
export interface IdBounds extends IdPrefix, PartBounds<Id> {}
/** The limit and order of a collection's `scan`. */
export interface RecordScanOptions {
  /** The maximum number of records. Default: all. */
  readonly limit?: number | undefined;
  readonly reverse?: boolean | undefined;
}
/** One record of `putMany`. */
export interface RecordInput<In, RecordId = Id> {
  readonly id: RecordId;
  readonly value: In;
}
/** The options of `findRange`: a range of index values, and the page. */
export interface FindRangeOptions<Bound = IndexValue, Prefix = never>
  extends ListOptions,
    IndexBounds<Bound, Prefix> {}

/**
 * The reads and writes of a collection. `Call` holds the options that every call accepts, `Parts` the
 * types of each index's parts, and `Changed` what the function of `update` returns.
 */
export interface CollectionCalls<
  In,
  Out = In,
  Index extends string = string,
  Call = object,
  Parts = unknown,
  RecordId = Id,
  Changed = In,
> {
  get(id: IdArgument<RecordId>, options?: Call): Promise<Out | undefined>;
  /** Like `get`, with the record's revision and expiry. */
  getEntry(id: IdArgument<RecordId>, options?: Call): Promise<RecordEntry<Out, RecordId> | undefined>;
  /**
   * Creates or replaces a record, and returns the stored value. It first waits for new unique indexes.
   * @throws KvError SCHEMA_VIOLATION, UNIQUE_VIOLATION, CONDITION_FAILED
   */
  put(id: IdArgument<RecordId>, value: In, options?: RecordPutOptions & Call): Promise<Out>;
  /**
   * Atomically replaces a record by the result of `change`, and returns the stored value. `change` gets
   * undefined for a missing record, and may return it only then. It reruns after a conflict.
   * The schema runs once on the result and, if it changes or strips anything, once on the stored record. The
   * call fails if the schema replaces a stored value or undoes the change. Without `stored`, it also fails if
   * the schema changes a number that `change` has set, renames a field or reorders a stored list. A default
   * is no change, nor is another letter case, outer space or type. A fallback still replaces an invalid value
   * that `change` has computed.
   * A field that the schema strips from both is unknown, and is kept at any depth unless `change` omits it.
   * The call fails if `change` edits it, or if the schema rearranges its list. A strict schema refuses it.
   * @throws KvError SCHEMA_VIOLATION, UNIQUE_VIOLATION, CONDITION_FAILED, CONFLICT
   */
  update(
    id: IdArgument<RecordId>,
    change: (value: Out | undefined) => Changed | undefined | Promise<Changed | undefined>,
    options?: RecordUpdateOptions & Call,
  ): Promise<Out | undefined>;
  delete(id: IdArgument<RecordId>, options?: RecordCondition & Call): Promise<{ readonly deleted: boolean }>;
  /** Reads records at one revision, in the order of `ids`. */
  getMany(ids: Iterable<IdArgument<RecordId>> & object, options?: Call): Promise<(Out | undefined)[]>;
  /**
   * Puts records in order, in as many transactions as they need. It stops at the first record that fails. It
   * takes any iterable, also a `scan`, and `timeoutMs` applies to each thousand records. After an error with
   * `maybeApplied`, the next 200 may be written too. With `in(tx)` it commits with that transaction, and
   * within its limits.
   * @throws KvError as `put` does; `details.done` counts the records before that one, which are written
   */
  putMany(
    records: Many<RecordInput<In, IdArgument<RecordId>>>,
    options?: Omit<RecordPutOptions, 'ifRevision'> & Call,
  ): Promise<{ readonly written: number }>;
  /**
   * Deletes records in order, in as many transactions as they need. Takes ids, or the records of a scan.
   * @throws KvError whose `details.done` counts the ids that were handled
   */
  deleteMany(
    ids: Many<IdArgument<RecordId> | { readonly id: IdArgument<RecordId>; readonly value: unknown }>,
    options?: Call,
  ): Promise<{ readonly deleted: number }>;
  /** The form with ids only, which `Parameters` and typed mocks see. */
  deleteMany(ids: Many<IdArgument<RecordId>>, options?: Call): Promise<{ readonly deleted: number }>;
  /**
   * Counts what `find` returns for a value, or `findRange` for bounds. It may briefly include an expired
   * record, and includes stale entries until a find or a repair removes them. Index a field that mixes plain
   * values and nested arrays with `by`, or a record may count twice.
   */
  count<Name extends Index, Given = never>(
    index: Name,
    value: RangeArgument<Parts, Name, Given>,
    options?: Call,
  ): Promise<number>;
  count(options?: IdBounds & Call): Promise<number>;
  /** Reads a page of records in the order of their ids. */
  list(options?: (IdBounds | IdPrefix) & ListOptions & Call): Promise<Page<CollectionRecord<Out, RecordId>>>;
  /** Yields what `find` returns for a value, or `findRange` for bounds, all at one revision. */
  scan<Name extends Index, Given = never>(
    index: Name,
    value: RangeArgument<Parts, Name, Given>,
    options?: RecordScanOptions & Call,
  ): AsyncIterable<CollectionRecord<Out, RecordId>>;
  /**
   * Yields what `list` returns, all at one revision. It reads a few megabytes at a time, and keeps that
   * revision from automatic compaction.
   */
  scan(options?: IdBounds & RecordScanOptions & Call): AsyncIterable<CollectionRecord<Out, RecordId>>;
  /** Returns the first record that `find` would. */
  findOne<Name extends Index, Given = never>(
    index: Name,
    value: ValueArgument<Parts, Name, Given>,
    options?: Call,
  ): Promise<CollectionRecord<Out, RecordId> | undefined>;
  /** Reads a page of the records that have this value, or a compound value that begins with it. */
  find<Name extends Index, Given = never>(
    index: Name,
    value: ValueArgument<Parts, Name, Given>,
    options?: ListOptions & Call,
  ): Promise<Page<CollectionRecord<Out, RecordId>>>;
  /** Reads a page of records in the order of an index. A record appears once, at its lowest match. */
  findRange<Name extends Index, Given = never>(
    index: Name,
    options?: BoundsArgument<Parts, Name, Given, ListOptions & Call>,
  ): Promise<Page<CollectionRecord<Out, RecordId>>>;
}

/** A named set of records with ids and indexes, as `collection` returns it. */
export interface Collection<
  In,
  Out = In,
  Index extends string = string,
  Parts = unknown,
  RecordId = Id,
  Changed = In,
> extends CollectionCalls<In, Out, Index, CallOptions, Parts, RecordId, Changed> {
  /** Takes a read level, as the store's `get` does. So do `getEntry` and `getMany`. */
  get(
    id: IdArgument<RecordId>,
    options?: CallOptions & Pick<ReadCallOptions, 'level'>,
  ): Promise<Out | undefined>;
  getEntry(
    id: IdArgument<RecordId>,
    options?: CallOptions & Pick<ReadCallOptions, 'level'>,
  ): Promise<RecordEntry<Out, RecordId> | undefined>;
  getMany(
    ids: Iterable<IdArgument<RecordId>> & object,
    options?: CallOptions & Pick<ReadCallOptions, 'level'>,
  ): Promise<(Out | undefined)[]>;
  /**
   * Registers the declared indexes, dropped ones too, and resolves when they cover all records. The first put
   * or find registers them too. A build resumes after a crash.
   * Finds wait for a build, and within a transaction then fail with CONFLICT. Writes wait for a unique index
   * within their `timeoutMs`. If a build meets a duplicate or a value that it cannot index, this call and
   * finds fail until that record is changed or deleted. For a unique index, so do the puts and updates of
   * other records; `migrate` can repair many at once.
   * @throws KvError UNIQUE_VIOLATION if two records share a value of a new unique index, INVALID_ARGUMENT if
   * this program's writes or finds would be refused, as after a change of `by`
   */
  ready(options?: CallOptions): Promise<void>;
  /** Lists the registered indexes, declared or not. */
  indexes(options?: CallOptions): Promise<IndexInfo[]>;
  /**
   * Removes an index, which need not be declared, for all programs. `dropped` is false if there was none. An
   * index costs every writer until then.
   */
  dropIndex(name: string, options?: CallOptions): Promise<{ readonly dropped: boolean }>;
  /** Compares the ready indexes with the records, beside writers. */
  check(options?: CheckOptions): Promise<CheckResult>;
  /**
   * Rewrites every record through `change` and the schema, in batches, while others write. A later call
   * resumes after a crash. It keeps expiries, and several processes share the work.
   * The schema runs as in `update`, but unknown fields are removed. The call fails instead if the schema may
   * know them: if it has a fallback or, without `stored`, if it transforms, is lazy, or comes from neither
   * zod nor Valibot. It also fails if `stored` lacks a field that `put` may store. Then omit those fields in
   * `change`. A transform that turns a stored value into null or undefined counts as a fallback, unless it
   * has no parameter.
   * @throws KvError SCHEMA_VIOLATION, UNIQUE_VIOLATION, or what `change` throws; earlier batches remain
   */
  migrate<Old = Out>(
    change: (value: Old, id: RecordId) => Changed | Promise<Changed>,
    options?: MigrateOptions,
  ): Promise<MigrateResult>;
  /**
   * Yields the changes of records after this call, as `Store.watch` does. After COMPACTED, start a new watch,
   * and then read the records again.
   */
  watch(options?: RecordWatchOptions): AsyncIterable<RecordEvent<Out, RecordId>>;
  /** Deletes the records, many in batches, and keeps the indexes. */
  clear(options?: IdBounds & CallOptions): Promise<{ readonly deleted: number }>;
  /** Deletes the records, the indexes and what is known of migrations. */
  drop(options?: CallOptions): Promise<{ readonly deleted: number }>;
  /** Returns the reads and writes within a transaction of the same store. */
  in(tx: AnyTransaction): CollectionCalls<In, Out, Index, object, Parts, RecordId, Changed>;
  /** Returns this collection with a type for its ids, such as `[tenant: string, user: number]`. */
  withIds<Own extends AnyId>(): Collection<In, Out, Index, Parts, Own, Changed>;
}

/** A registered index, as `Collection.indexes` lists it. */
export interface IndexInfo {
  readonly name: string;
  readonly unique: boolean;
  /** Undefined for an index with `by`. */
  readonly fields: readonly string[] | undefined;
  readonly state: 'filling' | 'ready' | 'dropping';
}
/** The options of `Collection.check`. */
export interface CheckOptions extends CallOptions {
  /** Adds missing entries and removes extra ones. Records are never changed. */
  readonly repair?: boolean | undefined;
  /** Also reports, as `invalid`, the records that the schema refuses or that `migrate` would convert. */
  readonly schema?: boolean | undefined;
}
/** A mismatch between an index and the records, or an invalid record, as `Collection.check` reports it. */
export interface IndexProblem {
  /** A `duplicate` in a unique index, and an `invalid` record, need a change of the record. */
  readonly kind: 'missing' | 'extra' | 'duplicate' | 'invalid';
  readonly index: string | undefined;
  readonly id: AnyId | undefined;
  readonly message: string;
  readonly repaired: boolean;
}
/** The result of `Collection.check`. */
export interface CheckResult {
  /** The number of records that were checked. */
  readonly records: number;
  /** The number of problems, of which `problems` lists the first 1,000. */
  readonly found: number;
  readonly repaired: number;
  readonly problems: readonly IndexProblem[];
  /** The indexes that are not ready, or whose `by` this program lacks. */
  readonly unchecked: readonly string[];
}
/** The options of `Collection.migrate`. */
export interface MigrateOptions extends CallOptions {
  /**
   * A migration with a name runs once, however often it is called. Its mark is a key of the collection: an
   * export carries it, and a restore removes it only with `--exact`. Without a name, a call resumes the
   * unfinished run of any function with the same source text.
   */
  readonly name?: string | undefined;
}
/** The records that this call has covered. */
export interface MigrateResult {
  readonly changed: number;
  readonly unchanged: number;
}
/** The options of `Collection.watch`. */
export interface RecordWatchOptions extends IdPrefix, CallOptions {
  /** The first revision to deliver. By default only future changes are delivered. */
  readonly fromRevision?: number | undefined;
}
/** A change of one record, as `Collection.watch` yields it. */
export type RecordEvent<Out, RecordId = Id> = {
  readonly id: RecordId;
  readonly revision: number;
  /** The value before the change. */
  readonly previous: Out | undefined;
} & ({ readonly type: 'put'; readonly value: Out } | { readonly type: 'delete'; readonly value: undefined });

/** A collection whose ids have no type of their own takes tuples too. */
type IdArgument<RecordId> = Id extends RecordId ? AnyId : Readonly<RecordId>;
type Many<Item> = (Iterable<Item> | AsyncIterable<Item>) & object;
