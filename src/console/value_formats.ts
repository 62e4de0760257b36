/**
 * A value as text, JSON or hex, one part at a time.
 *
 * Invariant: JSON is formatted by its tokens and never from a parsed value, which would round large numbers,
 * reorder or drop fields, and rewrite escapes.
 */
import { hexByte, textOf } from './bytes.ts';

export type Format = 'text' | 'json' | 'hex';

export const ROW_BYTES = 16;
export const MAX_JSON_BYTES = 256 * 1024;
const TEXT_PART_BYTES = 32 * 1024;
const HEX_PART_BYTES = 4 * 1024;
/** Bounds the size of formatted JSON. */
const MAX_INDENT = 16;
const SNIFFED_BYTES = 1024;
/** 50 lines, as keys.css assumes, or the rest. */
const BLOCK = /(?:[^\n]*\n){50}|.+/gs;

export const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;

/** Whether the bytes are no UTF-8, or begin with control characters. */
export const isBinary = (bytes: Uint8Array): boolean =>
  bytes.subarray(0, SNIFFED_BYTES).some((byte) => byte < 0x09) || textOf(bytes) === undefined;

/** Returns the parser's complaint, or undefined for valid JSON. */
export function jsonProblem(text: string): string | undefined {
  try {
    JSON.parse(text.replace(/^\ufeff/, ''));
    return undefined;
  } catch (error) {
    return (error as SyntaxError).message.replace(/ is not valid JSON$/, '');
  }
}

/** Indents an object or an array. Returns undefined for anything else. */
export function formatJson(text: string | undefined): string | undefined {
  if (text === undefined || !/^\s*[{[]/.test(text) || jsonProblem(text) !== undefined) return undefined;
  let [formatted, depth, wasOpen, wasComma] = ['', 0, false, false];
  for (const token of text.match(JSON_TOKEN)!) {
    const isClose = token === '}' || token === ']';
    if (isClose) depth--;
    if (wasComma || wasOpen !== isClose) formatted += `\n${'  '.repeat(Math.min(depth, MAX_INDENT))}`;
    formatted += token === ':' ? ': ' : token;
    wasOpen = token === '{' || token === '[';
    wasComma = token === ',';
    if (wasOpen) depth++;
  }
  return formatted;
}

const hexOf = (bytes: Uint8Array): string => Array.from(bytes, hexByte).join(' ');
const rowsOf = (bytes: Uint8Array, rowBytes: number): Uint8Array[] =>
  Array.from({ length: Math.ceil(bytes.length / rowBytes) }, (_, row) =>
    bytes.subarray(row * rowBytes, (row + 1) * rowBytes),
  );

/** Rows with an offset, the bytes, and their ASCII. */
export const hexRows = (bytes: Uint8Array, offset: number): string[] =>
  rowsOf(bytes, ROW_BYTES).map((row, at) => {
    const ascii = String.fromCharCode(...row).replace(/[^ -~]/g, '·');
    const position = (offset + at * ROW_BYTES).toString(16).padStart(6, '0');
    return `${position}  ${hexOf(row).padEnd(3 * ROW_BYTES)} ${ascii}`;
  });

export const editableHex = (bytes: Uint8Array): string => rowsOf(bytes, ROW_BYTES).map(hexOf).join('\n');

/** @throws Error */
export function parseHex(text: string): Uint8Array {
  const wrong = text.split(/\s+/).find((word) => !/^(?:[\da-f]{2})*$/i.test(word));
  if (wrong !== undefined)
    throw new Error(
      `${JSON.stringify(wrong.slice(0, 20))} is not hex: write each byte as two digits, 00 to ff`,
    );
  return Uint8Array.from(text.match(/\S\S/g) ?? [], (pair) => Number.parseInt(pair, 16));
}

/** The most bytes in a character of UTF-8. */
const MAX_CHARACTER = 4;

export function characterStart(bytes: Uint8Array, offset: number): number {
  let at = offset;
  while (at > 0 && offset - at < MAX_CHARACTER - 1 && (bytes[at]! & 0xc0) === 0x80) at--;
  return at;
}

/** Splits text into blocks of lines, of which the browser lays out only those on the screen. */
export const blocksOf = (text: string): string[] => text.match(BLOCK) ?? [];

export interface Part {
  readonly index: number;
  readonly count: number;
  readonly start: number;
  readonly end: number;
}

/** Returns the part with this index, or the last one. Parts of text split no character and no CRLF. */
export function partOf(bytes: Uint8Array, format: Format, wanted: number): Part {
  const size = format === 'hex' ? HEX_PART_BYTES : TEXT_PART_BYTES;
  const count = Math.max(1, Math.ceil(bytes.length / size));
  const index = Math.max(0, Math.min(wanted, count - 1));
  const boundary = (part: number): number => {
    const exact = Math.min(part * size, bytes.length);
    if (format === 'hex') return exact;
    const at = characterStart(bytes, exact);
    return bytes[at] === 0x0a && bytes[at - 1] === 0x0d ? at - 1 : at;
  };
  return { index, count, start: boundary(index), end: boundary(index + 1) };
}

/** Returns the index of the part of hex in which a part of text begins. */
export const hexIndexOf = ({ start }: Part): number => Math.floor(start / HEX_PART_BYTES);
