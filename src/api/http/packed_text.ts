/**
 * Large JSON text, kept outside the heap and without its escapes, which can take six times a value's size.
 *
 *     packed := (literal | 0xff unescaped 0xff)*       `unescaped` is the content of a JSON string
 *
 * Invariants:
 * - The byte 0xff occurs nowhere in UTF-8, so it needs no escape itself.
 * - The pieces add up to exactly the text of `JSON.stringify`.
 */

import { viewOf } from '../../foundation/encoding/byte_views.ts';
import { isBytes } from '../../foundation/is_object.ts';
import { ByteOutput } from '../http2/byte_output.ts';

/** Smaller values go through `JSON.stringify` whole. */
const SMALL_WEIGHT = 64 * 1024;
const SCALAR_WEIGHT = 12;
/** Larger than any socket's high-water mark, so that a blocked write is followed by `drain`. */
const PIECE_BYTES = 256 * 1024;
/** One `JSON.stringify` for many small items is several times faster than one for each. */
const GROUP_ITEMS = 64;
const MARK = 0xff;
const QUOTE = 0x22;
const WORD_BYTES = 8;

/** What each byte of an unescaped string becomes: its length, and its bytes as a little-endian word. */
const ESCAPE_BYTES = new Uint8Array(256);
const ESCAPE_WORDS = new Float64Array(256);
for (let byte = 0; byte < 256; byte++) {
  // The last two bytes stay zero, so the word is never a NaN, whose bits a copy may change.
  const word = Buffer.alloc(WORD_BYTES);
  ESCAPE_BYTES[byte] = word.write(JSON.stringify(String.fromCharCode(byte)).slice(1, -1), 'latin1');
  ESCAPE_WORDS[byte] = word.readDoubleLE(0);
}

/** Estimates the size of a value's JSON without escapes. Stops counting above `limit`. */
function weightOf(value: unknown, limit: number): number {
  if (typeof value === 'string' || isBytes(value)) return value.length + 3;
  if (typeof value !== 'object' || value === null) return SCALAR_WEIGHT;
  let weight = 2;
  if (Array.isArray(value)) {
    for (let at = 0; at < value.length && weight <= limit; at++)
      weight += weightOf(value[at], limit - weight);
  } else {
    for (const name in value) {
      const field = (value as Record<string, unknown>)[name];
      if (field !== undefined) weight += name.length + weightOf(field, limit - weight);
      if (weight > limit) break;
    }
  }
  return weight;
}

/** Whether a value's JSON is too large to build as one string. */
export const isLargeJson = (value: unknown): boolean => weightOf(value, SMALL_WEIGHT) > SMALL_WEIGHT;

/** Returns a value's JSON if it is small and has few escapes. */
function compactJson(value: unknown): string | undefined {
  const weight = weightOf(value, SMALL_WEIGHT);
  const text = weight > SMALL_WEIGHT ? undefined : JSON.stringify(value);
  return text !== undefined && text.length <= 2 * weight ? text : undefined;
}

export type JsonText = string | PackedText;

/** Like `JSON.stringify`, for plain objects, arrays and scalars. */
export const jsonText = (value: unknown): JsonText =>
  isLargeJson(value) ? new PackedText().json(value) : JSON.stringify(value);

export const byteLengthOf = (text: JsonText | Buffer): number =>
  typeof text === 'string' ? Buffer.byteLength(text) : text.byteLength;

export class PackedText {
  readonly #out = new ByteOutput(SMALL_WEIGHT);
  /** The bytes that the escapes add. */
  #growth = 0;

  /** The length of the text with its escapes. */
  get byteLength(): number {
    return this.#out.length + this.#growth;
  }

  get heldBytes(): number {
    return this.#out.length;
  }

  literal(text: string): this {
    this.#out.utf8(text);
    return this;
  }

  /** REQUIRES: `value` consists of plain objects, arrays and scalars. */
  json(value: unknown): this {
    const text = compactJson(value);
    if (text !== undefined) return this.literal(text);
    if (typeof value === 'string' && value.isWellFormed()) return this.#string(value);
    if (typeof value !== 'object' || value === null) return this.literal(JSON.stringify(value) ?? 'null');
    return Array.isArray(value) ? this.list(value, (item) => item) : this.#object(value);
  }

  /** Writes an array, and converts its items only when they are written. */
  list<T>(items: readonly T[], convert: (item: T) => unknown): this {
    this.literal('[');
    for (let from = 0; from < items.length; from += GROUP_ITEMS) {
      const group = items.slice(from, from + GROUP_ITEMS);
      if (from > 0) this.literal(',');
      const text = isLargeJson(group) ? undefined : compactJson(group.map(convert));
      if (text !== undefined) this.literal(text.slice(1, -1));
      else
        for (const [at, item] of group.entries()) (at === 0 ? this : this.literal(',')).json(convert(item));
    }
    return this.literal(']');
  }

  #object(value: object): this {
    let separator = '';
    this.literal('{');
    for (const [name, field] of Object.entries(value)) {
      if (field === undefined) continue;
      this.literal(`${separator}${JSON.stringify(name)}:`).json(field);
      separator = ',';
    }
    return this.literal('}');
  }

  #string(text: string): this {
    const out = this.#out;
    const start = out.length;
    out.u8(MARK);
    out.utf8(text);
    out.u8(MARK);
    const { buffer, length } = out;
    const growth = escapedLength(buffer.subarray(start, length), ESCAPE_BYTES) - (length - start);
    if (growth === 0) buffer[start] = buffer[length - 1] = QUOTE;
    this.#growth += growth;
    return this;
  }

  /**
   * Yields the text with its escapes. A piece of `byteLength` holds all of it.
   * REQUIRES: nothing more is written.
   */
  *pieces(pieceBytes = PIECE_BYTES): Generator<Buffer, void, undefined> {
    const packed = this.#out.view();
    let isInString = false;
    for (let at = 0; at < packed.length;) {
      const next = packed.subarray(at, at + pieceBytes);
      if (!isInString && !next.includes(MARK)) {
        at += next.length;
        yield next;
        continue;
      }
      const piece = Buffer.allocUnsafe(pieceBytes + 2 * WORD_BYTES);
      const done = unpack(next, piece, pieceBytes, isInString);
      at += done.read;
      isInString = done.isInString;
      yield piece.subarray(0, done.written);
    }
  }
}

/** Unpacks until the source ends or `pieceBytes` are written. */
function unpack(source: Buffer, piece: Buffer, pieceBytes: number, startsInString: boolean) {
  const out = viewOf(piece);
  let isInString = startsInString;
  let read = 0;
  let written = 0;
  while (read < source.length && written < pieceBytes) {
    if (source[read] === MARK) {
      piece[written++] = QUOTE;
      read++;
      isInString = !isInString;
      continue;
    }
    // The piece has space for this many bytes, even if all are escaped.
    const next = source.subarray(read, read + Math.ceil((pieceBytes - written) / WORD_BYTES));
    const mark = next.indexOf(MARK);
    const run = mark < 0 ? next : next.subarray(0, mark);
    read += run.length;
    if (isInString) written = writeEscaped(run, out, written, ESCAPE_BYTES, ESCAPE_WORDS);
    else written += run.copy(piece, written);
  }
  return { read, written, isInString };
}

// These two loops take a third less time with the tables as parameters, and with 32-bit sums.

function escapedLength(bytes: Uint8Array, lengths: Uint8Array): number {
  let sum = 0;
  for (let at = 0, end = bytes.length; at < end; at++) sum = (sum + lengths[bytes[at]!]!) | 0;
  return sum;
}

function writeEscaped(
  bytes: Uint8Array,
  out: DataView,
  from: number,
  lengths: Uint8Array,
  words: Float64Array,
) {
  let written = from;
  for (let at = 0, end = bytes.length; at < end; at++) {
    const byte = bytes[at]!;
    out.setFloat64(written, words[byte]!, true);
    written = (written + lengths[byte]!) | 0;
  }
  return written;
}
