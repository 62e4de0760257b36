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
 * - It runs in the web console too, so it needs nothing of Node.js.
 */

import { invalidArgument } from '../../foundation/errors.ts';
import { STRING_TAG } from '../../foundation/tuple_layout.ts';
import type { KeyPart, Tuple } from '../types/key_types.ts';

export type { KeyPart, Tuple };

const BYTES = 0x01;
const STRING = STRING_TAG.charCodeAt(0);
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

const NAN_HIGH = 0x7ff80000;
const SIGN = 0x80000000;
const SCRATCH_BYTES = 512;
/** The most that a part takes beyond a string's or an array's bytes. */
const MAX_FIXED_BYTES = 2 + MAX_BIGINT_BYTES;
/** Up to this length, a loop is faster than the native UTF-8 codec. */
const MAX_LOOP_UNITS = 40;

type Utf8Slice = (this: Uint8Array, start: number, end: number) => string;
interface NativeBuffer {
  readonly prototype: { readonly utf8Slice: Utf8Slice };
  from(source: string | Uint8Array): Uint8Array;
}
/** Several times faster than the standard classes on something as short as a key. */
const native = (globalThis as { readonly Buffer?: unknown }).Buffer as NativeBuffer | undefined;
const utf8Of = (text: string): Uint8Array => native?.from(text) ?? new TextEncoder().encode(text);
const utf8Slice: Utf8Slice =
  native?.prototype.utf8Slice ??
  function (start, end) {
    return new TextDecoder('utf-8', { ignoreBOM: true }).decode(this.subarray(start, end));
  };

const hexOf = (bytes: Uint8Array): string =>
  Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
/** REQUIRES: pairs of hexadecimal digits. */
export const bytesOfHex = (hex: string): Uint8Array =>
  Uint8Array.from(hex.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
const inverted = (bytes: Uint8Array): Uint8Array => Uint8Array.from(bytes, (byte) => ~byte);
const double = new DataView(new ArrayBuffer(8));

const scratch = new Uint8Array(SCRATCH_BYTES);
const scratchByLength: (Uint8Array | undefined)[] = new Array(SCRATCH_BYTES + 1);
/** Where the current tuple is written: `scratch`, unless the tuple has outgrown it. */
let out = scratch;

/** @throws KvError INVALID_ARGUMENT */
export function encodeTuple(tuple: Tuple): Uint8Array {
  const borrowed = borrowEncodedTuple(tuple);
  return native?.from(borrowed) ?? borrowed.slice();
}

/**
 * Like `encodeTuple`, but the next encoding overwrites the result.
 * @throws KvError INVALID_ARGUMENT
 */
export function borrowEncodedTuple(tuple: Tuple): Uint8Array {
  out = scratch;
  let length = 0;
  for (let index = 0; index < tuple.length; index++) length = writePart(tuple[index]!, index, length);
  const written = out;
  out = scratch;
  if (written !== scratch) return written.subarray(0, length);
  scratchByLength[length] ??= scratch.subarray(0, length);
  return scratchByLength[length]!;
}

function reserve(at: number, bytes: number): void {
  if (at + bytes <= out.length) return;
  const larger = new Uint8Array(2 * (at + bytes));
  larger.set(out);
  out = larger;
}

/** Like the functions below, returns the offset after the part. */
function writePart(part: KeyPart, index: number, at: number): number {
  reserve(at, MAX_FIXED_BYTES);
  switch (typeof part) {
    case 'string':
      return writeString(part, index, at);
    case 'number':
      return writeDouble(part, at);
    case 'bigint':
      return writeBigint(part, index, at);
    case 'boolean':
      out[at] = part ? TRUE : FALSE;
      return at + 1;
  }
  if (part instanceof Uint8Array) return writeEscaped(BYTES, part, at);
  const found = part === null ? 'null' : isTuple(part) ? 'an array' : `of type ${typeof part}`;
  throw invalidArgument(
    `part ${index} of the key is ${found}, allowed: string, number, bigint, boolean, Uint8Array`,
  );
}

function writeString(text: string, index: number, at: number): number {
  const target = out;
  const { length } = text;
  let plain = 0;
  for (; plain < length && length <= MAX_LOOP_UNITS; plain++) {
    const unit = text.charCodeAt(plain);
    if (unit === 0 || unit > 0x7f) break;
    target[at + 1 + plain] = unit;
  }
  if (plain === length) {
    target[at] = STRING;
    target[at + 1 + length] = 0;
    return at + length + 2;
  }
  if (!text.isWellFormed()) throw invalidArgument(`part ${index} of the key contains a lone surrogate`);
  return writeEscaped(STRING, utf8Of(text), at);
}

function writeEscaped(tag: number, bytes: Uint8Array, from: number): number {
  reserve(from, 2 * bytes.length + 2);
  const target = out;
  let at = from;
  target[at++] = tag;
  for (const byte of bytes) {
    target[at++] = byte;
    if (byte === 0) target[at++] = ESCAPE;
  }
  target[at] = 0;
  return at + 1;
}

function writeDouble(value: number, at: number): number {
  // NaN has many bit patterns, and one key.
  if (Number.isNaN(value)) {
    double.setUint32(0, NAN_HIGH);
    double.setUint32(4, 0);
  } else double.setFloat64(0, value);
  const flipped = double.getUint32(0) >= SIGN ? 0xff : 0;
  const target = out;
  target[at] = DOUBLE;
  target[at + 1] = double.getUint8(0) ^ (flipped | 0x80);
  for (let byte = 1; byte < 8; byte++) target[at + 1 + byte] = double.getUint8(byte) ^ flipped;
  return at + 9;
}

function writeBigint(value: bigint, index: number, at: number): number {
  const hex = value === 0n ? '' : (value < 0n ? -value : value).toString(16);
  const magnitude = bytesOfHex(hex.length % 2 === 0 ? hex : `0${hex}`);
  const { length } = magnitude;
  if (length > MAX_BIGINT_BYTES)
    throw invalidArgument(`part ${index} of the key is a bigint of ${length} bytes, allowed: at most 255`);
  const long = value > 0n ? [LONG_POSITIVE, length] : [LONG_NEGATIVE, length ^ 0xff];
  const head = length > MAX_SHORT_BYTES ? long : [value > 0n ? ZERO + length : ZERO - length];
  out.set(head, at);
  out.set(value > 0n ? magnitude : inverted(magnitude), at + head.length);
  return at + head.length + length;
}

/** Returns undefined if the bytes are not an encoded tuple. */
export function decodeTuple(encoded: Uint8Array): KeyPart[] | undefined {
  return decodeTupleFrom(encoded, 0);
}

export function decodeTupleFrom(bytes: Uint8Array, start: number): KeyPart[] | undefined {
  const parts: KeyPart[] = [];
  for (let at = start; at < bytes.length; ) {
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
  const part = isString ? utf8Slice.call(raw, 0, raw.length) : raw;
  if (typeof part === 'string' && part.includes('\ufffd') && hexOf(utf8Of(part)) !== hexOf(raw)) return -1;
  parts.push(part);
  return end + 1;
}

/** A longer string would be a rope, and costs more than the native call. */
const MAX_JOINED_CHARS = 12;

function asciiOf(bytes: Uint8Array, start: number, end: number): string {
  if (end - start > MAX_JOINED_CHARS) return utf8Slice.call(bytes, start, end);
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
  if (part instanceof Uint8Array) return `0x${hexOf(part)}`;
  return typeof part === 'bigint' ? `${part}n` : Object.is(part, -0) ? '-0' : String(part);
}
