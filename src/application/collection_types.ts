/** The public types of `kvorum/collections`. */
import type { AnyTransaction } from '../client/internals.ts';
import type { CallOptions, Page } from '../client/types/store_types.ts';

/** A validator that implements Standard Schema (standardschema.dev), as zod, Valibot and ArkType do. */
export interface StandardSchema<In = unknown, Out = In> {
  readonly '~standard': {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => SchemaResult<Out> | Promise<SchemaResult<Out>>;
    readonly types?: { readonly input: In; readonly output: Out } | undefined;
  };
}
export type SchemaResult<Out> =
  | { readonly value: Out; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };
export interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** The id of a record. `1` and `'1'` are different ids. */
export type Id = string | number;
export type IndexValue = string | number | boolean;
type Indexed = IndexValue | null | undefined;

export interface IndexOptions<Out> {
  /** No two records may share a value. */
  readonly unique?: boolean | undefined;
  /** A pure function that returns a record's values. Default: the field that the index is named after. */
  readonly by?: ((value: Out) => Indexed | readonly Indexed[]) | undefined;
}
/** Includes true if `Path` is a field of `T` or a dotted path into it. */
type HasPath<T, Path> = unknown extends T
  ? true
  : T extends unknown
    ? Path extends `${infer Head}.${infer Rest}`
      ? Head extends keyof T
        ? HasPath<T[Head], Rest>
        : false
      : string extends Path
        ? true
        : Path extends keyof T
          ? true
          : false
    : never;
export interface CollectionOptions<In, Out, Index extends string> {
  /** Validates every write. Its output is stored. */
  readonly schema?: StandardSchema<In, Out> | undefined;
  /** An index that is not named after a field needs `by`. */
  readonly indexes?:
    | {
        readonly [Name in Index]: IndexOptions<NoInfer<Out>> &
          (true extends HasPath<NoInfer<Out>, Name> ? unknown : { readonly by: unknown });
      }
    | undefined;
}

export interface CollectionRecord<Out> {
  readonly id: Id;
  readonly value: Out;
}
export interface RecordPutOptions {
  /** The record expires this many milliseconds after the write. Default: never. */
  readonly ttlMs?: number | undefined;
  /** Fails with CONDITION_FAILED if the record exists. */
  readonly ifAbsent?: boolean | undefined;
}
export interface ListOptions {
  /** The maximum number of records. Defaults to 100. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page, which had the same bounds and order. */
  readonly cursor?: string | undefined;
  readonly reverse?: boolean | undefined;
}
export interface FindRangeOptions extends ListOptions {
  readonly gte?: IndexValue | undefined;
  readonly gt?: IndexValue | undefined;
  readonly lt?: IndexValue | undefined;
  readonly lte?: IndexValue | undefined;
}

/** The reads and writes of a collection. `Call` holds the options that every call accepts. */
export interface CollectionCalls<In, Out = In, Index extends string = string, Call = object> {
  get(id: Id, options?: Call): Promise<Out | undefined>;
  /**
   * Creates or replaces a record, and returns the stored value.
   * @throws KvError SCHEMA_VIOLATION, UNIQUE_VIOLATION, CONDITION_FAILED
   */
  put(id: Id, value: In, options?: RecordPutOptions & Call): Promise<Out>;
  /**
   * Atomically replaces a record by the result of `change`, keeps its expiry, and returns the stored value.
   * `change` gets undefined for a missing record, and may return it only then. It reruns after a conflict.
   * @throws KvError SCHEMA_VIOLATION, UNIQUE_VIOLATION, CONFLICT
   */
  update(
    id: Id,
    change: (value: Out | undefined) => In | undefined | Promise<In | undefined>,
    options?: Call,
  ): Promise<Out | undefined>;
  delete(id: Id, options?: Call): Promise<{ readonly deleted: boolean }>;
  count(options?: Call): Promise<number>;
  /** Reads a page of records in the order of their ids. */
  list(options?: ListOptions & Call): Promise<Page<CollectionRecord<Out>>>;
  /** Returns the first record that has this value in an index. */
  findOne(index: Index, value: IndexValue, options?: Call): Promise<CollectionRecord<Out> | undefined>;
  /** Reads a page of the records that have this value in an index, in the order of their ids. */
  find(index: Index, value: IndexValue, options?: ListOptions & Call): Promise<Page<CollectionRecord<Out>>>;
  /** Reads a page of records in the order of an index. A record appears once for each value in range. */
  findRange(index: Index, options?: FindRangeOptions & Call): Promise<Page<CollectionRecord<Out>>>;
}

export interface Collection<In, Out = In, Index extends string = string>
  extends CollectionCalls<In, Out, Index, CallOptions> {
  /**
   * Registers the declared indexes, dropped ones too, and resolves when they cover all records.
   * @throws KvError UNIQUE_VIOLATION if two records share a value of a new unique index
   */
  ready(options?: CallOptions): Promise<void>;
  /** Removes an index, which need not be declared, for all programs. `dropped` is false if there was none. */
  dropIndex(name: string, options?: CallOptions): Promise<{ readonly dropped: boolean }>;
  /** Returns the reads and writes within a transaction of the same store. */
  in(tx: AnyTransaction): CollectionCalls<In, Out, Index>;
}
