/** The types of keys. */

/** One part of a `Tuple`. */
export type KeyPart = Uint8Array | string | bigint | number | boolean;
/** A key of several parts, such as `['users', 42]`. Parts sort by type in the order of `KeyPart`. */
export type Tuple = readonly KeyPart[];
/** A key as bytes, or as a string, which is stored as UTF-8. */
export type Key = string | Uint8Array;
/** What a call takes as a key, a prefix or a bound. */
export type AnyKey = Key | Tuple;
