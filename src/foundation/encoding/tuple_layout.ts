/**
 * The bytes of the tuple encoding (tuple_format.ts) that code outside the codec relies on. A key is
 * a string here, with one character for each byte. The web console uses this file too.
 */

/** Begins a string part, which a zero byte ends. */
export const STRING_TAG = '\x02';
/** Sorts after every string part. */
export const AFTER_STRINGS = '\x03';
/** Ends one string part and begins the next. */
export const STRING_BREAK = `\0${STRING_TAG}`;
/** Sorts after every part. */
export const AFTER_PARTS = '\xff';

/** Encodes string parts. REQUIRES: there is at least one, and none has a zero byte. */
export const stringParts = (parts: readonly string[]): string => `${STRING_TAG}${parts.join(STRING_BREAK)}\0`;

/** The range of the keys that extend a tuple, without the tuple itself. */
export const below = (tuple: string): { readonly start: string; readonly end: string } => ({
  start: `${tuple}\0`,
  end: tuple + AFTER_PARTS,
});

/** As `below`, in bytes. */
export function bytesBelow(tuple: Uint8Array): { readonly start: Uint8Array; readonly end: Uint8Array } {
  return { start: Uint8Array.from([...tuple, 0]), end: Uint8Array.from([...tuple, 0xff]) };
}
