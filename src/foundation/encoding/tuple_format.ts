/**
 * Tuple keys, in the encoding and order of Deno KV: FoundationDB's tuples with every number as a double.
 * This file decodes and prints them, which nodes do too. client/requests/tuples.ts encodes them.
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
 * - It runs in the web console too, so it needs nothing of Node.js.
 */

import { isBytes } from '../is_object.ts';
import type { KeyPart, Tuple } from './key_types.ts';
import { STRING_TAG } from './tuple_layout.ts';

export const BYTES = 0x01;
export const STRING = STRING_TAG.charCodeAt(0);
export const LONG_NEGATIVE = 0x0b;
export const ZERO = 0x14;
export const LONG_POSITIVE = 0x1d;
export const DOUBLE = 0x21;
export const FALSE = 0x26;
export const TRUE = 0x27;
export const ESCAPE = 0xff;
export const MAX_SHORT_BYTES = 8;

export const NAN_HIGH = 0x7ff80000;

type Utf8Slice = (this: Uint8Array, start: number, end: number) => string;
interface NativeBuffer {
  readonly prototype: { readonly utf8Slice: Utf8Slice };
  from(source: string | Uint8Array): Uint8Array;
}
/** Several times faster than the standard classes on something as short as a key. */
export const native = (globalThis as { readonly Buffer?: unknown }).Buffer as NativeBuffer | undefined;
export const utf8Of = (text: string): Uint8Array => native?.from(text) ?? new TextEncoder().encode(text);
const utf8Slice = (bytes: Uint8Array, start: number, end: number): string =>
  native?.prototype.utf8Slice.call(bytes, start, end) ??
  new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes.subarray(start, end));

const hexOf = (bytes: Uint8Array): string =>
  Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
/** REQUIRES: pairs of hexadecimal digits. */
export const bytesOfHex = (hex: string): Uint8Array =>
  Uint8Array.from(hex.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
export const inverted = (bytes: Uint8Array): Uint8Array => Uint8Array.from(bytes, (byte) => ~byte);
export const double = new DataView(new ArrayBuffer(8));

/** Returns undefined if the bytes are not an encoded tuple. */
export function decodeTuple(encoded: Uint8Array): KeyPart[] | undefined {
  return decodeTupleFrom(encoded, 0);
}

/** Like `decodeTuple`, for bytes that may be text. Text such as `&&` decodes too, but is no tuple. */
export function tupleUnlessText(key: Uint8Array): KeyPart[] | undefined {
  const isText =
    !key.includes(0) && key[0]! > LONG_POSITIVE && !utf8Slice(key, 0, key.length).includes('\ufffd');
  return isText || key.length === 0 ? undefined : decodeTuple(key);
}

export function decodeTupleFrom(bytes: Uint8Array, start: number): KeyPart[] | undefined {
  const parts: KeyPart[] = [];
  for (let at = start; at < bytes.length;) {
    const tag = bytes[at++]!;
    if (tag === STRING || tag === BYTES) at = readEscaped(bytes, at, tag === STRING, parts);
    else if (tag === DOUBLE) at = readDouble(bytes, at, parts);
    else if (tag === FALSE || tag === TRUE) parts.push(tag === TRUE);
    else at = readBigint(bytes, at, tag, parts);
    if (at < 0) return undefined;
  }
  return parts;
}

/** Like the functions below, appends to `parts` and returns the next offset, or -1 if the part is invalid. */
function readEscaped(bytes: Uint8Array, start: number, isString: boolean, parts: KeyPart[]): number {
  let end = start;
  let zeros = 0;
  let allBits = 0;
  for (; end < bytes.length; end++) {
    const byte = bytes[end]!;
    allBits |= byte;
    if (byte !== 0) continue;
    if (end + 1 === bytes.length || bytes[end + 1] !== ESCAPE) break;
    zeros++;
    end++;
  }
  if (end === bytes.length) return -1;
  if (isString && zeros === 0 && allBits < 0x80) {
    parts.push(asciiOf(bytes, start, end));
    return end + 1;
  }
  const raw = new Uint8Array(end - start - zeros);
  for (let from = start, to = 0; from < end; from += bytes[from] === 0 ? 2 : 1) raw[to++] = bytes[from]!;
  const part = isString ? utf8Slice(raw, 0, raw.length) : raw;
  if (typeof part === 'string' && part.includes('\ufffd') && hexOf(utf8Of(part)) !== hexOf(raw)) return -1;
  parts.push(part);
  return end + 1;
}

/** A longer string would be a rope, and costs more than the native call. */
const MAX_JOINED_CHARS = 12;

function asciiOf(bytes: Uint8Array, start: number, end: number): string {
  if (end - start > MAX_JOINED_CHARS) return utf8Slice(bytes, start, end);
  let text = '';
  let at = start;
  for (; at + 4 <= end; at += 4)
    text += String.fromCharCode(bytes[at]!, bytes[at + 1]!, bytes[at + 2]!, bytes[at + 3]!);
  for (; at < end; at++) text += String.fromCharCode(bytes[at]!);
  return text;
}

function readDouble(bytes: Uint8Array, at: number, parts: KeyPart[]): number {
  if (at + 8 > bytes.length) return -1;
  const flipped = bytes[at]! < 0x80 ? 0xff : 0;
  double.setUint8(0, bytes[at]! ^ (flipped | 0x80));
  for (let byte = 1; byte < 8; byte++) double.setUint8(byte, bytes[at + byte]! ^ flipped);
  const value = double.getFloat64(0);
  if (Number.isNaN(value) && (double.getUint32(0) !== NAN_HIGH || double.getUint32(4) !== 0)) return -1;
  parts.push(value);
  return at + 8;
}

function readBigint(bytes: Uint8Array, at: number, tag: number, parts: KeyPart[]): number {
  if (tag < LONG_NEGATIVE || tag > LONG_POSITIVE) return -1;
  const isLong = tag === LONG_NEGATIVE || tag === LONG_POSITIVE;
  const start = isLong ? at + 1 : at;
  const length = isLong ? (bytes[at] ?? 0) ^ (tag < ZERO ? 0xff : 0) : Math.abs(tag - ZERO);
  if (start + length > bytes.length || isLong !== length > MAX_SHORT_BYTES) return -1;
  const stored = bytes.subarray(start, start + length);
  const digits = tag < ZERO ? inverted(stored) : stored;
  if (digits[0] === 0) return -1;
  const magnitude = BigInt(`0x0${hexOf(digits)}`);
  parts.push(tag < ZERO ? -magnitude : magnitude);
  return start + length;
}

/** Formats a tuple for people: `["users", 42, 7n, 0x00ff]`. tuple_syntax.ts reads it back. */
export const tupleText = (tuple: Tuple): string => `[${tuple.map(partText).join(', ')}]`;

export function partText(part: KeyPart): string {
  if (typeof part === 'string') return JSON.stringify(part);
  if (isBytes(part)) return `0x${hexOf(part)}`;
  return typeof part === 'bigint' ? `${part}n` : Object.is(part, -0) ? '-0' : String(part);
}
