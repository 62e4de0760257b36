/**
 * Finds the numbers in JSON text that `JSON.parse` would change, and keeps their digits. A rounded id would
 * name another record, lease or key. A reviver gets a number's source, but makes parsing much slower.
 *
 * A number counts as rounded if JavaScript would write a different number back: 9007199254740993, 1e400 and
 * 0.1000000000000000055 are rounded, and 0.1, 1.10 and 1e3 are not. It also runs in the web console.
 */
import { invalidArgument, type KvError, shortened } from '../errors.ts';

const NUMBER = /^-?(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([+-]?\d+))?$/;
/** A double keeps 15 digits, unless a long exponent takes it out of its range. */
const MAX_SAFE_LENGTH = 15;

/** Returns one spelling for all ways to write a magnitude, or undefined if the text is no JSON number. */
function canonical(text: string): string | undefined {
  const [, whole, fraction = '', exponent = '0'] = NUMBER.exec(text) ?? [];
  if (whole === undefined) return undefined;
  const digits = whole + fraction;
  const first = digits.search(/[1-9]/);
  if (first < 0) return '0';
  let end = digits.length;
  while (digits[end - 1] === '0') end--;
  return `${digits.slice(first, end)}e${Number(exponent) + whole.length - first}`;
}

/** False for text that is no JSON number. */
export function isRounded(text: string): boolean {
  if (text.length <= MAX_SAFE_LENGTH && !/e[+-]?\d{3}/i.test(text)) return false;
  const written = String(Number(text));
  if (written === text) return false;
  const exact = canonical(text);
  return exact !== undefined && exact !== canonical(written);
}

/**
 * Like `isRounded`, for a place that holds a double. It accepts a fraction as C prints a double with
 * `%.17g`, because 0.10000000000000001 then means exactly the double 0.1.
 */
export function isRoundedAsDouble(text: string): boolean {
  if (!isRounded(text)) return false;
  const value = Number(text);
  return Number.isInteger(value) || canonical(text) !== canonical(value.toPrecision(17));
}

export const roundedNumberError = (text: string, remedy: string): KvError =>
  invalidArgument(`the number ${shortened(text, 100)} would be rounded to ${Number(text)}: ${remedy}`);

/** Returns the offset of the next number outside of strings for which `matches` holds, and its source. */
function findNumber(
  json: string,
  from: number,
  matches: (number: string) => boolean,
): readonly [at: number, number: string] | undefined {
  // A pattern for a whole string would overflow the stack on one with many escapes.
  const token = /"|[-\d][-+.\deE]*/g;
  token.lastIndex = from;
  for (let found = token.exec(json); found !== null; found = token.exec(json)) {
    if (found[0] === '"') token.lastIndex = endOfString(json, found.index);
    else if (matches(found[0])) return [found.index, found[0]];
  }
  return undefined;
}

/** Returns the offset after the string that starts at `opening`, or the text's length if it has no end. */
function endOfString(json: string, opening: number): number {
  for (let quote = json.indexOf('"', opening + 1); quote >= 0; quote = json.indexOf('"', quote + 1)) {
    let backslashes = 0;
    while (json[quote - 1 - backslashes] === '\\') backslashes++;
    if (backslashes % 2 === 0) return quote + 1;
  }
  return json.length;
}

/** Returns the source of the first number that is rounded as a double. */
export const roundedNumberIn = (json: string): string | undefined =>
  findNumber(json, 0, isRoundedAsDouble)?.[1];

/** Like `roundedNumberIn`, but passes over the large integers, whose digits `parseStored` keeps. */
export const roundedFractionIn = (json: string): string | undefined =>
  findNumber(json, 0, (number) => isRoundedAsDouble(number) && !isLargeInteger(number))?.[1];

/** Turns the numbers for which `matches` holds into strings. Text that is no JSON does not become JSON. */
export function quoteNumbers(json: string, matches: (number: string) => boolean): string {
  const parts: string[] = [];
  const nameEnd = /\s*:/y;
  let from = 0;
  for (let found = findNumber(json, 0, matches); found; found = findNumber(json, from, matches)) {
    const [at, number] = found;
    nameEnd.lastIndex = at + number.length;
    parts.push(json.slice(from, at), NUMBER.test(number) && !nameEnd.test(json) ? `"${number}"` : number);
    from = at + number.length;
  }
  return parts.join('') + json.slice(from);
}

const LONG_NUMBER = /[\d.]{16}|\de[+-]?\d{3}/i;

function parseKeeping(json: string, isKept: (number: string) => boolean): unknown {
  return JSON.parse(json, (_, value: unknown, { source = '' }) =>
    typeof value === 'number' && isKept(source) ? JSON.rawJSON(source) : value,
  );
}

/**
 * For tools that show or copy a value. Like `parseStored`, but a fraction that would be rounded is a
 * `JSON.rawJSON` too.
 */
export function parseExact(json: string): unknown {
  const isKept = (number: string): boolean => isRoundedAsDouble(number) || isLargeInteger(number);
  return LONG_NUMBER.test(json) && findNumber(json, 0, isKept)
    ? parseKeeping(json, isKept)
    : JSON.parse(json);
}

/**
 * Like `JSON.parse`, but a large integer is a `JSON.rawJSON`. Programs read all stored JSON through this.
 * @param bytes The same text in UTF-8, which is faster to search.
 */
export const parseStored = (json: string, bytes: Uint8Array): unknown =>
  mayHaveLargeInteger(bytes) ? parseKeeping(json, isLargeInteger) : JSON.parse(json);

/**
 * Whether a number lies beyond the safe integers, and has digits that JavaScript would not write back. A
 * double that JavaScript has written is none, nor is one that C has printed with `%.17g`.
 */
export function isLargeInteger(text: string): boolean {
  const value = Number(text);
  if (!(Math.abs(value) > Number.MAX_SAFE_INTEGER) || String(value) === text) return false;
  if (/^-?\d+$/.test(text)) return true;
  return /^-?[\d.]{16}/.test(text) && isRounded(text) && canonical(text) !== canonical(value.toPrecision(17));
}

/** The mantissa of a large integer has at least this many characters. */
const LARGE_LENGTH = MAX_SAFE_LENGTH + 1;
const [SPACE, MINUS, NINE, UPPER_E, LOWER_E] = [0x20, 0x2d, 0x39, 0x45, 0x65];
const BEFORE_VALUE = Array.from(':,[', (char) => char.charCodeAt(0));
const utf8 = new TextDecoder();

/**
 * Looks at every 16th byte, and at a few more if that is part of a number. A pattern would cost up to several
 * times as much as parsing. A walk through the parsed value would make V8 box the numbers of its arrays.
 */
function mayHaveLargeInteger(json: Uint8Array): boolean {
  const { length } = json;
  for (let end = LARGE_LENGTH - 1; end < length; end += LARGE_LENGTH) {
    if (!isInMantissa(json[end]!)) continue;
    do end++;
    while (end < length && isInMantissa(json[end]!));
    // If the mantissa that ends here is long, it includes this byte.
    let start = end - LARGE_LENGTH;
    if (!isInMantissa(json[start]!)) continue;
    while (start > 0 && isInMantissa(json[start - 1]!)) start--;
    let digits = 0;
    while (digits < LARGE_LENGTH && isDigit(json[start + digits]!)) digits++;
    const hasExponent = end < length && (json[end] === LOWER_E || json[end] === UPPER_E);
    // A time in microseconds has 16 digits, and is safe.
    const isLong = digits === LARGE_LENGTH && (end - start > LARGE_LENGTH || json[start] === NINE);
    if ((hasExponent ? json[end + 1] !== MINUS : isLong) && isLargeIntegerAt(json, start, end)) return true;
  }
  return false;
}

// These have literals, because a bundle turns constants into variables, which the loop would load each time.
const isDigit = (byte: number): boolean => (byte - 0x30) >>> 0 < 10;
/** A digit or a point. Only strings have the slash that lies between them. */
const isInMantissa = (byte: number): boolean => (byte - 0x2e) >>> 0 < 12;

/** Takes the bounds of a mantissa. It may hold for text inside a string, which only costs time. */
function isLargeIntegerAt(json: Uint8Array, start: number, end: number): boolean {
  let before = start - 1;
  while (before >= 0 && (json[before]! <= SPACE || json[before] === MINUS)) before--;
  if (before >= 0 && !BEFORE_VALUE.includes(json[before]!)) return false;
  const text = utf8.decode(json.subarray(start, end + LARGE_LENGTH));
  return isLargeInteger(/^[-+./\deE]+/.exec(text)![0]);
}
