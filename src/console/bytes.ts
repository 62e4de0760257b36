/**
 * Keys and values in the console: how they arrive, and how they are shown and typed.
 *
 * Invariants:
 * - A key is a `Key`: a string with one character for each byte, so keys compare as in the store.
 * - `unescapeKey(escapeKey(key))` is `key`, and escaped text has no control or invisible character.
 * - `parseKey(showKey(key))` is `key`, so whatever is shown can be typed.
 */

export type Key = string;

/** A key as REST sends it. */
export interface KeyName {
  readonly key: string;
  readonly keyEncoding?: 'base64' | undefined;
}

const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export const utf8 = (text: string): Uint8Array<ArrayBuffer> =>
  Uint8Array.from(new TextEncoder().encode(text));

/** Returns undefined if the bytes are not valid UTF-8. */
export function textOf(bytes: Uint8Array): string | undefined {
  try {
    return strict.decode(bytes);
  } catch {
    return undefined;
  }
}

export const bytesOfKey = (key: Key): Uint8Array => Uint8Array.from(key, (char) => char.charCodeAt(0));
export const keyOfText = (text: string): Key =>
  text.replace(/[^ -~]+/g, (run) => Array.from(utf8(run), (byte) => String.fromCharCode(byte)).join(''));
export const keyOf = ({ key, keyEncoding }: KeyName): Key => (keyEncoding ? atob(key) : keyOfText(key));

export const hexByte = (byte: number): string => byte.toString(16).padStart(2, '0');
const hexOf = (key: Key, before = ''): string =>
  Array.from(key, (char) => before + hexByte(char.charCodeAt(0))).join('');

/** A run of bytes that may be one character of UTF-8, or any byte but printable ASCII. */
const NOT_PLAIN =
  /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]|\\(?=x)/g;
const INVISIBLE = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\\]/u;

/** Writes a key as text, with `\xNN` for each byte that is not part of a visible character. */
export const escapeKey = (key: Key): string =>
  key.replace(NOT_PLAIN, (bytes) => {
    const char = textOf(bytesOfKey(bytes));
    return char === undefined || INVISIBLE.test(char) ? hexOf(bytes, '\\x') : char;
  });

export const unescapeKey = (text: string): Key =>
  keyOfText(text).replace(/\\x([\da-fA-F]{2})/g, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));

const STRING = String.raw`"(?:[^"\\]|\\["\\/bfnrt]|\\x[\da-fA-F]{2}|\\u[\da-fA-F]{4})*"`;
const NUMBER = String.raw`-?(?:0|[1-9]\d*)(?:n|(?:\.\d+)?(?:[eE][+-]?\d+)?)|NaN|-?Infinity`;
const PART = String.raw`(?:${STRING}|0x(?:[\da-fA-F]{2})*|${NUMBER}|true|false)`;
const TUPLE = new RegExp(String.raw`^\s*\[\s*${PART}\s*(?:,\s*${PART}\s*)*\]\s*$`);

/** Includes a mistyped tuple, which must not pass for text. */
export const looksLikeTuple = (text: string): boolean => /^\s*\[\s*["'\]]/.test(text) || TUPLE.test(text);

/** Shows a key as a tuple if it is one and is not plain text, and otherwise escaped. */
export function showKey(key: Key): string {
  const parts = tupleParts(key);
  if (parts !== undefined) return `[${parts.map(({ text }) => text).join(', ')}]`;
  const text = escapeKey(key);
  return looksLikeTuple(text) ? text.replace('[', '\\x5b') : text;
}

/**
 * Reads a typed key or prefix: a tuple as in src/cli/keys/key_syntax.ts, or escaped text.
 * @throws Error
 */
export function parseKey(text: string): Key {
  if (!looksLikeTuple(text)) return unescapeKey(text);
  if (!TUPLE.test(text))
    throw new Error('this is not a tuple such as ["users", 42, 7n, 0x00ff]. For text, write [ as \\x5b.');
  return text
    .match(new RegExp(PART, 'g'))!
    .map((part) => {
      // A rounded id would name another record's key.
      if (/^-?\d{16,}$/.test(part) && String(Number(part)) !== part)
        throw new Error(`the number ${part} would be rounded: write a bigint as ${part}n`);
      return encodePart(part);
    })
    .join('');
}

/** Encodes strings and numbers as a tuple. */
export const keyOfParts = (...parts: readonly unknown[]): Key => parseKey(JSON.stringify(parts));

const char = String.fromCharCode;
const keyOfHex = (hex: string): Key => hex.replace(/../g, (pair) => char(Number.parseInt(pair, 16)));
const inverted = (key: Key): Key => key.replace(/./gs, (byte) => char(byte.charCodeAt(0) ^ 0xff));
const terminated = (raw: Key): Key => `${raw.replaceAll('\0', '\0\xff')}\0`;

/** The encoder of src/client/requests/tuples.ts needs Node's Buffer. */
function encodePart(text: string): Key {
  if (text === 'true' || text === 'false') return text === 'true' ? "'" : '&';
  if (text.startsWith('0x')) return `\x01${terminated(keyOfHex(text.slice(2)))}`;
  if (text.startsWith('"')) {
    const raw = keyOfText(text.slice(1, -1)).replace(/\\x(..)|(?:\\[^x][\da-f]{0,4})+/gi, (run, hex) =>
      hex ? keyOfHex(hex) : keyOfText(JSON.parse(`"${run}"`)),
    );
    return `\x02${terminated(raw)}`;
  }
  if (!text.endsWith('n')) {
    const view = new DataView(new ArrayBuffer(8));
    if (text === 'NaN') view.setUint16(0, 0x7ff8);
    else view.setFloat64(0, Number(text));
    const bits = char(...new Uint8Array(view.buffer));
    return `!${bits < '\x80' ? char(bits.charCodeAt(0) ^ 0x80) + bits.slice(1) : inverted(bits)}`;
  }
  const hex = BigInt(text.replace(/[-n]/g, '')).toString(16).replace(/^0$/, '');
  const digits = keyOfHex(hex.length % 2 === 0 ? hex : `0${hex}`);
  const { length } = digits;
  if (length > 255) throw new Error(`the key has a bigint of ${length} bytes, allowed: at most 255`);
  if (text[0] !== '-') return (length > 8 ? char(0x1d, length) : char(0x14 + length)) + digits;
  return (length > 8 ? char(0x0b, length ^ 0xff) : char(0x14 - length)) + inverted(digits);
}

export interface TuplePart {
  readonly text: string;
  /** The offset after the part. */
  readonly end: number;
}

/** Decodes the format of src/client/requests/tuples.ts. Returns undefined if the key is no tuple. */
export function tupleParts(key: Key): TuplePart[] | undefined {
  if (!/[^ -~]/.test(key)) return undefined;
  const parts: TuplePart[] = [];
  for (let at = 0; at < key.length; at = parts.at(-1)!.end) {
    const part = partAt(key, key.charCodeAt(at), at + 1);
    if (part === undefined || part.end > key.length || encodePart(part.text) !== key.slice(at, part.end))
      return undefined;
    parts.push(part);
  }
  // Numbers begin with `!`, and booleans are `&` and `'`, so text can look like them.
  return /^[!&']/.test(key) && textOf(bytesOfKey(key)) !== undefined && !key.includes('\0')
    ? undefined
    : parts;
}

function partAt(key: Key, tag: number, at: number): TuplePart | undefined {
  if (tag === 0x26 || tag === 0x27) return { text: String(tag === 0x27), end: at };
  if (tag === 0x01 || tag === 0x02) {
    const length = key.slice(at).search(/\0(?!\xff)/);
    if (length < 0) return undefined;
    const raw = key.slice(at, at + length).replaceAll('\0\xff', '\0');
    const quoted = `"${escapeKey(raw).replace(/"|\\(?!x)/g, '\\$&')}"`;
    return { text: tag === 0x01 ? `0x${hexOf(raw)}` : quoted, end: at + length + 1 };
  }
  if (tag === 0x21) {
    const bytes = bytesOfKey(key.slice(at, at + 8).padEnd(8));
    const bits = bytes.map((byte, i) => (bytes[0]! < 0x80 ? ~byte : i === 0 ? byte ^ 0x80 : byte));
    const number = new DataView(bits.buffer).getFloat64(0);
    return { text: Object.is(number, -0) ? '-0' : String(number), end: at + 8 };
  }
  if (tag < 0x0b || tag > 0x1d) return undefined;
  const isLong = tag === 0x0b || tag === 0x1d;
  const start = isLong ? at + 1 : at;
  const length = isLong ? key.charCodeAt(at) ^ (tag < 0x14 ? 0xff : 0) : Math.abs(tag - 0x14);
  const digits = BigInt(`0x0${hexOf(key.slice(start, start + length))}`);
  const value = tag < 0x14 ? digits + 1n - 256n ** BigInt(length) : digits;
  return { text: `${value}n`, end: start + length };
}
