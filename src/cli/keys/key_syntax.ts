/**
 * How the key commands read and print keys: as text, or with `--tuple` as tuples.
 *
 *     tuple := '[' (part (',' part)*)? ']'
 *     part  := JSON string | JSON number | true | false | NaN | Infinity | -Infinity
 *            | integer 'n'          bigint
 *            | '0x' hex pairs       bytes
 *
 * Invariant: a printed tuple stays on one line, and parses back to the same key.
 */
import { decodeTuple, type KeyPart, type Tuple, tupleText } from '../../client/requests/tuples.ts';
import type { AnyKey } from '../../client/types/store_types.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { escapeJson } from '../../foundation/observability/text_lines.ts';
import { parseKeyArgument } from '../terminal/output.ts';

export interface KeyFlags {
  readonly tuple?: boolean | undefined;
}

export const TUPLE_OPTION = [
  '--tuple',
  'keys are tuples, written as JSON arrays; 7n is a bigint and 0x00ff is bytes',
] as const;

const STRING = String.raw`"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"`;
const NUMBER = String.raw`-?(?:0|[1-9]\d*)(?:n|(?:\.\d+)?(?:[eE][+-]?\d+)?)|NaN|-?Infinity`;
const PART = String.raw`(?:${STRING}|0x(?:[\da-fA-F]{2})*|${NUMBER}|true|false)`;
const TUPLE = new RegExp(String.raw`^\s*\[\s*(?:${PART}\s*(?:,\s*${PART}\s*)*)?\]\s*$`);

/** @throws KvError INVALID_ARGUMENT */
export function parseKey(input: string, { tuple }: KeyFlags): AnyKey {
  return tuple ? parseTuple(input) : parseKeyArgument(input);
}

/** Returns undefined without `--tuple`, and for a key that is no tuple. */
export function shownTuple(key: Uint8Array, { tuple }: KeyFlags): string | undefined {
  const parts = tuple ? decodeTuple(key) : undefined;
  return parts && escapeJson(tupleText(parts));
}

function parseTuple(input: string): Tuple {
  if (TUPLE.test(input))
    return Array.from(input.matchAll(new RegExp(PART, 'g')), ([text]) => parsePart(text));
  throw invalidArgument(
    `${JSON.stringify(input)} is not a tuple: write an array in single quotes, such as '["users", 42, true, 7n, 0x00ff]'`,
  );
}

function parsePart(text: string): KeyPart {
  if (text.startsWith('"')) return String(JSON.parse(text));
  if (text === 'true' || text === 'false') return text === 'true';
  if (text.startsWith('0x')) return new Uint8Array(Buffer.from(text.slice(2), 'hex'));
  if (text.endsWith('n')) return BigInt(text.slice(0, -1));
  const number = Number(text);
  // A rounded id would name another record's key.
  if (/^-?\d{16,}$/.test(text) && String(number) !== text)
    throw invalidArgument(`the number ${text} would be rounded to ${number}: write a bigint as ${text}n`);
  return number;
}
