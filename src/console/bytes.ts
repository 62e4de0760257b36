/**
 * Keys and values in the console: how they arrive, and how they are shown and typed.
 *
 * Invariants:
 * - A key is a `Key`: a string with one character for each byte, so keys compare as in the store.
 * - `unescapeKey(escapeKey(key))` is `key`, and escaped text has no control or invisible character.
 * - `parseKey(showKey(key))` is `key`, so whatever is shown can be typed.
 */
import { isTupleText, parseTuple } from '../client/requests/tuple_syntax.ts';
import { borrowEncodedTuple, partText } from '../client/requests/tuples.ts';
import { tupleUnlessText } from '../foundation/encoding/tuple_format.ts';

export type Key = string;

/** A key as REST sends it. */
export interface KeyName {
  readonly key: string;
  readonly keyEncoding?: 'base64' | undefined;
}

const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export const utf8 = (text: string): Uint8Array<ArrayBuffer> =>
  new TextEncoder().encode(text) as Uint8Array<ArrayBuffer>;

/** Returns undefined if the bytes are not valid UTF-8. */
export function textOf(bytes: Uint8Array): string | undefined {
  try {
    return strict.decode(bytes);
  } catch {
    return undefined;
  }
}

export const bytesOfKey = (key: Key): Uint8Array => Uint8Array.from(key, (char) => char.charCodeAt(0));
const keyOfBytes = (bytes: Uint8Array): Key =>
  Array.from(bytes, (byte) => String.fromCharCode(byte)).join('');
export const keyOfText = (text: string): Key => text.replace(/[^ -~]+/g, (run) => keyOfBytes(utf8(run)));
export const keyOf = ({ key, keyEncoding }: KeyName): Key => (keyEncoding ? atob(key) : keyOfText(key));

export const hexByte = (byte: number): string => byte.toString(16).padStart(2, '0');
const escapedBytes = (key: Key): string =>
  Array.from(key, (char) => `\\x${hexByte(char.charCodeAt(0))}`).join('');

/** A run of bytes that may be one character of UTF-8, or any byte but printable ASCII. */
const NOT_PLAIN =
  /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]|\\(?=x)/g;
const INVISIBLE = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\\]/u;

/** Writes a key as text, with `\xNN` for each byte that is not part of a visible character. */
export const escapeKey = (key: Key): string =>
  key.replace(NOT_PLAIN, (bytes) => {
    const char = textOf(bytesOfKey(bytes));
    return char === undefined || INVISIBLE.test(char) ? escapedBytes(bytes) : char;
  });

export const unescapeKey = (text: string): Key =>
  keyOfText(text).replace(/\\x([\da-fA-F]{2})/g, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));

/** Includes a mistyped tuple, which must not pass for text. */
export const looksLikeTuple = (text: string): boolean => /^\s*\[\s*["'\]]/.test(text) || isTupleText(text);

/** Shows a key as a tuple if it is one and is not plain text, and otherwise escaped. */
export function showKey(key: Key): string {
  const parts = tupleParts(key);
  if (parts !== undefined) return `[${parts.map(({ text }) => text).join(', ')}]`;
  const text = escapeKey(key);
  return looksLikeTuple(text) ? text.replace('[', '\\x5b') : text;
}

/**
 * Reads a typed key or prefix: a tuple, or escaped text.
 * @throws Error
 */
export function parseKey(text: string): Key {
  if (!looksLikeTuple(text)) return unescapeKey(text);
  const tuple = isTupleText(text) ? parseTuple(text) : [];
  if (tuple.length === 0)
    throw new Error('this is not a tuple such as ["users", 42, 7n, 0x00ff]. For text, write [ as \\x5b.');
  return keyOfBytes(borrowEncodedTuple(tuple));
}

/** Encodes strings and numbers as a tuple. */
export const keyOfParts = (...parts: readonly unknown[]): Key => parseKey(JSON.stringify(parts));

export interface TuplePart {
  readonly text: string;
  /** The offset after the part. */
  readonly end: number;
}

/** Writes an invisible character as JSON does, so that the command line reads it too. */
const visible = (char: string): string =>
  INVISIBLE.test(char)
    ? char.replace(/./gs, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
    : char;

/** Returns undefined if the key is no tuple. */
export function tupleParts(key: Key): TuplePart[] | undefined {
  if (!/[^ -~]/.test(key)) return undefined;
  let end = 0;
  return tupleUnlessText(bytesOfKey(key))?.map((part) => {
    end += borrowEncodedTuple([part]).length;
    return { text: partText(part).replace(/[^ -~]/gu, visible), end };
  });
}
