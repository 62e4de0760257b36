/**
 * Tuples as people type them, on the command line and in the web console.
 *
 *     tuple := '[' (part (',' part)*)? ']'
 *     part  := JSON string | JSON number | true | false | NaN | Infinity | -Infinity
 *            | integer 'n'          bigint
 *            | '0x' hex pairs       bytes
 */

import { isRoundedAsDouble, roundedNumberError } from '../../foundation/encoding/json_numbers.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import type { KeyPart, Tuple } from './tuples.ts';
import { bytesOfHex } from './tuples.ts';

const STRING = String.raw`"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"`;
const NUMBER = String.raw`-?(?:0|[1-9]\d*)(?:n|(?:\.\d+)?(?:[eE][+-]?\d+)?)|NaN|-?Infinity`;
const PART = String.raw`(?:${STRING}|0x(?:[\da-fA-F]{2})*|${NUMBER}|true|false)`;
const TUPLE = new RegExp(String.raw`^\s*\[\s*(?:${PART}\s*(?:,\s*${PART}\s*)*)?\]\s*$`);
const WORD = new RegExp(String.raw`\[${PART}(?:, ?${PART})*\](?=\s|$)`, 'y');

/** Returns the tuple that stands as a word at `at`, as the commands print it. */
export function tupleWordAt(text: string, at: number): string | undefined {
  WORD.lastIndex = at;
  return WORD.exec(text)?.[0];
}

export const isTupleText = (text: string): boolean => TUPLE.test(text);

const partsOf = (input: string): string[] => input.match(new RegExp(PART, 'g')) ?? [];
/** A rounded id would name another record's key. An integer of 22 digits is printed with an exponent. */
const losesDigits = (text: string): boolean => isRoundedAsDouble(text) || /^-?\d{22,}$/.test(text);

/** Returns undefined unless the text is a tuple of at least one part that can be a key. */
export function tupleIfAny(input: string): Tuple | undefined {
  const texts = TUPLE.test(input) ? partsOf(input) : [];
  const parts = texts.map(parsePart);
  const isValid = parts.every((part) => typeof part !== 'string' || part.isWellFormed());
  return parts.length > 0 && isValid && !texts.some(losesDigits) ? parts : undefined;
}

/** @throws KvError INVALID_ARGUMENT */
export function parseTuple(input: string): Tuple {
  if (!TUPLE.test(input))
    throw invalidArgument(
      `${JSON.stringify(input)} is not a tuple: write an array in single quotes, such as '["users", 42, true, 7n, 0x00ff]'`,
    );
  const rounded = partsOf(input).find(losesDigits);
  if (rounded === undefined) return partsOf(input).map(parsePart);
  const isInteger = /^-?\d+$/.test(rounded);
  throw roundedNumberError(rounded, isInteger ? `write a bigint as ${rounded}n` : 'write it in quotes');
}

function parsePart(text: string): KeyPart {
  if (text.startsWith('"')) return String(JSON.parse(text));
  if (text === 'true' || text === 'false') return text === 'true';
  if (text.startsWith('0x')) return bytesOfHex(text.slice(2));
  return text.endsWith('n') ? BigInt(text.slice(0, -1)) : Number(text);
}
