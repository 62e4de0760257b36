/** Finds where the values of JSON text begin and end, without checking or parsing them. */
import { bufferOf } from '../../foundation/encoding/byte_views.ts';
import { BACKSLASH, BRACE_BIT, CLOSING, COMMA, countJsonParts, OPENING, QUOTE } from './json_outline.ts';

const opens = (code: number): boolean => (code | BRACE_BIT) === OPENING;
const closes = (code: number): boolean => (code | BRACE_BIT) === CLOSING;
const isSpace = (code: number): boolean => code === 0x20 || code === 0x0a || code === 0x0d || code === 0x09;

export function skipSpace(text: string, from: number): number {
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
export function valueEnd(text: string, start: number): number {
  let depth = 0;
  for (let at = start; at < text.length;) {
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

/** Counts the items and fields of a value at all depths, which decide the memory that parsing it takes. */
export const itemsIn = (value: string): number => countJsonParts(Buffer.from(value), false);

/** Yields the source of each field's name and value, as far as the object's text has them whole. */
export function* fieldsOf(
  object: string,
): Generator<readonly [name: string, value: string, valueAt: number]> {
  for (let at = skipSpace(object, object.indexOf('{') + 1); object.charCodeAt(at) === QUOTE;) {
    const nameEnd = stringEnd(object, at);
    if (nameEnd < 0) return;
    const start = skipSpace(object, skipSpace(object, nameEnd) + 1);
    const end = valueEnd(object, start);
    if (end < 0) return;
    yield [object.slice(at, nameEnd), object.slice(start, end), start];
    const after = skipSpace(object, end);
    if (object.charCodeAt(after) !== COMMA) return;
    at = skipSpace(object, after + 1);
  }
}

/** Returns the source of a field's value. REQUIRES: `object` is valid JSON, and has the field. */
export function sourceOf(object: string, name: string): string {
  let source = '';
  for (const [one, value] of fieldsOf(object)) if (JSON.parse(one) === name) source = value;
  return source;
}

/** Finds the value of a field of the outermost object. REQUIRES: the name is ASCII, and needs no escapes. */
export function spanOfField(bytes: Uint8Array, name: string): [start: number, end: number] | undefined {
  // In Latin-1, the offsets in the text are those of the bytes.
  const text = bufferOf(bytes).toString('latin1');
  if (text[skipSpace(text, 0)] !== '{') return undefined;
  const quoted = `"${name}"`;
  for (const [one, value, start] of fieldsOf(text)) if (one === quoted) return [start, start + value.length];
  return undefined;
}
