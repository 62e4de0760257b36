/** Derives the paths of a record's fields, and the types of an index's values, for the compiler. */

export type IndexValue = string | number | boolean;
/** An index value, or one part of a compound value. */
export type IndexPart = IndexValue | bigint | Date;

type Leaf = IndexPart | null | undefined | Uint8Array | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown>;
type ItemOf<T> = T extends readonly (infer Item)[] ? Item : T extends ReadonlySet<infer Item> ? Item : T;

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
        : {
            [Name in keyof T & (string | number)]:
              | `${Name}`
              | `${Name}.${PathOf<T[Name], [...Levels, Name]>}`;
          }[keyof T & (string | number)];

type FieldOf<T, Name> = unknown extends T
  ? unknown
  : T extends unknown
    ? Name extends keyof T
      ? T[Name]
      : T extends readonly (infer Item)[]
        ? Name extends `${number}`
          ? Item
          : FieldOf<Item, Name>
        : never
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
        : T extends Date
          ? Date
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

/** The types of each index's parts. `By` and `Fields` map the names to what was declared, or to unknown. */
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
export type ValueIn<Parts, Name> = FirstOf<PartsIn<Parts, Name>> | Prefixes<PartsIn<Parts, Name>>;

export interface IndexBounds<Bound = IndexPart, Prefix = readonly IndexPart[]> {
  /** The first parts of a compound value. The bounds apply to the next part. */
  readonly prefix?: Prefix | undefined;
  readonly gte?: Bound | undefined;
  readonly gt?: Bound | undefined;
  readonly lt?: Bound | undefined;
  readonly lte?: Bound | undefined;
}
type BoundsOf<T> = T extends readonly [...infer Before, infer Last]
  ? Before extends []
    ? IndexBounds<Last, readonly []>
    : (IndexBounds<Last, Readonly<Before>> & { readonly prefix: unknown }) | BoundsOf<Before>
  : IndexBounds<FirstOf<T>, Readonly<T>>;
export type BoundsIn<Parts, Name> = BoundsOf<PartsIn<Parts, Name>>;
