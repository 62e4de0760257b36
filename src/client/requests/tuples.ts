/**
 * Tuple keys, in the encoding and order of Deno KV: FoundationDB's tuples with every number as a double.
 *
 *     tuple   := part*
 *     part    := 0x01 escaped 0x00                 bytes
 *              | 0x02 escaped 0x00                 string, as UTF-8
 *              | 0x0b ~length:u8 ~magnitude        negative bigint of 9 to 255 bytes
 *              | (0x14 - length) ~magnitude        negative bigint of up to 8 bytes
 *              | (0x14 + length) magnitude         zero, or a positive bigint of up to 8 bytes
 *              | 0x1d length:u8 magnitude          positive bigint of 9 to 255 bytes
 *              | 0x21 double:u64be                 sign bit flipped; all bits flipped if negative
 *              | 0x26 | 0x27                       false, true
 *     escaped := the bytes, with 0xff after each 0x00
 *
 * Invariants:
 * - Encoded tuples sort as the tuples do, part by part.
 * - No part begins with 0xff, so the tuples that extend T lie between T and T 0xff.
 * - Only canonical encodings are decoded, so no two keys decode to the same tuple.
 */
import { invalidArgument } from '../../foundation/errors.ts';
import type { KeyPart, Tuple } from '../types/key_types.ts';

export type { KeyPart, Tuple };

const BYTES = 0x01;
const STRING = 0x02;
const LONG_NEGATIVE = 0x0b;
const ZERO = 0x14;
const LONG_POSITIVE = 0x1d;
const DOUBLE = 0x21;
const FALSE = 0x26;
const TRUE = 0x27;
const ESCAPE = 0xff;
const MAX_SHORT_BYTES = 8;
const MAX_BIGINT_BYTES = 255;

export const isTuple: (key: unknown) => key is Tuple = Array.isArray;

/** Parts are built as Latin-1 text, one character a byte, because joining short strings is cheap. */
const char = String.fromCharCode;
const latin1 = (bytes: Uint8Array): string =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
const inverted = (bytes: Uint8Array): Uint8Array => Uint8Array.from(bytes, (byte) => ~byte);
const PLAIN_ASCII = /^[ -~]*$/;
const double = Buffer.alloc(8);

/** @throws KvError INVALID_ARGUMENT */
export function encodeTuple(tuple: Tuple): Uint8Array {
  let encoded = '';
  for (let at = 0; at < tuple.length; at++) encoded += encodePart(tuple[at]!, at);
  return Buffer.from(encoded, 'latin1');
}

function encodePart(part: KeyPart, at: number): string {
  switch (typeof part) {
    case 'string':
      if (PLAIN_ASCII.test(part)) return `${char(STRING)}${part}\0`;
      if (!part.isWellFormed()) throw invalidArgument(`part ${at} of the key contains a lone surrogate`);
      return escaped(STRING, Buffer.from(part));
    case 'number':
      return char(DOUBLE) + encodeDouble(part);
    case 'bigint':
      return encodeBigint(part, at);
    case 'boolean':
      return char(part ? TRUE : FALSE);
  }
  if (part instanceof Uint8Array) return escaped(BYTES, part);
  const found = part === null ? 'null' : isTuple(part) ? 'an array' : `of type ${typeof part}`;
  throw invalidArgument(
    `part ${at} of the key is ${found}, allowed: string, number, bigint, boolean, Uint8Array`,
  );
}

const escaped = (tag: number, bytes: Uint8Array): string =>
  `${char(tag)}${latin1(bytes).replaceAll('\0', '\0\xff')}\0`;

function encodeDouble(value: number): string {
  // NaN has many bit patterns, and one key.
  if (Number.isNaN(value)) double.fill(0).writeUInt16BE(0x7ff8);
  else double.writeDoubleBE(value);
  if (double[0]! >= 0x80) return latin1(inverted(double));
  double[0]! ^= 0x80;
  return double.toString('latin1');
}

function encodeBigint(value: bigint, at: number): string {
  if (value === 0n) return char(ZERO);
  const hex = (value < 0n ? -value : value).toString(16);
  const magnitude = Buffer.from(hex.length % 2 === 0 ? hex : `0${hex}`, 'hex');
  const { length } = magnitude;
  if (length > MAX_BIGINT_BYTES)
    throw invalidArgument(`part ${at} of the key is a bigint of ${length} bytes, allowed: at most 255`);
  const isShort = length <= MAX_SHORT_BYTES;
  if (value > 0n) return (isShort ? char(ZERO + length) : char(LONG_POSITIVE, length)) + latin1(magnitude);
  return (isShort ? char(ZERO - length) : char(LONG_NEGATIVE, length ^ 0xff)) + latin1(inverted(magnitude));
}

/** Returns undefined if the bytes are not an encoded tuple. */
export function decodeTuple(encoded: Uint8Array): KeyPart[] | undefined {
  const bytes = Buffer.from(encoded.buffer, encoded.byteOffset, encoded.length);
  const parts: KeyPart[] = [];
  for (let at = 0; at < bytes.length; ) {
    const decoded = decodePart(bytes, bytes[at]!, at + 1);
    if (decoded === undefined) return undefined;
    parts.push(decoded[0]);
    at = decoded[1];
  }
  return bytes.equals(encodeTuple(parts)) ? parts : undefined;
}

/** Returns the part and the offset after it. */
function decodePart(bytes: Buffer, tag: number, at: number): [KeyPart, number] | undefined {
  if (tag === FALSE || tag === TRUE) return [tag === TRUE, at];
  if (tag === BYTES || tag === STRING) {
    let end = bytes.indexOf(0, at);
    while (end >= 0 && bytes[end + 1] === ESCAPE) end = bytes.indexOf(0, end + 2);
    if (end < 0) return undefined;
    const raw = Buffer.from(bytes.toString('latin1', at, end).replaceAll('\0\xff', '\0'), 'latin1');
    return [tag === STRING ? raw.toString() : new Uint8Array(raw), end + 1];
  }
  if (tag === DOUBLE) {
    if (bytes.copy(double, 0, at, at + 8) < 8) return undefined;
    if (double[0]! < 0x80) double.set(inverted(double));
    else double[0]! ^= 0x80;
    return [double.readDoubleBE(), at + 8];
  }
  if (tag < LONG_NEGATIVE || tag > LONG_POSITIVE) return undefined;
  const isLong = tag === LONG_NEGATIVE || tag === LONG_POSITIVE;
  const start = isLong ? at + 1 : at;
  const end = start + (isLong ? (bytes[at] ?? 0) ^ (tag < ZERO ? 0xff : 0) : Math.abs(tag - ZERO));
  const digits = bytes.subarray(start, end);
  const magnitude = BigInt(`0x0${Buffer.from(tag < ZERO ? inverted(digits) : digits).toString('hex')}`);
  return [tag < ZERO ? -magnitude : magnitude, end];
}

/** Formats a tuple for messages and the command line: `["users", 42, 7n, 0x00ff]`. */
export function tupleText(tuple: Tuple): string {
  const partText = (part: KeyPart): string => {
    if (typeof part === 'string') return JSON.stringify(part);
    if (part instanceof Uint8Array) return `0x${Buffer.from(part).toString('hex')}`;
    return typeof part === 'bigint' ? `${part}n` : Object.is(part, -0) ? '-0' : String(part);
  };
  return `[${tuple.map(partText).join(', ')}]`;
}
