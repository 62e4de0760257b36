/**
 * How the records of a collection are shown and sought (docs/internals/formats/collection.md).
 *
 * Find takes a whole value, or the first parts of a compound one: `ann`, `42` or `"ann", 42`. "From" and "To"
 * are inclusive bounds on the value, or on the part after the sought ones. A date is a whole day in UTC, or a
 * time with its zone; it finds dates, else ISO text in UTC, else milliseconds since 1970. Saving follows the
 * collection's rules for other writers, but knows no schema.
 */

import { dateOf } from '../../client/stored_value.ts';
import { AFTER_PARTS, STRING_TAG } from '../../foundation/encoding/tuple_layout.ts';
import { hexByte, type Key, keyOfParts, parseKey, tupleParts } from '../bytes.ts';
import { JSON_TOKEN, jsonProblem } from '../value_formats.ts';

/** Parsing twenty larger records would pause the page. */
const MAX_PARSED_LENGTH = 16 * 1024;

/** Returns the source of each field, so that no number is rounded. Undefined unless it is a small object. */
export function fieldsOf(json: string): Map<string, string> | undefined {
  if (json.length > MAX_PARSED_LENGTH || !/^\s*\{/.test(json) || jsonProblem(json) !== undefined)
    return undefined;
  const fields = new Map<string, string>();
  let [depth, field] = [0, [] as string[]];
  for (const token of json.match(JSON_TOKEN)!) {
    if (token === '}' || token === ']') depth--;
    if (depth > 1 || (depth === 1 && token !== ',')) field.push(token);
    else if (field.length > 0) {
      fields.set(JSON.parse(field[0]!), field.slice(2).join(''));
      field = [];
    }
    if (token === '{' || token === '[') depth++;
  }
  return fields;
}

/**
 * Returns the encodings to search for. Input that parses as tuple parts, such as `42` or `"ann", true`, is
 * tried as those first. Any input is also tried as one string.
 */
export function readingsOf(typed: string): Key[] {
  if (typed === '') return [''];
  const asText = keyOfParts(typed);
  try {
    const parts = parseKey(`[${typed}]`);
    // Text that is no tuple is returned as it is.
    return parts.startsWith('[') ? [asText] : [parts, asText];
  } catch {
    // It has quotes, but is no list of parts.
    return [asText];
  }
}

/** Adds the readings in which whole numbers are bigints, which a record shows as digits in quotes. */
function allReadingsOf(typed: string): Key[] {
  const asBigints = (digits: RegExp): string =>
    typed.replace(JSON_TOKEN, (token) => token.replace(digits, '$1n'));
  const others = [/^"(-?\d+)"$/, /^"?(-?\d+)"?$/].flatMap((digits) =>
    readingsOf(asBigints(digits)).slice(0, -1),
  );
  return [...new Set([...readingsOf(typed), ...others])];
}

/** A record shows a date in quotes. */
const typedDate = (typed: string): Date | undefined => dateOf(typed.replace(/^"(.*)"$/, '$1'));

const DAY_MS = 86_400_000;
/** Smaller numbers are not taken for milliseconds since 1970. This is in 1973. */
const MIN_TIME_MS = 1e11;
const hexOf = (key: Key): string => Array.from(key, (char) => hexByte(char.charCodeAt(0))).join('');
const bytesPart = (bytes: Key): Key => parseKey(`[0x${hexOf(bytes)}]`);
const datePart = (ms: number): Key => bytesPart(`D${keyOfParts(ms).slice(1)}`);
const plainDatePart = (ms: number): Key => bytesPart(`P${keyOfParts(ms).slice(1)}`);
/** Encodes the start of every text that begins so. */
const textStart = (text: string): Key => keyOfParts(text).slice(0, -1);

/** The first part is a number, so that no tuple is taken for text. */
export const partsIn = (encoded: Key) => tupleParts(`\x14${encoded}`)?.slice(1);

/** Encoded values from `start` up to, but not including, `end`. */
export interface Span {
  readonly start: Key;
  readonly end: Key;
  /** A value with fewer parts does not match, even if the id after it does. */
  readonly parts: number;
  /** The length of the parts that all its values share. */
  readonly shared: number;
  readonly isDated?: boolean;
}

type Bounds = Pick<Span, 'start' | 'end' | 'isDated'>;

/** All parts of the type of this one (tuples.ts). */
function typeBounds(part: Key): Bounds {
  if (/^[&']/.test(part)) return { start: '&', end: '(' };
  const code = part.charCodeAt(0);
  if (code >= 0x0b && code < 0x1e) return { start: '\x0b', end: '\x1e' };
  return { start: part[0]!, end: String.fromCharCode(code + 1) };
}

/** An index may hold a date, a plain date, ISO text or milliseconds. A day is a whole day in UTC. */
function timeBounds(from: string, to: string): Bounds[] {
  const [first, last] = [from, to].map((text) => typedDate(text)?.getTime());
  if ((from !== '' && first === undefined) || (to !== '' && last === undefined)) return [];
  const after = last === undefined ? undefined : last + (to.includes('T') ? 1 : DAY_MS);
  // Text may end after the day, so midnight is sought without its time.
  const text = (ms: number): Key => textStart(new Date(ms).toISOString().replace('T00:00:00.000Z', ''));
  const bounds = (encode: (ms: number) => Key, lowest: Key, highest: Key): Bounds => ({
    start: first === undefined ? lowest : encode(first),
    end: after === undefined ? highest : encode(after),
    isDated: true,
  });
  return [
    bounds(datePart, '\x01D', '\x01E'),
    bounds(plainDatePart, '\x01P', '\x01Q'),
    bounds(text, textStart('0'), textStart(':')),
    bounds(keyOfParts, keyOfParts(MIN_TIME_MS), '\x22'),
  ];
}

function boundsOf(from: string, to: string): Bounds[] {
  const times = timeBounds(from, to);
  if (times.length > 0) return times;
  const [lows, highs] = [allReadingsOf(from), allReadingsOf(to)];
  return lows.flatMap((low) =>
    highs.flatMap((high) => {
      const type = typeBounds(low || high);
      if (high !== '' && typeBounds(high).start !== type.start) return [];
      return { start: low || type.start, end: high ? high + AFTER_PARTS : type.end };
    }),
  );
}

export interface Question {
  /** A whole value, or its first parts. */
  readonly typed: string;
  /** Inclusive bounds on the part after those. Empty for none. */
  readonly from: string;
  readonly to: string;
}

/** Returns what a question may mean, the likeliest first. */
export function spansOf({ typed, from, to }: Question): Span[] {
  const isBounded = from !== '' || to !== '';
  const within = (prefix: Key, { start, end, isDated = false }: Bounds, more: number): Span => ({
    start: prefix + start,
    end: prefix + end,
    parts: (partsIn(prefix)?.length ?? 0) + more,
    shared: prefix.length,
    isDated,
  });
  const date = typedDate(typed);
  const prefixes = [
    ...(date ? [datePart(Number(date)), plainDatePart(Number(date))] : []),
    ...allReadingsOf(typed),
  ];
  if (isBounded) return prefixes.flatMap((prefix) => boundsOf(from, to).map((one) => within(prefix, one, 1)));
  const days = date ? timeBounds(typed, typed).map((one) => within('', one, 1)) : [];
  const exact = prefixes.map((prefix) => within(prefix, { start: '', end: AFTER_PARTS }, 0));
  return [...days, ...exact];
}

/** Whether encoded parts begin with a date, or with the ISO text of one. */
export const beginsWithDate = (encoded: Key): boolean =>
  encoded.startsWith('\x01D') ||
  encoded.startsWith('\x01P') ||
  (encoded[0] === STRING_TAG && /^\d{4}-\d\d-\d\d/.test(encoded.slice(1)));

/** Counts the parts of the value in an entry's key, which may end with an id as one part. */
export function valueParts(encoded: Key, isUnique: boolean): number {
  const parts = partsIn(encoded) ?? [];
  const hasId = !isUnique || parts.some(({ text }) => text === '0x');
  return parts.length - Number(hasId);
}
