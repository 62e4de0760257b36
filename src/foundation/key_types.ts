/** The types of keys. */

export type KeyPart = Uint8Array | string | bigint | number | boolean;
/** A key of several parts, such as `['users', 42]`. Parts sort by type in the order of `KeyPart`. */
export type Tuple = readonly KeyPart[];
export type Key = string | Uint8Array;
/** What a call takes as a key, a prefix or a bound. */
export type AnyKey = Key | Tuple;
