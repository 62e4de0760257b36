/**
 * Finds the header of a table: the first row that has the key column. Its delimiter is the one that splits it
 * into the most cells.
 *
 * The delimiter is a comma, semicolon, tab or `|`, and the column's name may have any letter case. A first
 * column without a name is left out, unless it is the key.
 */
import { invalidArgument } from '../../foundation/errors.ts';
import { badLine, COLUMNS_HINT, listed, plainName, quoted } from '../record_parser.ts';
import { RowSplitter } from './row_splitter.ts';

const DELIMITERS = [',', ';', '\t', '|'];
/** The name of a first column that has none, as pandas and R write it. */
export const NAMELESS = '#1';
const MAX_TITLE_LINES = 50;
const ALIGNED_ROWS = 20;

export interface Header {
  readonly cells: readonly string[];
  readonly delimiter: string;
  /** The text above it. */
  readonly title: string;
  readonly warning?: string | undefined;
}

export const isBlank = (cell: string): boolean => cell.trim() === '';
const filled = (cells: readonly string[]): number => cells.filter((cell) => !isBlank(cell)).length;
/** A quote after a space is not recognised until the padding is known. */
const unquoted = (cell: string): string => cell.trim().replace(/^"(.*)"$/s, '$1');

export const isKeyColumn = (cell: string, keyColumn = 'key'): boolean =>
  plainName(unquoted(cell)) === plainName(keyColumn);

const firstRow = (text: string, delimiter: string): string[] =>
  new RowSplitter({ delimiter, to: 1 }).split(text, true).rows[0] ?? [];

/** @throws KvError INVALID_ARGUMENT */
export function findHeader(head: string, keyColumn: string | undefined, delimiters = DELIMITERS): Header {
  const declared = /^"?sep=([^\r\n])/i.exec(head)?.[1];
  const starts = [0, ...Array.from(head.matchAll(/\r\n?|\n/g), (end) => end.index + end[0].length)];
  const hasKey = (cells: readonly string[]): boolean =>
    cells.some((cell) => isKeyColumn(cell, keyColumn)) ||
    (keyColumn === NAMELESS && filled(cells) > 0 && isBlank(cells[0]!));
  let alone: Header | undefined;
  let widest: readonly string[] = [];
  for (const [at, start] of starts.slice(0, MAX_TITLE_LINES).entries()) {
    // The names of columns may be wrapped.
    const lines = head.slice(start, starts[at + 10]);
    let best: Header | undefined;
    for (const delimiter of declared === undefined ? delimiters : [declared]) {
      const cells = firstRow(lines, delimiter);
      if (cells.length > widest.length) widest = cells;
      if (hasKey(cells) && cells.length > (best?.cells.length ?? 0))
        best = { cells, delimiter, title: head.slice(0, start) };
    }
    // A single cell may be a title.
    if (best !== undefined && filled(best.cells) > 1) return checked(best, keyColumn ?? 'key');
    alone ??= best;
  }
  if (alone !== undefined) return checked(alone, keyColumn ?? 'key');
  const remedy = keyColumn === undefined ? COLUMNS_HINT : 'correct --key-column, or add a header';
  throw invalidArgument(
    `no header with the column ${quoted(keyColumn ?? 'key')} in the first ${MAX_TITLE_LINES} lines (found ${listed(widest)}): ${remedy}`,
  );
}

/**
 * Whether the spaces around the cells are padding. Those after delimiters are, if the header has them all.
 * Editors align columns with spaces before the delimiters, which the header lacks where a name is the widest
 * cell. So two of three signs suffice: such spaces in the header, in the rows, and delimiters in line.
 */
export function isPadded(head: string, { cells, delimiter, title }: Header): boolean {
  const named = cells.filter((cell) => !isBlank(cell)).slice(1);
  if (named.length > 0 && named.every((cell) => cell.startsWith(' '))) return true;
  const [header = '', ...lines] = head.slice(title.length).split(/\r\n?|\n/);
  const rows = lines.filter((line) => !isBlank(line));
  const hasSpace = (line: string): boolean => line.includes(` ${delimiter}`);
  const offsets = header.split('').flatMap((char, at) => (char === delimiter ? [at] : []));
  const isAligned = rows.slice(0, ALIGNED_ROWS).every((row) => offsets.every((at) => row[at] === delimiter));
  return [hasSpace(header), rows.some(hasSpace), isAligned].filter(Boolean).length >= 2;
}

/**
 * A row that continues a table of its own width is data, unless it has the key column's exact name: a title
 * may be as wide as its table.
 * @throws KvError INVALID_ARGUMENT
 */
function checked(header: Header, keyColumn: string): Header {
  const { cells, delimiter, title } = header;
  const lines = title.split(/\r\n?|\n/);
  const above = lines.slice(0, -1).map((line) => (/^"?sep=/i.test(line) ? [] : firstRow(line, delimiter)));
  const table = above.slice(
    above.findLastIndex((row) => row.length !== cells.length || filled(row) === 0) + 1,
  );
  const top = table.findIndex((row) => filled(row) >= filled(cells));
  if (top < 0) return header;
  if (cells.some((cell) => unquoted(cell) === keyColumn))
    return {
      ...header,
      warning: `line ${lines.length} is taken for the header, although a full row stands above it`,
    };
  throw badLine(
    lines.length,
    `${quoted(keyColumn)} stands in a row of data, below the header ${listed(table[top]!)}: correct --key-column, or put an empty line above this row if it is the header`,
  );
}
