/**
 * Large JSON text, kept outside the heap and without its escapes, which can take six times a value's size.
 *
 *     packed := (literal | 0xff unescaped 0xff)*       `unescaped` is the content of a JSON string
 *
 * Invariants:
 * - The byte 0xff occurs nowhere in UTF-8, so it needs no escape itself.
 * - The pieces add up to exactly the text of `JSON.stringify`.
 */
import { viewOf } from '../../foundation/byte_views.ts';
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
const MAX_ESCAPE_BYTES = 6;

/** What each byte of an unescaped string becomes: its length, its first four bytes and its last two. */
const ESCAPE_BYTES = new Uint8Array(256);
const ESCAPE_HEADS = new Int32Array(256);
const ESCAPE_TAILS = new Uint16Array(256);
for (let byte = 0; byte < 256; byte++) {
  const char = String.fromCharCode(byte);
  const escaped = Buffer.alloc(MAX_ESCAPE_BYTES);
  ESCAPE_BYTES[byte] = escaped.write(JSON.stringify(char).slice(1, -1), 'latin1');
  ESCAPE_HEADS[byte] = escaped.readInt32LE(0);
  ESCAPE_TAILS[byte] = escaped.readUInt16LE(4);
}

/** Estimates the size of a value's JSON without escapes. Stops counting above `limit`. */
function weightOf(value: unknown, limit: number): number {
  if (typeof value === 'string' || value instanceof Uint8Array) return value.length + 3;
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
    let growth = 0;
    for (let at = start; at < length; at++) growth += ESCAPE_BYTES[buffer[at]!]! - 1;
    if (growth === 0) buffer[start] = buffer[length - 1] = QUOTE;
    this.#growth += growth;
    return this;
  }

  /** Yields the text with its escapes. REQUIRES: nothing more is written. */
  *pieces(): Generator<Buffer, void, undefined> {
    const packed = this.#out.view();
    let isInString = false;
    for (let at = 0; at < packed.length; ) {
      const next = packed.subarray(at, at + PIECE_BYTES);
      if (!isInString && !next.includes(MARK)) {
        at += next.length;
        yield next;
        continue;
      }
      const piece = Buffer.allocUnsafe(PIECE_BYTES + MAX_ESCAPE_BYTES);
      const done = unpack(next, piece, isInString);
      at += done.read;
      isInString = done.isInString;
      yield piece.subarray(0, done.written);
    }
  }
}

/** Unpacks until the source ends or the piece is full. */
function unpack(source: Buffer, piece: Buffer, startsInString: boolean) {
  let isInString = startsInString;
  const out = viewOf(piece);
  const { length } = source;
  let read = 0;
  let written = 0;
  while (read < length && written < PIECE_BYTES) {
    const byte = source[read++]!;
    if (byte === MARK) {
      out.setUint8(written++, QUOTE);
      isInString = !isInString;
    } else if (isInString) {
      out.setInt32(written, ESCAPE_HEADS[byte]!, true);
      out.setUint16(written + 4, ESCAPE_TAILS[byte]!, true);
      written += ESCAPE_BYTES[byte]!;
    } else out.setUint8(written++, byte);
  }
  return { read, written, isInString };
}
