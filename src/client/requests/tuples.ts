/**
 * Encodes tuple keys, in the format of foundation/encoding/tuple_format.ts.
 *
 * Invariant: it runs in the web console too, so it needs nothing of Node.js.
 */

import type { KeyPart, Tuple } from '../../foundation/encoding/key_types.ts';
import {
  BYTES,
  bytesOfHex,
  DOUBLE,
  double,
  ESCAPE,
  FALSE,
  inverted,
  LONG_NEGATIVE,
  LONG_POSITIVE,
  MAX_SHORT_BYTES,
  NAN_HIGH,
  native,
  STRING,
  TRUE,
  utf8Of,
  ZERO,
} from '../../foundation/encoding/tuple_format.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { isBytes } from '../../foundation/is_object.ts';

export {
  bytesOfHex,
  decodeTuple,
  decodeTupleFrom,
  partText,
  tupleText,
} from '../../foundation/encoding/tuple_format.ts';
export type { KeyPart, Tuple };

export const isTuple: (key: unknown) => key is Tuple = Array.isArray;

const MAX_BIGINT_BYTES = 255;
const SIGN = 0x80000000;
const SCRATCH_BYTES = 512;
/** The most that a part takes beyond a string's or an array's bytes. */
const MAX_FIXED_BYTES = 2 + MAX_BIGINT_BYTES;
/** Up to this length, a loop is faster than the native UTF-8 codec. */
const MAX_LOOP_UNITS = 40;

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
  if (isBytes(part)) return writeEscaped(BYTES, part, at);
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
