/** Turns the cells of a table's row into a record, as the header and the choice of columns say. */
import type { KvError } from '../../foundation/errors.ts';
import { itemsIn } from '../../wire/bytes/json_scanner.ts';
import {
  badLine,
  COLUMNS_HINT,
  type Columns,
  checkDigits,
  checkedExpiry,
  type Findings,
  keyColumnsOf,
  keyOfJson,
  keyOfParts,
  listed,
  MAX_ITEMS,
  plainName,
  quoted,
} from '../record_parser.ts';
import type { TransferRecord } from '../records.ts';
import { fromCopyCell } from './copy_text.ts';
import { EXPORT_COLUMNS, fromCell, fromRecordCell } from './table_cells.ts';
import { isBlank, NAMELESS } from './table_header.ts';

/**
 * Returns undefined for a row that is left out.
 * @throws KvError INVALID_ARGUMENT
 */
export type RowReader = (cells: string[], line: number) => TransferRecord | undefined;

const LOOKS_LIKE_JSON = /^(-?[1-9]\d*|".*"|\[.*\])$/;

function consistsOf(header: readonly string[], columns: readonly string[]): boolean {
  const names = header.map(plainName).filter((name) => name !== '');
  return names.length === columns.length && columns.every((name) => names.includes(plainName(name)));
}

export const isExportHeader = (header: readonly string[]): boolean => consistsOf(header, EXPORT_COLUMNS);

/** @throws KvError INVALID_ARGUMENT */
export function rowReader(
  header: readonly string[],
  { keyColumn, valueColumn, jsonColumns = [], collection, format }: Columns,
  headerLine: number,
  findings: Findings,
): RowReader {
  const isMarked = collection !== undefined && format !== 'postgres';
  const textOf = format === 'postgres' ? fromCopyCell : isMarked ? fromRecordCell : (cell: string) => cell;
  const names = header.map((name) => (textOf(name, headerLine) ?? '').trim());
  const bad = (problem: string): KvError => badLine(headerLine, `the header (${listed(names)}) ${problem}`);
  const indexOf = (column: string): number => {
    if (column === NAMELESS && names[0] === '') return 0;
    const exact = names.flatMap((name, at) => (name === column ? [at] : []));
    const found =
      exact.length > 0
        ? exact
        : names.flatMap((name, at) => (plainName(name) === plainName(column) ? [at] : []));
    if (found.length === 1) return found[0]!;
    throw bad(`has ${found.length === 0 ? 'no' : 'more than one'} column ${quoted(column)}`);
  };
  const keysAt = [...new Set(keyColumnsOf(keyColumn ?? 'key').map(indexOf))];
  const keyAt = keysAt[0]!;
  const keyNames = keysAt.map((at) => names[at] || NAMELESS);
  const jsonAt = new Set(jsonColumns.map(indexOf));
  const partOf = (cell: string, at: number, line: number): unknown => {
    const text = textOf(cell, line);
    if (text === null || !jsonAt.has(at)) return text;
    if (isBlank(text)) return null;
    const source = jsonOf(text, names[at]!, line);
    checkDigits(source, line);
    return JSON.parse(source);
  };
  const keyOf = (cells: readonly string[], line: number): Pick<TransferRecord, 'key' | 'isNumber'> => {
    if (keysAt.length > 1)
      return {
        key: keyOfParts(
          keysAt.map((at) => partOf(cells[at]!, at, line)),
          keyNames,
          line,
        ),
      };
    const key = textOf(cells[keyAt]!, line) ?? '';
    if (!jsonAt.has(keyAt) && !isBlank(key) && (key.startsWith(' ') || key.endsWith(' ')))
      findings.warning ??= `the key in line ${line} keeps the spaces around it; if they are padding, remove them or align the header with the rows`;
    if (!jsonAt.has(keyAt) || isBlank(key)) return { key };
    const source = jsonOf(key, keyNames[0]!, line);
    const id: unknown = JSON.parse(source);
    return typeof id === 'string' ? { key: id } : keyOfJson(id, source, line);
  };

  if (isExportHeader(names)) {
    if (keyColumn !== undefined)
      throw bad("is an export's, whose cells are marked as text: omit --key-column");
    return exportReader(keyAt, indexOf('value'), indexOf('expiresAtMs'));
  }
  if (keyColumn === undefined && !consistsOf(names, ['key', 'value']))
    throw bad(`is not key, value: ${COLUMNS_HINT}`);
  const noteNameless = (cells: readonly string[]): void => {
    if (names[0] === '' && !keysAt.includes(0) && !isBlank(cells[0]!)) findings.leaveOutFields([NAMELESS]);
  };
  if (keyColumn === undefined || valueColumn !== undefined) {
    const valueAt = indexOf(valueColumn ?? 'value');
    findings.leaveOutFields(
      names.filter((name, at) => name !== '' && !keysAt.includes(at) && at !== valueAt),
    );
    return (cells, line) => {
      const value = textOf(cells[valueAt]!, line);
      noteNameless(cells);
      if (value === null) return findings.leaveOut('rows whose value is NULL');
      return { key: keyOf(cells, line).key, value, line };
    };
  }

  const seen = new Set<string>();
  for (const name of names)
    if (name !== '' && seen.size === seen.add(name).size)
      throw bad(`has more than one column ${quoted(name)}`);
  const textIdsAt = collection === undefined ? [] : keysAt.filter((at) => !jsonAt.has(at));
  const labels = names.map((name) => (name === '' ? undefined : `${JSON.stringify(name)}:`));
  return (cells, line) => {
    const fields: string[] = [];
    noteNameless(cells);
    labels.forEach((label, at) => {
      const text = textOf(cells[at]!, line);
      if (label === undefined) {
        if (at > 0 && !isBlank(cells[at]!)) throw badLine(line, `column ${at + 1} has no name in the header`);
      } else if (text === null || !jsonAt.has(at)) fields.push(label + JSON.stringify(text));
      else if (!isBlank(text)) fields.push(label + jsonOf(text, names[at]!, line));
    });
    for (const at of textIdsAt)
      if (LOOKS_LIKE_JSON.test(cells[at]!) && !/^-?\d{16,}$/.test(cells[at]!))
        findings.warning ??= `ids such as ${cells[at]!.slice(0, 40)} are imported as text, which is another id than a number; --json-columns ${names[at]} reads them as JSON`;
    const { key, isNumber } = keyOf(cells, line);
    return { key, isNumber, value: `{${fields.join(',')}}`, line };
  };
}

/** @throws KvError INVALID_ARGUMENT */
function jsonOf(cell: string, column: string, line: number): string {
  // Spreadsheets, pandas and PostgreSQL each spell these their own way.
  const source = cell.trim().replace(/^(?:(t|true)|f|false)$/i, (_, yes) => String(yes !== undefined));
  if (source.length > MAX_ITEMS && itemsIn(source) > MAX_ITEMS)
    throw badLine(line, `the column ${quoted(column)} has more than ${MAX_ITEMS} items and fields`);
  try {
    JSON.parse(source);
    return source;
  } catch {
    throw badLine(
      line,
      `the column ${quoted(column)} holds ${quoted(cell)}, which is not JSON, such as 4.5; leave the cell empty for no value`,
    );
  }
}

function exportReader(keyAt: number, valueAt: number, expiryAt: number): RowReader {
  return (cells, line) => {
    const expiry = cells[expiryAt]!.trim().replace(/^'/, '');
    const expiresAtMs = checkedExpiry(/^\d+$/.test(expiry) ? Number(expiry) : expiry || undefined, line);
    return { key: fromCell(cells[keyAt]!, line), value: fromCell(cells[valueAt]!, line), expiresAtMs, line };
  };
}
