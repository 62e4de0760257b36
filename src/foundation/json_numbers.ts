/**
 * Finds the numbers in JSON text that `JSON.parse` would change, and keeps their digits. A rounded id would
 * name another record, lease or key. A reviver gets a number's source, but makes parsing much slower.
 *
 * A number counts as rounded if JavaScript would write a different number back: 9007199254740993, 1e400 and
 * 0.1000000000000000055 are rounded, and 0.1, 1.10 and 1e3 are not. It also runs in the web console.
 */
import { invalidArgument, type KvError, shortened } from './errors.ts';
import { isObject } from './is_object.ts';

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

/** Returns the sources of all numbers that are rounded as doubles. It is fast if none is long. */
export function roundedNumbersIn(json: string): string[] {
  const all: string[] = [];
  let found = LONG_NUMBER.test(json) ? findNumber(json, 0, isRoundedAsDouble) : undefined;
  for (; found; found = findNumber(json, found[0] + found[1].length, isRoundedAsDouble)) all.push(found[1]);
  return all;
}

/** A value that is kept as it is written, because parsing it would round a number. It must be JSON. */
export class JsonSource {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/** Like `JSON.parse`, but a number that would be rounded becomes a `JsonSource`. */
export function parseExact(json: string): unknown {
  if (roundedNumbersIn(json).length === 0) return JSON.parse(json);
  return JSON.parse(json, (_, value: unknown, { source = '' }: { source?: string } = {}) =>
    typeof value === 'number' && isRoundedAsDouble(source) ? new JsonSource(source) : value,
  );
}

/** Like `JSON.stringify`, but writes a `JsonSource` as its text. */
export function stringifyExact(value: unknown): string {
  if (value instanceof JsonSource) return value.text;
  if (Array.isArray(value)) return `[${Array.from(value, (item) => stringifyExact(item) ?? 'null').join()}]`;
  if (!isObject(value) || typeof value['toJSON'] === 'function') return JSON.stringify(value);
  const fields = Object.entries(value).flatMap(([name, field]) => {
    const text: string | undefined = stringifyExact(field);
    return text === undefined ? [] : `${JSON.stringify(name)}:${text}`;
  });
  return `{${fields.join()}}`;
}
