/**
 * Reads JSON and JSON lines piece by piece.
 *
 *     file   := record* | ('[' record,* ']')+ | '{' (key ':' value),* '}'
 *     record := { key | keyBase64, value | valueBase64, expiresAtMs? } | any object, with a key column
 *             | { "kvorum": "export", "format": 1, ... } | { "kvorum": "end", "records": N }
 *
 * Invariants:
 * - A string stands for its text. Any other value stands for its source, so no number is rounded.
 * - The scanner only finds where a value ends. `JSON.parse` checks all that is imported.
 * - The start of an export must be followed by its end, with that many records between them.
 */
import { encodeTuple } from '../client/requests/tuples.ts';
import type { Key } from '../client/types/store_types.ts';
import { messageOf } from '../foundation/errors.ts';
import {
  badLine,
  COLUMNS_HINT,
  type Columns,
  checkedExpiry,
  fromBase64,
  MAX_RECORD_LENGTH,
  plainName,
  quoted,
  type RecordParser,
} from './record_parser.ts';
import type { TransferRecord } from './records.ts';
import { lineEndsIn } from './text_input.ts';

export const EXPORT_FORMAT = 1;
const FIELDS: ReadonlySet<string> = new Set(['key', 'keyBase64', 'value', 'valueBase64', 'expiresAtMs']);
const [QUOTE, COMMA, COLON, BACKSLASH] = [0x22, 0x2c, 0x3a, 0x5c];
const opens = (code: number): boolean => code === 0x7b || code === 0x5b;
const closes = (code: number): boolean => code === 0x7d || code === 0x5d;
const isSpace = (code: number): boolean => code === 0x20 || code === 0x0a || code === 0x0d || code === 0x09;

function skipSpace(text: string, from: number): number {
  let at = from;
  while (at < text.length && isSpace(text.charCodeAt(at))) at++;
  return at;
}

function stringEnd(text: string, start: number): number {
  for (let at = text.indexOf('"', start + 1); at >= 0; at = text.indexOf('"', at + 1)) {
    let before = at - 1;
    while (text.charCodeAt(before) === BACKSLASH) before--;
    if ((at - before) % 2 === 1) return at + 1;
  }
  return -1;
}

/** Returns the offset after the value at `start`, or -1 if it may go on after `text`. */
function valueEnd(text: string, start: number): number {
  let depth = 0;
  for (let at = start; at < text.length; ) {
    const code = text.charCodeAt(at);
    if (code === QUOTE) {
      at = stringEnd(text, at);
      if (at < 0 || depth === 0) return at;
      continue;
    }
    if (depth === 0 && (code === COMMA || closes(code) || isSpace(code))) return at;
    at++;
    if (opens(code)) depth++;
    else if (closes(code) && --depth === 0) return at;
  }
  return -1;
}

/** Returns the source of a field's value. REQUIRES: `object` is valid JSON, and has the field. */
function sourceOf(object: string, name: string): string {
  let source = '';
  for (let at = object.indexOf('"'); at >= 0; ) {
    const nameEnd = stringEnd(object, at);
    const start = skipSpace(object, object.indexOf(':', nameEnd) + 1);
    const end = valueEnd(object, start);
    if (JSON.parse(object.slice(at, nameEnd)) === name) source = object.slice(start, end);
    at = object.indexOf('"', end);
  }
  return source;
}

/** Whether a file that begins with `head` is one object of keys and values, rather than records. */
function isMap(head: string): boolean {
  const start = skipSpace(head, 0);
  if (head[start] !== '{' || /^\s*\{\s*"kvorum"\s*:\s*"(export|end)"/.test(head)) return false;
  const end = valueEnd(head, start);
  if (end < 0) return !/^\s*\{\s*"(key|value)(Base64)?"/.test(head);
  if (/^[\s,]*\{/.test(head.slice(end))) return false;
  try {
    const object = JSON.parse(head.slice(start, end));
    return !['key', 'value'].every((name) => name in object || `${name}Base64` in object);
  } catch {
    // Read as records, the object is reported before any of it is imported.
    return false;
  }
}

export class JsonParser implements RecordParser {
  private readonly columns: Columns;
  private readonly isMap: boolean;
  /** The text that is not parsed yet. It begins in `line`. */
  private pending = '';
  private line = 1;
  /** Waiting for twice the text keeps the time for a long record linear. */
  private retryLength = 0;
  /** The bracket that ends the outer array or object, while it is open. */
  private closer: string | undefined;
  private needsComma = false;
  /** The records since the start of an export, until its end. */
  private exported: number | undefined;

  constructor(head: string, columns: Columns, isLines: boolean) {
    this.columns = columns;
    this.isMap = !isLines && columns.keyColumn === undefined && isMap(head);
  }

  parse(more: string, isLast: boolean, records: TransferRecord[]): void {
    this.pending += more;
    if (this.pending.length < this.retryLength && !isLast) return;
    const text = this.pending;
    let at = 0;
    let lineEnd = text.indexOf('\n');
    for (;;) {
      at = skipSpace(text, at);
      for (; lineEnd >= 0 && lineEnd < at; lineEnd = text.indexOf('\n', lineEnd + 1)) this.line++;
      const end = at === text.length ? -1 : this.step(text, at, records);
      if (end < 0) break;
      at = end;
    }
    this.pending = text.slice(at);
    this.retryLength = Math.min(2 * this.pending.length, MAX_RECORD_LENGTH);
    if (this.pending.length > MAX_RECORD_LENGTH)
      throw this.bad(
        `the record is longer than ${MAX_RECORD_LENGTH} characters, or lacks a quote or bracket`,
      );
    if (!isLast) return;
    if (this.pending !== '')
      throw this.bad('the record does not end: the file is cut short, or a quote or bracket is missing');
    if (this.closer !== undefined)
      throw this.bad(`the file is cut short: its last ${this.closer} is missing`);
    if (this.exported !== undefined) throw this.bad('the export is cut short: its last line is missing');
  }

  /** Reads one punctuation mark or record. Returns the offset after it, or -1 if it needs more text. */
  private step(text: string, at: number, records: TransferRecord[]): number {
    const char = text[at];
    const opener = this.isMap ? '{' : '[';
    if (this.closer === undefined && char === opener) this.closer = this.isMap ? '}' : ']';
    else if (char === this.closer) this.closer = undefined;
    else if (!this.needsComma) return this.item(text, at, records);
    else if (char !== ',') throw this.unexpected(text, at, `a comma or ${this.closer}`);
    this.needsComma = false;
    return at + 1;
  }

  private item(text: string, at: number, records: TransferRecord[]): number {
    if (this.isMap && this.closer === undefined) throw this.unexpected(text, at, 'the end of the file');
    if (text[at] !== (this.isMap ? '"' : '{'))
      throw this.unexpected(text, at, this.isMap ? 'a key in double quotes' : 'a JSON object');
    let end = valueEnd(text, at);
    if (end < 0) return -1;
    const source = text.slice(at, end);
    if (this.isMap) {
      const colon = skipSpace(text, end);
      if (colon === text.length) return -1;
      if (text.charCodeAt(colon) !== COLON) throw this.unexpected(text, colon, 'a colon');
      const start = skipSpace(text, colon + 1);
      end = valueEnd(text, start);
      if (end < 0) return -1;
      const value = this.parsed(text.slice(start, end));
      const stored = typeof value === 'string' ? this.wellFormed(value) : text.slice(start, end);
      records.push({ key: String(this.parsed(source)), value: stored, line: this.line });
    } else {
      const object = this.parsed(source) as Record<string, unknown>;
      if (!this.isFrame(object)) records.push(this.record(object, source));
    }
    this.needsComma = this.closer !== undefined;
    return end;
  }

  /** Checks the first and the last line of an export, and counts the records between them. */
  private isFrame({ kvorum, format, records }: Record<string, unknown>): boolean {
    const { exported } = this;
    if (kvorum === 'export') {
      if (exported !== undefined) throw this.bad('the export before this line is cut short');
      if (format !== EXPORT_FORMAT)
        throw this.bad(`this release reads exports of format ${EXPORT_FORMAT} only`);
      this.exported = 0;
    } else if (kvorum === 'end') {
      if (exported !== undefined && exported !== records)
        throw this.bad(
          `the export had ${records} records, but ${exported} are left; if you edited it, remove its first line`,
        );
      this.exported = undefined;
    } else {
      if (exported !== undefined) this.exported = exported + 1;
      return false;
    }
    return true;
  }

  private record(object: Record<string, unknown>, source: string): TransferRecord {
    const { line } = this;
    const { keyColumn, valueColumn } = this.columns;
    if (keyColumn !== undefined) {
      const value = valueColumn === undefined ? source : this.value(object, source, valueColumn);
      return { key: this.key(object, source, keyColumn), value, line };
    }
    for (const name in object)
      if (!FIELDS.has(name))
        throw this.bad(`the record has the fields ${quoted(...Object.keys(object))}: ${COLUMNS_HINT}`);
    const { keyBase64, valueBase64 } = object;
    if ((keyBase64 !== undefined && 'key' in object) || (valueBase64 !== undefined && 'value' in object))
      throw this.bad('the record has a key or value both as text and as base64');
    return {
      key: keyBase64 === undefined ? this.key(object, source, 'key') : fromBase64(keyBase64, line),
      value: valueBase64 === undefined ? this.value(object, source, 'value') : fromBase64(valueBase64, line),
      expiresAtMs: checkedExpiry(object['expiresAtMs'], line),
      line,
    };
  }

  private field(object: Record<string, unknown>, column: string): string {
    if (Object.hasOwn(object, column)) return column;
    const names = Object.keys(object);
    const similar = names.filter((name) => plainName(name) === plainName(column));
    if (similar.length === 1) return similar[0]!;
    throw this.bad(
      `the record has no field ${quoted(column)}; its fields are: ${quoted(...names) || 'none'}`,
    );
  }

  private key(object: Record<string, unknown>, source: string, column: string): Key {
    const name = this.field(object, column);
    const key = object[name];
    if (typeof key === 'string') return key;
    const text = sourceOf(source, name);
    if (typeof key === 'number') return text;
    const isPart = (part: unknown): boolean =>
      typeof part === 'string' ? part.isWellFormed() : typeof part === 'boolean' || isExact(part);
    if (Array.isArray(key) && key.every(isPart)) return encodeTuple(key);
    throw this.bad(
      `the key is ${quoted(text)}, allowed: a string, a number, or a tuple of strings, booleans and numbers below 2^53`,
    );
  }

  private value(object: Record<string, unknown>, source: string, column: string): string {
    const name = this.field(object, column);
    const value = object[name];
    return typeof value === 'string' ? this.wellFormed(value) : sourceOf(source, name);
  }

  private wellFormed(value: string): string {
    if (value.isWellFormed()) return value;
    throw this.bad('the value has a lone surrogate, which UTF-8 cannot hold: give its bytes as valueBase64');
  }

  private parsed(source: string): unknown {
    try {
      return JSON.parse(source);
    } catch (error) {
      const [, problem, position = 0] = /^(.*?)(?: at position (\d+).*)?$/s.exec(messageOf(error))!;
      throw badLine(this.line + lineEndsIn(source.slice(0, Number(position))), `invalid JSON: ${problem}`);
    }
  }

  private unexpected(text: string, at: number, expected: string): Error {
    return this.bad(`expected ${expected}, found ${quoted(text.slice(at, at + 20).split(/[\r\n]/)[0]!)}`);
  }

  private bad(problem: string): Error {
    return badLine(this.line, problem);
  }
}

/** A larger integer may have been rounded, and would name another record's key. */
export const isExact = (part: unknown): boolean =>
  typeof part === 'number' && Math.abs(part) <= Number.MAX_SAFE_INTEGER;
