/** Derives the paths of a record's fields, and the types of an index's values, for the compiler. */

import type { TemporalInstant, TemporalPlainDate } from '../../client/types/temporal_types.ts';

/** The values of an index that JSON can hold. `IndexPart` adds bigints and times. */
export type IndexValue = string | number | boolean;
/** An index value, or one part of a compound value. */
export type IndexPart = IndexValue | bigint | Date | TemporalInstant | TemporalPlainDate;

/** Temporal values and URLs, whose getters are no fields. A program may lack their global types. */
type Opaque =
  | { readonly [Symbol.toStringTag]: `Temporal.${string}` }
  | { readonly href: string; readonly searchParams: object; toJSON(): string };
type Leaf =
  | IndexPart
  | null
  | undefined
  | Opaque
  | ArrayBufferView
  | ReadonlyMap<unknown, unknown>
  | ReadonlySet<unknown>;
type ItemOf<T> = T extends readonly (infer Item)[] ? Item : T extends ReadonlySet<infer Item> ? Item : T;

type Named<T> = { [Name in keyof T as string extends Name ? never : Name]: T[Name] };
/** The fields that `T` names, as a loose schema does beside "any other". If it names none, all count. */
type Declared<T> = string extends keyof T ? ([keyof Named<T>] extends [never] ? T : Named<T>) : T;

/** The fields of `T` and the dotted paths into it. Any text may follow the third level. */
export type PathOf<T, Levels extends unknown[] = []> = unknown extends T
  ? string
  : Levels['length'] extends 3
    ? T extends Leaf
      ? never
      : string
    : T extends Leaf
      ? never
      : T extends readonly (infer Item)[]
        ?
            | 'length'
            | `${number}`
            | `${number}.${string}`
            | (Item extends readonly unknown[] ? string : PathOf<Item, Levels>)
        : PathOfFields<Declared<T>, Levels>;
type PathOfFields<T, Levels extends unknown[]> = {
  [Name in keyof T & (string | number)]: `${Name}` | `${Name}.${PathOf<T[Name], [...Levels, Name]>}`;
}[keyof T & (string | number)];

type FieldOf<T, Name> = unknown extends T
  ? unknown
  : T extends Opaque
    ? never
    : Name extends keyof Declared<T>
      ? Declared<T>[Name]
      : T extends readonly (infer Item)[]
        ? Name extends `${number}`
          ? Item
          : FieldOf<Item, Name>
        : never;
/** The type at a field or dotted path, or never. */
type At<T, Path> = Path extends `${infer Head}.${infer Rest}` ? At<FieldOf<T, Head>, Rest> : FieldOf<T, Path>;
export type HasPath<T, Path> = [At<T, Path>] extends [never] ? false : true;

/** A find may ask for any string where a field allows only some. */
type Widened<T> = T extends string
  ? string
  : T extends number
    ? number
    : T extends boolean
      ? boolean
      : T extends bigint
        ? bigint
        : T extends Date | TemporalInstant
          ? Date | TemporalInstant
          : T extends TemporalPlainDate
            ? TemporalPlainDate
            : never;
type PartOf<T> = [Widened<T>] extends [never] ? IndexPart : Widened<T>;
type PartsOfValue<T> = T extends readonly unknown[]
  ? { -readonly [At in keyof T]: PartOf<T[At]> }
  : [PartOf<T>];
type PartsOfValues<T> = unknown extends T
  ? IndexPart[]
  : [NonNullable<ItemOf<T>>] extends [never]
    ? IndexPart[]
    : PartsOfValue<NonNullable<ItemOf<T>>>;

/** The types of each index's parts. `By` and `Fields` map names to what was declared, or unknown. @hidden */
export type PartsByIndex<Out, Index extends string, By, Fields> = string extends Index
  ? unknown
  : {
      [Name in Index]: FieldOf<Fields, Name> extends infer Paths extends readonly string[]
        ? { -readonly [Place in keyof Paths]: PartOf<ItemOf<At<Out, Paths[Place]>>> }
        : unknown extends FieldOf<By, Name>
          ? PartsOfValues<At<Out, Name>>
          : PartsOfValues<FieldOf<By, Name>>;
    };

type PartsIn<Parts, Name> = Name extends keyof Parts ? Parts[Name] : IndexPart[];
type Prefixes<T> = T extends readonly [...infer Before, unknown]
  ? Readonly<T> | Prefixes<Before>
  : T extends readonly []
    ? never
    : Readonly<T>;
type FirstOf<T> = T extends readonly unknown[] ? T[0] : never;

/** What a find takes: a value, or the first parts of a compound one. */
type ValueIn<Parts, Name> = FirstOf<PartsIn<Parts, Name>> | Prefixes<PartsIn<Parts, Name>>;

/** Conditions on one part of an index value or an id. All of them must hold. */
export interface PartBounds<Bound> {
  readonly gte?: Bound | undefined;
  readonly gt?: Bound | undefined;
  readonly lt?: Bound | undefined;
  readonly lte?: Bound | undefined;
  /** The part is text that begins with this. It is case-sensitive. */
  readonly startsWith?: string | undefined;
  /** The part is one of up to 1,000 values. */
  readonly anyOf?: readonly Bound[] | undefined;
}
/** A range of index values, as `findRange`, `scan` and `count` take it. */
export interface IndexBounds<Bound = IndexPart, Prefix = readonly IndexPart[]> extends PartBounds<Bound> {
  /** The first parts of a compound value. The bounds apply to the next part. */
  readonly prefix?: Prefix | undefined;
}
type BoundsOf<T> = T extends readonly [...infer Before, infer Last]
  ? Before extends []
    ? IndexBounds<Last, readonly []>
    : (IndexBounds<Last, Readonly<Before>> & { readonly prefix: unknown }) | BoundsOf<Before>
  : IndexBounds<FirstOf<T>, Readonly<T>>;
type BoundsIn<Parts, Name> = BoundsOf<PartsIn<Parts, Name>>;

/** Accepts anything, and lets the compiler infer `Given` from the argument. */
type Capture<Given> = unknown extends Given ? Given : unknown;
/**
 * Includes true if a `Given` may or may not be a `Part`, as `string | number` may be a string.
 *
 * The first test must not mention `Part`. The compiler compares methods with `any` for `Given`, so `Parts`
 * drops out, and a collection with typed indexes is assignable to one without.
 */
type IsWider<Given, Part> = IndexValue extends Given
  ? true
  : Part extends Widened<Given>
    ? Widened<Given> extends Widened<Part>
      ? false
      : true
    : false;
type BoundIn<Given> = keyof Given & keyof PartBounds<never>;
/** Like `IsWider`, for `Given` itself or any of its bounds. */
type IsAnyWider<Given, Part> =
  IsWider<Given, Part> | { [Bound in BoundIn<Given>]: IsWider<ItemOf<Given[Bound]>, Part> }[BoundIn<Given>];
/**
 * An argument of the type `Given` must be an `Exact`, or only a `Loose` if its type cannot show that it is
 * wrong. Generic code gets `Loose` too, because element 0 of an unresolved condition accepts either branch.
 */
type Checked<Given, Undecided, Exact, Loose> = Capture<Given> &
  (true extends Undecided ? [Loose] : [Exact])[0];
/** @hidden */
type AnyValue = IndexPart | readonly IndexPart[];

/** A value of the index `Name`. `Given` is the type of the argument. @hidden */
export type ValueArgument<Parts, Name, Given> = Checked<
  Given,
  IsWider<Given, FirstOf<PartsIn<Parts, Name>>>,
  ValueIn<Parts, Name>,
  AnyValue
>;
/** Bounds of the index `Name`, among other `Options`. @hidden */
export type BoundsArgument<Parts, Name, Given, Options> = Options &
  Checked<Given, IsAnyWider<Given, ItemOf<PartsIn<Parts, Name>>>, BoundsIn<Parts, Name>, IndexBounds>;
/** A value or bounds of the index `Name`. @hidden */
export type RangeArgument<Parts, Name, Given> = Checked<
  Given,
  IsAnyWider<Given, ItemOf<PartsIn<Parts, Name>>>,
  ValueIn<Parts, Name> | BoundsIn<Parts, Name>,
  AnyValue | IndexBounds
>;
