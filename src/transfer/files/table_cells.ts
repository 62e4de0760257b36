/**
 * The cells of exported CSV and TSV, which a spreadsheet must neither run nor convert.
 *
 *     cell := 'base64:' base64     invalid UTF-8, or control characters other than tab and newline
 *           | "'"? text            the apostrophe precedes all that could be a formula, number or date
 *
 * A spreadsheet that expects another delimiter ignores our quotes, and begins cells within a text. So an
 * apostrophe also precedes a formula after a semicolon, tab or newline.
 *
 * Invariant: `fromCell` returns the bytes that `toCell` was given.
 */
import type { Value } from '../../client/types/store_types.ts';
import { tryDecodeUtf8 } from '../../foundation/encoding/byte_views.ts';
import { fromBase64, toBase64 } from '../record_parser.ts';

/** Only the cells below this header are decoded. Those of other tables are taken as they are. */
export const EXPORT_COLUMNS = ['key', 'value', 'expiresAtMs'] as const;

const BASE64 = 'base64:';
const CONTROL = /[^\P{Cc}\t\n]/u;
const NO_WORD = /^[^\p{L}{[/_]/u;
const CONVERTED_WORD =
  /^(base64:|(true|false)\s*$|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*[ ./-]*\d)/i;
const INNER_FORMULA = /([;\t\n])(?=[ "']*[=+\-@])/g;
const MARKED_FORMULA = /([;\t\n])'(?=[ "']*[=+\-@])/g;

/** Returns the cell in quotes. */
export function toCell(bytes: Uint8Array): string {
  const text = tryDecodeUtf8(bytes);
  if (text === undefined || CONTROL.test(text)) return `"${BASE64}${toBase64(bytes)}"`;
  const mark = NO_WORD.test(text) || CONVERTED_WORD.test(text) ? "'" : '';
  return `"${mark}${text.replace(INNER_FORMULA, "$1'").replaceAll('"', '""')}"`;
}

/** @throws KvError INVALID_ARGUMENT */
export function fromCell(cell: string, line: number): Value {
  if (cell.startsWith(BASE64)) return fromBase64(cell.slice(BASE64.length), line);
  // An export has no carriage returns in its cells, but an editor may have changed the line ends.
  const text = cell.replaceAll('\r\n', '\n').replace(MARKED_FORMULA, '$1');
  return text.startsWith("'") ? text.slice(1) : text;
}

const FORMULA = /^(?![+-]?\d+(\.\d+)?$)[\s']*[=+\-@＝＋－＠]/;

/** For the table of a collection, which marks only formulas. Returns the cell in quotes if it needs them. */
export function toRecordCell(text: string): string {
  const marked = `${FORMULA.test(text) ? "'" : ''}${text.replace(INNER_FORMULA, "$1'")}`;
  return /[",;|\\\s]/.test(marked) ? `"${marked.replaceAll('"', '""')}"` : marked;
}

export function fromRecordCell(cell: string): string {
  if (!cell.includes("'")) return cell;
  const text = cell.replace(MARKED_FORMULA, '$1');
  return text[0] === "'" && FORMULA.test(text.slice(1)) ? text.slice(1) : text;
}
