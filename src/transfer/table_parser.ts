/**
 * Reads CSV and TSV piece by piece. The header is the first row that has the key column, and the delimiter is
 * the one that splits it into the most cells.
 *
 * Invariants:
 * - Cells stay text. They are trimmed only if the header is padded too.
 * - A row is a record, or empty, or counted in `leftOut`, or an error.
 */
import { CsvError, type Options, Parser } from 'csv-parse';
import { invalidArgument, type KvError } from '../foundation/errors.ts';
import {
  badLine,
  COLUMNS_HINT,
  type Columns,
  checkedExpiry,
  MAX_RECORD_LENGTH,
  plainName,
  quoted,
  type RecordParser,
} from './record_parser.ts';
import type { TransferRecord } from './records.ts';
import { EXPORT_COLUMNS, fromCell } from './table_cells.ts';
import { lineEndsIn } from './text_input.ts';

const DELIMITERS = [',', ';', '\t', '|'];
const MAX_TITLE_LINES = 50;
const TOTALS = /^\s*((grand )?totals?|sum):?\s*$/i;
const STRAY_QUOTE = 'a quote stands within a cell: put the cell in quotes, and double the quotes in it';
const NOT_CLOSED = 'a quote is never closed, or the file is cut short';
const PROBLEMS: Readonly<Record<string, string>> = {
  CSV_QUOTE_NOT_CLOSED: NOT_CLOSED,
  CSV_MAX_RECORD_SIZE: `the row is longer than ${MAX_RECORD_LENGTH} bytes, or a quote is never closed`,
};

/** Runs csv-parse without its stream, which would drop the rows that precede an error. */
class RowSplitter extends Parser {
  private rows: string[][] = [];

  constructor(options: Options) {
    const record_delimiter = ['\r\n', '\n', '\r'];
    super({ record_delimiter, relax_column_count: true, max_record_size: MAX_RECORD_LENGTH, ...options });
  }

  override push(row: string[] | null): boolean {
    if (row !== null) this.rows.push(row);
    return true;
  }

  split(text: string, isLast: boolean): { rows: string[][]; error: unknown } {
    let error: unknown;
    const done = (failure?: unknown): void => {
      error ??= failure;
    };
    this.rows = [];
    this._transform(Buffer.from(text), 'utf8', done);
    if (isLast) this._flush(done);
    return { rows: this.rows, error };
  }
}

interface Header {
  readonly cells: readonly string[];
  readonly delimiter: string;
  /** The text above it. */
  readonly title: string;
}

const isBlank = (cell: string): boolean => cell.trim() === '';
/** In TSV, an open quote ends at the next quote of any later row, and stays in the cell. */
const hasSwallowedRows = (cell: string): boolean =>
  cell[0] === '"' && cell.includes('\n') && cell.includes('\t');

/** @throws KvError INVALID_ARGUMENT */
function findHeader(head: string, keyColumn: string | undefined): Header {
  const declared = /^"?sep=([^\r\n])/i.exec(head)?.[1];
  const starts = [0, ...Array.from(head.matchAll(/\r\n?|\n/g), (end) => end.index + end[0].length)];
  let alone: Header | undefined;
  let widest: readonly string[] = [];
  for (const [at, start] of starts.slice(0, MAX_TITLE_LINES).entries()) {
    // The names of columns may be wrapped.
    const lines = head.slice(start, starts[at + 10]);
    let best: Header | undefined;
    for (const delimiter of declared === undefined ? DELIMITERS : [declared]) {
      const splitter = new RowSplitter({ delimiter, relax_quotes: true, to: 1 });
      const [cells = []] = splitter.split(lines, true).rows;
      if (cells.length > widest.length) widest = cells;
      const hasKey = cells.some((cell) => isKeyColumn(cell, keyColumn));
      if (hasKey && cells.length > (best?.cells.length ?? 0))
        best = { cells, delimiter, title: head.slice(0, start) };
    }
    // A single cell may be a title.
    if (best !== undefined && best.cells.filter((cell) => !isBlank(cell)).length > 1) return best;
    alone ??= best;
  }
  if (alone !== undefined) return alone;
  const remedy = keyColumn === undefined ? COLUMNS_HINT : 'correct --key-column, or add a header';
  throw invalidArgument(
    `no header with the column ${quoted(keyColumn ?? 'key')} in the first ${MAX_TITLE_LINES} lines (found ${quoted(...widest)}): ${remedy}`,
  );
}

/** A quote after a space is not recognised until the padding is known. */
const unquoted = (cell: string): string => cell.trim().replace(/^"(.*)"$/s, '$1');

const isKeyColumn = (cell: string, keyColumn = 'key'): boolean =>
  plainName(unquoted(cell)) === plainName(keyColumn);

export class TableParser implements RecordParser {
  readonly leftOut: Record<string, number> = {};
  warning: string | undefined;
  private readonly columns: Columns;
  private readonly splitter: RowSplitter;
  private titleLength: number;
  /** Where the next row begins. csv-parse counts a CRLF within quotes twice. */
  private line: number;
  private toRecord: ((cells: string[], line: number) => TransferRecord) | undefined;
  private header: readonly string[] = [];
  private lineBelowHeader = 0;
  private rowsBelowHeader = 0;
  /** A row that is a record only if another follows. */
  private totals: TransferRecord | undefined;

  /** @throws KvError INVALID_ARGUMENT */
  constructor(head: string, columns: Columns) {
    const { cells, delimiter, title } = findHeader(head, columns.keyColumn);
    const named = cells.filter((cell) => !isBlank(cell)).slice(1);
    const trim = named.length > 0 && named.every((cell) => cell.startsWith(' '));
    // Programs that write TSV often know no quoting.
    this.splitter = new RowSplitter({ delimiter, trim, relax_quotes: delimiter === '\t' });
    this.columns = columns;
    this.titleLength = title.length;
    const lines = title.split(/\r\n?|\n/);
    this.line = lines.length;
    const titles = lines.filter((line) => /[^\s,;|"]/.test(line) && !/^"?sep=/i.test(line)).length;
    if (titles > 0) this.leftOut['lines above the header'] = titles;
  }

  parse(text: string, isLast: boolean, records: TransferRecord[]): void {
    const { rows, error } = this.splitter.split(text.slice(this.titleLength), isLast);
    this.titleLength = 0;
    for (const cells of rows) {
      const { line, header } = this;
      this.line++;
      for (const cell of cells) this.line += lineEndsIn(cell);
      const followsHeaderAndGap = this.rowsBelowHeader === 0 && line > this.lineBelowHeader;
      if (cells.every(isBlank)) continue;
      this.rowsBelowHeader++;
      if (this.totals !== undefined) records.push(this.totals);
      this.totals = undefined;
      if (this.line > line + 1 && cells.some(hasSwallowedRows)) throw badLine(line, NOT_CLOSED);
      if (this.line > line + 1 && this.toRecord !== undefined && this.columns.keyColumn !== undefined)
        this.warning ??= `a quoted cell in line ${line} goes on in the next line; if that is a row of its own, a stray quote has joined them`;
      if (this.toRecord === undefined) {
        this.header = cells.slice(0, cells.findLastIndex((cell) => !isBlank(cell)) + 1);
        this.toRecord = rowReader(this.header, this.columns, line);
        [this.rowsBelowHeader, this.lineBelowHeader] = [0, this.line];
      } else if (cells.length < header.length || !cells.slice(header.length).every(isBlank)) {
        throw badLine(line, `the header has ${header.length} cells, but this row has ${cells.length}`);
      } else if (header.every((name, at) => name === cells[at]!.replace('\ufeff', ''))) {
        this.leftOut['repeated headers'] = (this.leftOut['repeated headers'] ?? 0) + 1;
      } else if (followsHeaderAndGap && cells.some((cell) => isKeyColumn(cell, this.columns.keyColumn))) {
        throw badLine(line, 'this row looks like the header, but so does an earlier one: remove the title');
      } else if (this.columns.keyColumn !== undefined && TOTALS.test(cells[0]!)) {
        this.totals = this.toRecord(cells, line);
      } else records.push(this.toRecord(cells, line));
    }
    if (error instanceof CsvError) throw badLine(this.line, PROBLEMS[error.code] ?? STRAY_QUOTE);
    if (error !== undefined) throw error;
    if (isLast && this.totals !== undefined)
      throw badLine(
        this.totals.line!,
        'the last row looks like totals: remove it, or move it up if it is a record',
      );
  }
}

/** @throws KvError INVALID_ARGUMENT, as does the function that it returns */
function rowReader(
  header: readonly string[],
  { keyColumn, valueColumn }: Columns,
  headerLine: number,
): (cells: string[], line: number) => TransferRecord {
  const names = header.map((name) => name.trim());
  const bad = (problem: string): KvError =>
    badLine(headerLine, `the header (${quoted(...names)}) ${problem}`);
  const indexOf = (column: string): number => {
    const exact = names.flatMap((name, at) => (name === column ? [at] : []));
    const similar = names.flatMap((name, at) => (plainName(name) === plainName(column) ? [at] : []));
    const found = exact.length > 0 ? exact : similar;
    if (found.length === 1) return found[0]!;
    throw bad(`has ${found.length === 0 ? 'no' : 'more than one'} column ${quoted(column)}`);
  };
  const plainNames = names.map(plainName).filter((name) => name !== '');
  const consistsOf = (columns: readonly string[]): boolean =>
    plainNames.length === columns.length && columns.every((name) => plainNames.includes(plainName(name)));
  const keyAt = indexOf(keyColumn ?? 'key');

  if (keyColumn === undefined && consistsOf(EXPORT_COLUMNS)) {
    const [valueAt, expiryAt] = [indexOf('value'), indexOf('expiresAtMs')];
    return (cells, line) => {
      const expiry = cells[expiryAt]!.trim().replace(/^'/, '');
      const expiresAtMs = checkedExpiry(/^\d+$/.test(expiry) ? Number(expiry) : expiry || undefined, line);
      return {
        key: fromCell(cells[keyAt]!, line),
        value: fromCell(cells[valueAt]!, line),
        expiresAtMs,
        line,
      };
    };
  }
  if (keyColumn !== undefined && consistsOf(EXPORT_COLUMNS))
    throw bad("is an export's, whose cells are marked as text: omit --key-column");
  if (keyColumn === undefined && !consistsOf(['key', 'value']))
    throw bad(`is not key, value: ${COLUMNS_HINT}`);
  if (keyColumn === undefined || valueColumn !== undefined) {
    const valueAt = indexOf(valueColumn ?? 'value');
    return (cells, line) => ({ key: cells[keyAt]!, value: cells[valueAt]!, line });
  }
  for (const name of names) if (name !== '') indexOf(name);
  const labels = names.map((name) => (name === '' ? undefined : `${JSON.stringify(name)}:`));
  return (cells, line) => {
    const fields: string[] = [];
    labels.forEach((label, at) => {
      if (label !== undefined) fields.push(label + JSON.stringify(cells[at]));
      else if (!isBlank(cells[at]!)) throw badLine(line, `column ${at + 1} has no name in the header`);
    });
    return { key: cells[keyAt]!, value: `{${fields.join(',')}}`, line };
  };
}
